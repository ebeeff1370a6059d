{{- if not .Values.existingKeySecret }}
{{- $name := printf "%s-key" .Release.Name }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "drover.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and cannot be opened without this key.
    helm.sh/resource-policy: keep
# `helm template` cannot look up the present key and renders a new one. The API server then refuses to replace it.
immutable: true
data:
  encryption.key: {{ lookup "v1" "Secret" .Release.Namespace $name | dig "data" "encryption.key" (randBytes 32 | sha256sum | b64enc) | quote }}
{{- end }}
