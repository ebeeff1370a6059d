{{- $name := .Release.Name }}
{{- if eq (int .Values.replicas) 2 }}
{{- fail "two nodes cannot survive the loss of either: set replicas to 1, or to 3 or more" }}
{{- end }}
{{- $nodes := list }}
{{- range until (int .Values.replicas) }}
{{- $nodes = append $nodes (printf "%s-%d.%s-nodes.%s.svc" $name . $name $.Release.Namespace) }}
{{- end }}
{{- $hostNames := .Values.hostNames }}
{{- if not .Values.tlsSecret }}
{{- $hostNames = concat $hostNames (list (printf "%s.%s.svc" $name .Release.Namespace) $name) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "drover.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.replicas }}
  # No pod becomes ready alone. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "drover.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "drover.labels" . | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The node drains itself on SIGTERM, then stops within stop.deadline.
      terminationGracePeriodSeconds: {{ add .Values.drainSeconds 30 }}
      imagePullSecrets: {{- toYaml .Values.imagePullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "drover.labels" . | nindent 20 }}
        {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: drover
          image: {{ required "set image to Drover's image in your registry" .Values.image | quote }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          env:
            - name: DROVER_CLUSTER__NODES
              value: {{ toJson $nodes | quote }}
            - name: DROVER_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ .Values.existingSecret | default (printf "%s-cluster" $name) }}
                  key: secret
            - name: DROVER_CLUSTER__SHARDS
              value: {{ .Values.shards | quote }}
            - name: DROVER_NODE__HOST_NAMES
              value: {{ toJson $hostNames | quote }}
            {{- with .Values.hostNames }}
            - name: DROVER_NODE__PUBLIC_URL
              value: {{ printf "https://%s" (first .) | quote }}
            {{- end }}
            - name: DROVER_LISTEN__HTTP
              value: 0.0.0.0:9600
            - name: DROVER_STOP__DRAIN
              value: {{ .Values.drainSeconds }}s
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: mqtts, containerPort: 8883 }
            - { name: amqps, containerPort: 5671 }
            - { name: https, containerPort: 8443 }
            - { name: admin, containerPort: 7443 }
            - { name: peer, containerPort: 7070 }
            - { name: metrics, containerPort: 9600 }
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/drover }
            - { name: key, mountPath: /etc/drover-keys, readOnly: true }
            {{- if .Values.tlsSecret }}
            - { name: tls, mountPath: /etc/drover, readOnly: true }
            {{- end }}
      volumes:
        - name: key
          secret:
            secretName: {{ .Values.existingKeySecret | default (printf "%s-key" $name) }}
            defaultMode: 0440
      {{- with .Values.tlsSecret }}
        - name: tls
          secret:
            secretName: {{ . }}
            defaultMode: 0440
            items:
              - { key: tls.crt, path: server.pem }
              - { key: tls.key, path: server.key }
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
