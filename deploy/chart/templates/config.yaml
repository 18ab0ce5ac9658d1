{{- /* An installation has no hook. With a shorter list, an emptied volume could bootstrap a second cluster. */}}
{{- $kept := ((lookup "v1" "ConfigMap" .Release.Namespace .Release.Name).data).members | default "" }}
{{- $count := len (compact (splitList "\n" $kept)) }}
{{- if and .Release.IsInstall (ne $count (int .Values.replicas)) }}
{{- range until $count }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $.Release.Name .) }}
{{- fail (printf "the volumes of a former release belong to %d members; install with replicas=%d, and scale with `helm upgrade`, or delete their claims if they hold no data" $count $count) }}
{{- end }}
{{- end }}
{{- end }}
{{- $state := include "pgquorum.state" . | fromJson }}
# Running pods see a change of these files, so scaling restarts no member.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "pgquorum.metadata" (list . "") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    {{- if not $state.legacy }}
    pgquorum/defaults: "0.4.0" # the last version of the chart that changed a default
    {{- end }}
data:
  members: {{ include "pgquorum.members" . | quote }}
  {{- with $state.created }}
  owner: {{ toJson . }}
  {{- end }}
  backup-options: |
    {{- range $name, $value := .Values.backup.options }}
    {{- if not (kindIs "bool" $value) }}
    --{{ $name }}={{ $value }}
    {{- else if $value }}
    --{{ $name }}
    {{- end }}
    {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "pgquorum.metadata" (list . "-scripts") | nindent 2 }}
{{- /* The dash sorts the owner's script before the others. */}}
{{- $own := ternary dict (dict "-owner.sh" (.Files.Get "files/owner.sh")) (empty $state.owner) }}
data: {{ merge $own (.Values.initScripts | default dict) | toJson }}
{{- if not .Values.existingSecret }}
{{- $before := (lookup "v1" "Secret" .Release.Namespace .Release.Name).data | default dict }}
{{- if and $state.exists (not $before.cluster) (not (and .Release.IsInstall .Values.newSecret)) }}
{{- fail (print "the Secret " .Release.Name " is missing, and the members' volumes would refuse a new one; put it back, "
    "or set existingSecret. If it is lost, " (ternary "uninstall the release and " "" .Release.IsUpgrade)
    "install with newSecret=true; see docs/layouts/containers.md#a-lost-or-leaked-secret") }}
{{- end }}
---
# The volumes are of no use without it, so `helm uninstall` leaves both.
apiVersion: v1
kind: Secret
metadata: {{- include "pgquorum.metadata" (list . "") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  cluster: {{ $before.cluster | default (randAlphaNum 48 | b64enc) }}
  password: {{ $before.password | default (randAlphaNum 32 | b64enc) }}
{{- end }}
