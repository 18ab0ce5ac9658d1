{{- define "pgquorum.selector" -}}
app.kubernetes.io/name: pgquorum
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- /* Arguments: the chart's context, and what follows the release's name. */}}
{{- define "pgquorum.metadata" -}}
{{- $ := first . -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $.Release.Name) }}
{{- fail "the release's name must begin with a letter and have at most 40 letters, digits and dashes" }}
{{- end -}}
name: {{ print $.Release.Name (last .) | quote }}
namespace: {{ $.Release.Namespace | quote }}
labels: {{- include "pgquorum.selector" $ | nindent 2 }}
{{- end }}

{{- define "pgquorum.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "pgquorum.members" -}}
{{- range until (int .Values.replicas) }}
{{- $.Release.Name }}-{{ . }}.{{ $.Release.Name }}-members.{{ include "pgquorum.domain" $ }}{{ "\n" }}
{{- end }}
{{- end }}

{{- define "pgquorum.secret" -}}
{{ .Values.existingSecret | default .Release.Name }}
{{- end }}

{{- /* What every pod and every container needs for the pod security standard `restricted`. */}}
{{- define "pgquorum.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
  fsGroupChangePolicy: OnRootMismatch
  {{- with .Values.podSecurityContext }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}

{{- define "pgquorum.container" -}}
image: {{ .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "pgquorum.identity" -}}
- {name: PGQUORUM_SCOPE, value: {{ .Release.Name | quote }}}
- {name: PGQUORUM_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: PGQUORUM_MEMBERS_FILE, value: /etc/chart/members}
{{- end }}
