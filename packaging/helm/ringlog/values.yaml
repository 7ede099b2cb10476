# Required: the image that you have built and pushed, with its tag.
image: ""
imagePullSecrets: []

# Derived from the namespace and the release's name if empty. It cannot change later.
clusterId: ""
clusterDomain: cluster.local

# At least 3. The first three pods are also the quorum's voters, and further ones are brokers only.
# Drain a broker before you remove it.
replicas: 3

# How long a deleted pod waits until it can stop without an outage. It then stops anyway.
# 0 turns the check off.
stopWaitSeconds: 1800

# Of each pod. An upgrade that changes this fails, and prints the steps.
storage:
  size: 10Gi
  # The default class if empty. Its volumes should have ext4 or XFS.
  className: ""

# Of each pod. The broker fits its memory budget and shards to the limits. They are also the
# requests unless you set those, so three pods need 6 CPUs and 6 GiB. See values-small.yaml.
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
  # Kerberos instead of PLAIN. The secret then also has krb5.conf and the keytab of all pods.
  kerberos: false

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
