# A three-node cluster and the web monitor on one host. docs/containers.md explains it.
#
#     docker compose up --build -d
#     ringlog cluster status -b localhost:9092
#     docker compose logs monitor    # the password of admin for http://localhost:8048

x-settings: &settings
  # Generate your own with `ringlog cluster random-uuid`.
  CLUSTER_ID: cmluZ2xvZy1jb21wb3NlLQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@node-1:29093,2@node-2:29093,3@node-3:29093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_LISTENERS: HOST://:9092,INTERNAL://:29092,CONTROLLER://:29093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_LOG_DIRS: /var/lib/ringlog
  KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
  KAFKA_MIN_INSYNC_REPLICAS: "2"
  KAFKA_METRICS_LISTENER: 0.0.0.0:9640
  # Lets the monitor read the slow requests.
  KAFKA_METRICS_PROFILING_REMOTE_ENABLE: "true"
  # The nodes have different host names, so they cannot tell that they share the host's resources.
  KAFKA_SHARDS: "2"
  KAFKA_SHARD_CPUS: none
  KAFKA_SHARD_SPIN_BEFORE_PARK_US: "0"
  KAFKA_MEMORY_TOTAL_BYTES: "536870912"

x-node: &node
  build: .
  # Allows io_uring.
  security_opt: ["seccomp=tuning/seccomp.json"]
  ulimits:
    memlock: -1
    nofile: 1000000
  # A controlled shutdown takes up to 30 s, and clients get another 10 s.
  stop_grace_period: 60s

services:
  node-1:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: "1"
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,INTERNAL://node-1:29092
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9640:9640"]
    volumes: ["node-1:/var/lib/ringlog"]
  node-2:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: "2"
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9093,INTERNAL://node-2:29092
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:9641:9640"]
    volumes: ["node-2:/var/lib/ringlog"]
  node-3:
    <<: *node
    environment:
      <<: *settings
      KAFKA_NODE_ID: "3"
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9094,INTERNAL://node-3:29092
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:9642:9640"]
    volumes: ["node-3:/var/lib/ringlog"]
  monitor:
    build: .
    command:
      - monitor
      - --listen=0.0.0.0:8048
      - --bootstrap-server=node-1:29092,node-2:29092,node-3:29092
    ports: ["127.0.0.1:8048:8048"]
    volumes: ["monitor:/var/lib/ringlog"]

volumes:
  monitor:
  node-1:
  node-2:
  node-3:
