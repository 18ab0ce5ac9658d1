{{- $state := include "pgquorum.state" . | fromJson }}
{{- $values := .Values.owner | default dict }}
{{- if and $state.owner (not $values.existingSecret) }}
{{- $name := print .Release.Name "-owner" }}
{{- $before := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- $password := $values.password | default ($before.password | default "" | b64dec) }}
{{- if and $state.exists (not $password) }}
{{- fail (print "the Secret " $name " is missing, and the database would refuse a new password; put it back, or set "
    "owner.password, owner.existingSecret or owner.enabled=false") }}
{{- end }}
{{- $login := dict "username" $state.owner "password" ($password | default (randAlphaNum 32))
    "dbname" $state.database }}
{{- $escaped := dict }}
{{- range $key, $value := dict "username" "owner.name" "password" "owner.password" "dbname" "database" }}
{{- if and $state.exists (get $before $key) (ne (get $before $key | b64dec) (get $login $key)) }}
{{- fail (print $value " counts only at the first start, and differs from the key " $key " of the Secret " $name
    "; set it back. If you have changed the database itself, or it has never started, change that key first") }}
{{- end }}
{{- $_ := set $escaped $key (get $login $key | urlquery | replace "+" "%20") }}
{{- end }}
{{- $host := printf "%s-primary.%s.svc" .Release.Name .Release.Namespace }}
{{- $uri := printf "postgresql://%s:%s@%s:5432/%s?sslmode=require" $escaped.username $escaped.password $host
    $escaped.dbname }}
# For the application. It stays with the volumes after `helm uninstall`.
apiVersion: v1
kind: Secret
metadata: {{- include "pgquorum.metadata" (list . "-owner") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  {{- range $key, $value := merge (dict "host" $host "port" "5432" "uri" $uri) $login }}
  {{ $key }}: {{ b64enc $value | quote }}
  {{- end }}
{{- end }}
