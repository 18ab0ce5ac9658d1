{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "pgquorum.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "pgquorum.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The members, on every port, since `settings` and backups can add some.
    - from:
        - podSelector:
            matchLabels: {{- include "pgquorum.selector" . | nindent 14 }}
    # The hooks. Kubernetes sets this label, so a rollback to an earlier chart has it too.
    - ports: [{port: 8008}]
      from:
        - podSelector:
            matchExpressions:
              - key: job-name
                operator: In
                values: [{{ .Release.Name }}-pre-upgrade, {{ .Release.Name }}-pre-rollback]
    - ports: [{port: 5432}]
      from:
        - podSelector: {matchLabels: {pgquorum/client: {{ .Release.Name | quote }}}}
        {{- with $policy.clients }}{{ toYaml . | nindent 8 }}{{ end }}
    {{- /* A rule with an empty `from` would admit every address. */}}
    {{- with ternary $policy.metrics (list (dict "namespaceSelector" dict)) (hasKey $policy "metrics") }}
    - ports: [{port: 8008}]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
