{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "drover.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "drover.labels" . | nindent 6 }}
  endpoints:
    # Only the headless Service has this port. It also lists pods that are not ready.
    - port: metrics
      relabelings:
        # The alerts of docs/operate/alerts.yml expect this job.
        - { action: replace, targetLabel: job, replacement: drover }
        # A pod keeps its name when it restarts, but not its address.
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}
