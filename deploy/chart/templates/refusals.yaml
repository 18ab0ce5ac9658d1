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
