# Required. No image is published: push the one from `make dist` to your registry.
image: ""
imagePullSecrets: []

# 1, or 3 and more. Raising it adds nodes. Drain and remove a node before you lower it.
replicas: 3
# Cannot be changed later. Few Raft groups hold the shards, and split as the cluster grows.
shards: 32
# The names that devices use. The first goes into their connection strings, and into links. The Service's name is added.
hostNames: []

# A Secret whose key `secret` holds 32 or more random characters. If empty, the chart creates one.
existingSecret: ""
# A Secret whose key `encryption.key` holds the key file that encrypts secrets. If empty, the chart creates one.
existingKeySecret: ""
# A Secret of type kubernetes.io/tls with the certificate for devices. If empty, the cluster's CA signs one.
tlsSecret: ""
# More variables, such as {name: DROVER_RETENTION__AGE, value: 30d}.
env: []

# The longest time for which a pod hands over leaders and devices before it stops.
drainSeconds: 60

service:
  type: ClusterIP
  annotations: {}

# The namespaces whose pods may read /metrics, such as [monitoring]. A NetworkPolicy keeps all others from that port.
metricsNamespaces: []

# For the Prometheus Operator, which must be installed.
serviceMonitor:
  enabled: false
  # The labels that your Prometheus selects, such as {release: kube-prometheus-stack}.
  labels: {}

storage:
  # Messages take up to half of it (retention.disk_percent), and rollups up to a quarter.
  size: 50Gi
  className: ""

resources:
  requests: { cpu: 500m, memory: 2Gi }

podAnnotations: {}
nodeSelector: {}
tolerations: []
# If empty, the pods prefer different machines.
affinity: {}
