# Required: the image that you have built and pushed, with its tag.
image: ""
imagePullSecrets: []

# Derived from the namespace and the release's name if empty. It cannot change later.
clusterId: ""
clusterDomain: cluster.local

storage:
  size: 10Gi
  # The default class if empty. Its volumes should have ext4 or XFS.
  className: ""

# The broker fits its memory budget and shards to the limits.
resources:
  limits:
    cpu: "2"
    memory: 2Gi

# Broker settings, which override the chart's. A null value removes a setting.
config:
  default.replication.factor: 3
  min.insync.replicas: 2

tls:
  # A secret with tls.crt, tls.key and ca.crt. It enables TLS on both listeners.
  secretName: ""

sasl:
  # A secret with jaas.conf, whose KafkaServer section has the nodes' login and the PLAIN users.
  # It enables SASL on both listeners.
  secretName: ""

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  # For io_uring, install tuning/seccomp.json on the nodes, and use the type Localhost.
  seccompProfile:
    type: RuntimeDefault

# If empty, the pods prefer different nodes.
affinity: {}
nodeSelector: {}
tolerations: []
