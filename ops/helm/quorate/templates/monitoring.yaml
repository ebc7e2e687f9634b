{{- if .Values.monitoring.enabled }}
{{- $name := include "quorate.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
  podMetricsEndpoints:
    - port: web
      interval: 15s
      relabelings:
        # For the alerts and the dashboard, each cluster is a job whose name begins with "quorate".
        - {action: replace, targetLabel: job, replacement: "quorate/{{ .Release.Namespace }}/{{ $name }}"}
        # A pod's address changes with each restart.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ toJson .Values.monitoring.labels }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels: {{ merge (dict "grafana_dashboard" "1") .Values.monitoring.labels | toJson }}
data:
  quorate.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
{{- end }}
