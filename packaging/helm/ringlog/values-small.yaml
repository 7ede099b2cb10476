# A cluster for tests, which requests 0.3 CPUs, 768 MiB of memory and 6 GiB of storage in all.
stopWaitSeconds: 60

storage:
  size: 2Gi

resources:
  requests:
    cpu: 100m
    memory: 256Mi
  limits:
    cpu: "1"
    memory: 512Mi
