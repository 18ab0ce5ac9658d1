{{- /* Values that other charts have. The schema admits them only so that the message can name ours. */}}
{{- range $path, $advice := dict
    "affinity" "use antiAffinity, topologyKey and nodeSelector"
    "auth" "use owner, user, database and existingSecret"
    "env" "use extraEnv"
    "extraEnvVars" "use extraEnv"
    "fullnameOverride" "the objects have the release's name"
    "image.pullSecrets" "use imagePullSecrets"
    "instances" "use replicas"
    "metrics.enabled" "use metrics.annotations or metrics.podMonitor"
    "metrics.serviceMonitor" "use metrics.podMonitor"
    "nameOverride" "the objects have the release's name"
    "persistence" "use storage.size and storage.class"
    "postgresql" "use settings.postgresql"
    "replicaCount" "use replicas"
    "securityContext" "use podSecurityContext"
    "storage.storageClass" "use storage.class"
    "storage.storageClassName" "use storage.class"
    "volumeMounts" "use extraVolumeMounts"
    "volumes" "use extraVolumes" }}
{{- $keys := splitList "." $path }}
{{- $parent := ternary $.Values (get $.Values (first $keys)) (eq (len $keys) 1) }}
{{- if and (kindIs "map" $parent) (not (kindIs "invalid" (index $parent (last $keys)))) }}
{{- fail (print "this chart has no value " $path "; " $advice
    (ternary ". It has had no effect so far, so remove it to keep the release as it is" "" $.Release.IsUpgrade)) }}
{{- end }}
{{- end }}

{{- /* A pod's root is read-only, so without a volume the setup of backups would fail, and only a sidecar would log it. */}}
{{- $repository := ((.Values.backup).options).repository | default "" | toString }}
{{- if regexMatch "^(/|member:)" $repository }}
{{- $directory := regexFind "/.*" $repository | default "/var/lib/pgbackrest" | clean }}
{{- $mounted := false }}
{{- range append (.Values.extraVolumeMounts | default list) (dict "mountPath" "/var/lib/pgquorum") }}
{{- if and (not .readOnly) (hasPrefix (print (clean .mountPath) "/") (print $directory "/")) }}
{{- $mounted = true }}
{{- end }}
{{- end }}
{{- if not $mounted }}
{{- fail (print "backup.options.repository: no writable volume is mounted at " $directory ", so no backup would be "
    "kept; add one with extraVolumes and extraVolumeMounts, or use s3://BUCKET") }}
{{- end }}
{{- end }}
