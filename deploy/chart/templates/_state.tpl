{{- /*
What the chart knows of the database, as JSON. To a tool that only renders the chart, every database is new.
  exists    there is a StatefulSet, or a former release has left its volumes
  legacy    it was created by a chart before 0.4.0, whose defaults it keeps
  database  the name of the application's database
  owner     the name of its owner, or "" with the reason in `noOwner`
  created   the owner that the first start creates or has created, even if `owner.enabled` is false by now
*/}}
{{- define "pgquorum.state" -}}
{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- $config := lookup "v1" "ConfigMap" $namespace $name }}
{{- $exists := not (empty (lookup "apps/v1" "StatefulSet" $namespace $name)) }}
{{- if not $exists }}
{{- /* A claim without the StatefulSet's label may have been prepared for a first installation. */}}
{{- $kept := or $config (lookup "v1" "Secret" $namespace $name) }}
{{- range until (int .Values.replicas) }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name .) }}
{{- if and $claim (or $kept (eq (dig "metadata" "labels" "app.kubernetes.io/name" "" $claim) "pgquorum")) }}
{{- $exists = true }}
{{- end }}
{{- end }}
{{- end }}
{{- $created := ternary (dig "data" "owner" "" $config) "" $exists }}

{{- $values := .Values.owner | default dict }}
{{- $superuser := .Values.user | default "postgres" }}
{{- $database := .Values.database | default $superuser }}
{{- $bootstrap := (.Values.settings).bootstrap | default dict }}
{{- $noOwner := "" }}
{{- if eq (toString $values.enabled) "false" }}
{{- $noOwner = "owner.enabled is false" }}
{{- else if $created }}
{{- else if $exists }}
{{- $noOwner = "the first start is over; `pgquorum database create NAME` adds a database with an owner" }}
{{- else if has $database (list "postgres" "template0" "template1") }}
{{- $noOwner = printf "the database %s must belong to a superuser; set another in `database`" $database }}
{{- else if or (ne ($bootstrap.method | default "initdb") "initdb") $bootstrap.post_initdb
    ($bootstrap.dcs).standby_cluster }}
{{- $noOwner = "with settings.bootstrap the first-start scripts do not run" }}
{{- else if and .Values.existingSecret (not (or $values.password $values.existingSecret)) }}
{{- $noOwner = "with existingSecret no password is generated; set owner.existingSecret or owner.password" }}
{{- else }}
{{- range .Values.extraEnv }}
{{- if regexMatch "^(POSTGRES_DB|PGQUORUM_INITDB_DIR)(_FILE)?$" .name }}
{{- $noOwner = printf "extraEnv sets %s; use `database` and `initScripts`" .name }}
{{- end }}
{{- end }}
{{- end }}

{{- $owner := ternary ($values.name | default "app_owner") "" (empty $noOwner) }}
{{- if and $noOwner (ne (toString $values.enabled) "false") (or $values.name $values.password $values.existingSecret) }}
{{- fail (print "the values under `owner` would have no effect: " $noOwner) }}
{{- else if and $values.password $values.existingSecret }}
{{- fail "set only one of owner.password and owner.existingSecret" }}
{{- else if or (eq $owner $superuser) (gt (len $owner) 63)
    (regexMatch "^(pg_|pgquorum|(replicator|pgbouncer|public|none|postgres)$)" $owner) }}
{{- fail (printf "owner.name: %s is reserved, longer than 63 bytes or the same as `user`; choose another" $owner) }}
{{- end }}
{{- $legacy := and $exists (not (dig "metadata" "annotations" "pgquorum/defaults" "" $config)) }}
{{- toJson (dict "exists" $exists "legacy" $legacy "database" $database "owner" $owner "noOwner" $noOwner
    "created" ($owner | default $created)) }}
{{- end }}
