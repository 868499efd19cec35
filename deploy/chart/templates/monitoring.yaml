{{- $name := include "larder.name" . }}
{{- if .Values.monitoring.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  {{- include "larder.metadata" (dict "root" . "labels" .Values.monitoring.labels) }}
spec:
  selector:
    matchLabels: {app: {{ $name }}}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics/server
      {{- with .Values.monitoring.secret }}
      basicAuth:
        username: {name: {{ quote . }}, key: username}
        password: {name: {{ quote . }}, key: password}
      {{- end }}
      # The alert for a server that is down expects this job.
      relabelings:
        - {action: replace, targetLabel: job, replacement: larder}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  {{- include "larder.metadata" (dict "root" . "labels" .Values.monitoring.labels) }}
spec:
  {{- .Files.Get "files/alerts.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
