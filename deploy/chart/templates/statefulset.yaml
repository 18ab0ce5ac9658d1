{{- $name := .Release.Name }}
{{- $backup := .Values.backup }}
{{- $state := include "pgquorum.state" . | fromJson }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "pgquorum.metadata" (list . "") | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-members
  podManagementPolicy: Parallel # the first start needs all members
  minReadySeconds: 5
  selector:
    matchLabels: {{- include "pgquorum.selector" . | nindent 6 }}
  template:
    metadata:
      {{- /* A changed label replaces the pods, so none names a version, and legacy releases get no new one. */}}
      {{- $constant := ternary dict (include "pgquorum.constantLabels" . | fromYaml) $state.legacy }}
      labels: {{- include "pgquorum.selector" . | nindent 8 }}
        {{- with merge dict (.Values.podLabels | default dict) (.Values.commonLabels | default dict) $constant }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- $annotations := dict "kubectl.kubernetes.io/default-container" "postgres" }}
      {{- if .Values.metrics.annotations }}
      {{- $annotations = merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "8008") }}
      {{- end }}
      annotations: {{ toJson (mergeOverwrite $annotations (.Values.podAnnotations | default dict)) }}
    spec:
      {{- include "pgquorum.pod" . | nindent 6 }}
      serviceAccountName: {{ $name | quote }}
      priorityClassName: {{ .Values.priorityClassName | quote }}
      terminationGracePeriodSeconds: 120
      affinity:
        podAntiAffinity:
          {{- $labels := dict "matchLabels" (include "pgquorum.selector" . | fromYaml) }}
          {{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" $labels }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
          {{- end }}
      {{- if and .Release.IsInstall .Values.newSecret }}
      initContainers:
        - name: new-secret
          {{- include "pgquorum.container" . | nindent 10 }}
          command: [pgquorum, container, new-secret]
          resources: {{ toJson .Values.sidecarResources }}
          env:
            {{- include "pgquorum.identity" . | nindent 12 }}
            - {name: PGQUORUM_SECRET_FILE, value: /etc/chart-secret/cluster}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/pgquorum}
            - {name: chart, mountPath: /etc/chart}
            - {name: secret, mountPath: /etc/chart-secret}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      {{- end }}
      containers:
        - name: postgres
          {{- include "pgquorum.container" . | nindent 10 }}
          resources: {{ include "pgquorum.resources" (list . $state) }}
          env:
            {{- include "pgquorum.identity" . | nindent 12 }}
            - {name: PGQUORUM_SECRET_FILE, value: /etc/chart-secret/cluster}
            - {name: PGQUORUM_SETTINGS, value: {{ toYaml .Values.settings | replace "$" "$$" | toJson }}}
            - name: PGQUORUM_TLS_NAMES
              value: >-
                {{- range list "primary" "standbys" }}
                {{- $service := printf "%s-%s" $name . }}
                {{ $service }} {{ $service }}.{{ $.Release.Namespace }}.svc {{ $service }}.{{ include "pgquorum.domain" $ }}
                {{- end }}
            - {name: POSTGRES_PASSWORD_FILE, value: /etc/chart-secret/password}
            - {name: POSTGRES_USER, value: {{ .Values.user | replace "$" "$$" | quote }}}
            - {name: POSTGRES_DB, value: {{ .Values.database | replace "$" "$$" | quote }}}
            - {name: PG_MAJOR, value: {{ .Values.major | quote }}}
            {{- /* Else a new member would take such a mount for a misplaced data volume. */}}
            {{- if and (contains `"mountPath":"/var/lib/postgresql/` (toJson .Values.extraVolumeMounts))
                (not (contains `"name":"PGQUORUM_VOLUME"` (toJson .Values.extraEnv))) }}
            - {name: PGQUORUM_VOLUME, value: /var/lib/pgquorum}
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: postgresql, containerPort: 5432}
            - {name: raft, containerPort: 7008}
            - {name: api, containerPort: 8008}
          # A command such as `recover` stops the agent for a while, which only `health` knows.
          livenessProbe:
            exec: {command: [pgquorum, health, alive, --timeout=8]}
            periodSeconds: 20
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {port: api, path: "/readiness?settled=true"}
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /var/lib/pgquorum}
            - {name: chart, mountPath: /etc/chart}
            - {name: secret, mountPath: /etc/chart-secret}
            {{- if $state.owner }}
            - {name: chart-owner, mountPath: /etc/chart-owner}
            {{- end }}
            - {name: scripts, mountPath: /docker-entrypoint-initdb.d}
            - {name: run, mountPath: /run/postgresql}
            - {name: tmp, mountPath: /tmp}
            - {name: shm, mountPath: /dev/shm}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        - name: labels
          {{- include "pgquorum.container" . | nindent 10 }}
          command: [pgquorum-label-pods]
          resources: {{ toJson .Values.sidecarResources }}
          env: {{- include "pgquorum.identity" . | nindent 12 }}
          volumeMounts:
            - {name: chart, mountPath: /etc/chart}
            - {name: token, mountPath: /var/run/secrets/labels}
        {{- if $backup.options }}
        - name: backup
          {{- include "pgquorum.container" . | nindent 10 }}
          command: [pgquorum-apply-backup, /etc/chart/backup-options, /etc/backup-secret]
          resources: {{ toJson .Values.sidecarResources }}
          env: {{- include "pgquorum.identity" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/pgquorum}
            - {name: chart, mountPath: /etc/chart}
            {{- if $backup.existingSecret }}
            - {name: backup-secret, mountPath: /etc/backup-secret}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- end }}
      volumes:
        - {name: chart, configMap: {name: {{ $name | quote }}}}
        - {name: scripts, configMap: {name: {{ $name }}-scripts}}
        - {name: secret, secret: {secretName: {{ include "pgquorum.secret" . | quote }}}}
        {{- if $state.owner }}
        - name: chart-owner
          secret:
            secretName: {{ include "pgquorum.ownerSecret" . | quote }}
            items: [{key: password, path: password}]
            optional: true # only the first start needs it
        {{- end }}
        - {name: run, emptyDir: {medium: Memory}}
        - {name: shm, emptyDir: {medium: Memory}}
        - {name: tmp, emptyDir: {}}
        - name: token
          projected:
            sources:
              - serviceAccountToken: {path: token}
              - configMap: {name: kube-root-ca.crt}
              - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
        {{- if and $backup.options $backup.existingSecret }}
        - {name: backup-secret, secret: {secretName: {{ $backup.existingSecret | quote }}}}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size | quote }}}}
        {{- with .Values.storage.class }}
        storageClassName: {{ . | quote }}
        {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "pgquorum.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "pgquorum.selector" . | nindent 6 }}
