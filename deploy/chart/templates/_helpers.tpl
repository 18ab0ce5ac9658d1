{{- define "pgquorum.selector" -}}
app.kubernetes.io/name: pgquorum
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- /* The standard labels that never change. */}}
{{- define "pgquorum.constantLabels" -}}
app.kubernetes.io/component: database
app.kubernetes.io/managed-by: {{ .Release.Service | quote }}
{{- end }}

{{- /* Arguments: the chart's context, what follows the release's name, and optionally further labels. */}}
{{- define "pgquorum.metadata" -}}
{{- $ := first . -}}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $.Release.Name) }}
{{- fail "the release's name must begin with a letter and have at most 40 letters, digits and dashes" }}
{{- end -}}
name: {{ print $.Release.Name (index . 1) | quote }}
namespace: {{ $.Release.Namespace | quote }}
{{- $labels := dict "helm.sh/chart" (printf "pgquorum-%s" $.Chart.Version | replace "+" "_")
    "app.kubernetes.io/version" $.Chart.AppVersion }}
{{- range concat (list (include "pgquorum.constantLabels" $ | fromYaml) $.Values.commonLabels) (slice . 2) }}
{{- $labels = mergeOverwrite $labels (. | default dict) }}
{{- end }}
labels: {{- merge (include "pgquorum.selector" $ | fromYaml) $labels | toYaml | nindent 2 }}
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

{{- define "pgquorum.ownerSecret" -}}
{{ (.Values.owner).existingSecret | default (print .Release.Name "-owner") }}
{{- end }}

{{- /* What every pod and every container needs for the pod security standard `restricted`. */}}
{{- define "pgquorum.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault")
    "fsGroupChangePolicy" "OnRootMismatch" }}
{{- range $key, $value := .Values.podSecurityContext }}{{ $_ := set $security $key $value }}{{ end }}
securityContext: {{ toJson $security }}
{{- end }}

{{- define "pgquorum.image" -}}
{{- $image := .Values.image | default dict }}
{{- if kindIs "string" $image }}
{{- $image }}
{{- else }}
{{- $name := list ($image.registry | default "" | trimSuffix "/")
    ($image.repository | default "pgquorum") | compact | join "/" }}
{{- $pushed := not (empty (or $image.registry $image.repository)) }}
{{- $tag := ternary (int64 $image.tag | toString) $image.tag (kindIs "float64" $image.tag) }}
{{- if not (or $tag $image.digest) }}{{ $tag = ternary .Chart.AppVersion "latest" $pushed }}{{ end }}
{{- ternary $name "localhost/pgquorum" $pushed }}{{ with $tag }}:{{ . }}{{ end }}
{{- with $image.digest }}@{{ . }}{{ end }}
{{- end }}
{{- end }}

{{- /* Arguments: the chart's context, and pgquorum.state. */}}
{{- define "pgquorum.resources" -}}
{{- $resources := deepCopy ((first .).Values.resources | default dict) }}
{{- if eq (toJson ($resources.requests).memory) `""` }}
{{- $limit := ternary "" ($resources.limits).memory (last .).legacy }}
{{- $_ := set $resources.requests "memory" ($limit | default "1Gi") }}
{{- end }}
{{- toJson $resources }}
{{- end }}

{{- define "pgquorum.container" -}}
{{- $parts := ternary .Values.image dict (kindIs "map" .Values.image) -}}
image: {{ include "pgquorum.image" . | quote }}
imagePullPolicy: {{ $parts.pullPolicy | default .Values.imagePullPolicy }}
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
