{{- if and .Values.serviceMonitor.enabled (not .Values.metricsNamespaces) }}
{{- fail "name the namespace of your Prometheus, as in --set 'metricsNamespaces={monitoring}'" }}
{{- end }}
# /metrics needs no login. The probes of the kubelet use the same port, but no policy applies to them.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "drover.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "drover.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        # Some network plugins ignore ranges.
        - { port: 8883 }
        - { port: 5671 }
        - { port: 8443 }
        - { port: 7443 }
        - { port: 7070 }
        # For listeners that are added through `env`.
        - { port: 1, endPort: 9599 }
        - { port: 9601, endPort: 65535 }
    {{- with .Values.metricsNamespaces }}
    - ports:
        - { port: 9600 }
      from:
        - namespaceSelector:
            matchExpressions:
              - { key: kubernetes.io/metadata.name, operator: In, values: {{ toJson . }} }
    {{- end }}
