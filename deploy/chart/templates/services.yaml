# The members need each other's names before they are ready.
apiVersion: v1
kind: Service
metadata: {{- include "pgquorum.metadata" (list . "-members") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "pgquorum.selector" . | nindent 4 }}
  ports:
    - {name: postgresql, port: 5432}
    - {name: api, port: 8008}
{{- range $suffix, $role := dict "-primary" "primary" "-standbys" "standby" }}
---
# The label decides alone. Readiness is for rolling updates, and stays false on a pod that starts while another is down.
apiVersion: v1
kind: Service
metadata: {{- include "pgquorum.metadata" (list $ $suffix) | nindent 2 }}
  annotations: {{ toJson $.Values.service.annotations }}
spec:
  type: {{ $.Values.service.type }}
  publishNotReadyAddresses: true
  selector: {{- include "pgquorum.selector" $ | nindent 4 }}
    pgquorum/role: {{ $role }}
  ports:
    - {name: postgresql, port: 5432}
{{- end }}
{{- if .Values.metrics.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "pgquorum.metadata" (list . "" .Values.metrics.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "pgquorum.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - {port: api, path: /metrics}
{{- end }}
