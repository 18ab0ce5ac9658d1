# Before the StatefulSet changes: switches over and removes the members that are no longer listed, and lets the volumes
# of members return that are listed again. An upgrade also waits until a member may stop; a rollback does not, since it
# usually follows an update that has left one down. If the hook fails, the pods stay as they are.
{{- range $hook := list "pre-upgrade" "pre-rollback" }}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "pgquorum.metadata" (list $ (print "-" $hook)) | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 280 # so that it does not start after Helm has given up
  template:
    spec:
      {{- include "pgquorum.pod" $ | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: scale
          {{- include "pgquorum.container" $ | nindent 10 }}
          command: [pgquorum, container, scale, --force, --timeout=240{{ if eq $hook "pre-upgrade" }}, --before-update{{ end }}]
          resources: {{ toJson $.Values.sidecarResources }}
          env:
            - {name: PGQUORUM_SCOPE, value: {{ $.Release.Name | quote }}}
            - {name: PGQUORUM_MEMBERS, value: {{ include "pgquorum.members" $ | quote }}}
            - name: PGQUORUM_SECRET
              valueFrom: {secretKeyRef: {name: {{ include "pgquorum.secret" $ | quote }}, key: cluster}}
{{- end }}
