apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "drover.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "drover.labels" . | nindent 4 }}
  ports:
    - { name: mqtts, port: 8883, targetPort: mqtts }
    - { name: amqps, port: 5671, targetPort: amqps }
    - { name: https, port: 443, targetPort: https }
    # Without hostNames, links name the port at which the pods listen.
    - { name: https-alt, port: 8443, targetPort: https }
    - { name: admin, port: 7443, targetPort: admin }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "drover.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "drover.labels" . | nindent 4 }}
  ports:
    - { name: peer, port: 7070, targetPort: peer }
    - { name: admin, port: 7443, targetPort: admin }
    - { name: metrics, port: 9600, targetPort: metrics }
