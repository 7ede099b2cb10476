# Three nodes as they are usually configured for apache/kafka, without a cluster ID.
name: kafka

x-settings: &settings
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@n1:9093,2@n2:9093,3@n3:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: PLAINTEXT
  KAFKA_LISTENERS: PLAINTEXT://:19092,CONTROLLER://:9093,HOST://:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_LOG_DIRS: /var/lib/kafka/data
  KAFKA_HEAP_OPTS: -Xmx512m

services:
  n1:
    image: &image localhost/ringlog:8.0.0
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://n1:19092,HOST://localhost:29091
    ports: ["127.0.0.1:29091:9092"]
    volumes: ["n1:/var/lib/kafka/data"]
    healthcheck:
      test: /opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092
  n2:
    image: *image
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://n2:19092,HOST://localhost:29092
    ports: ["127.0.0.1:29092:9092"]
    volumes: ["n2:/var/lib/kafka/data"]
    healthcheck:
      test: /opt/kafka/bin/kafka-topics.sh --bootstrap-server n2:19092 --list
  n3:
    image: *image
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://n3:19092,HOST://localhost:29093
    ports: ["127.0.0.1:29093:9092"]
    volumes: ["n3:/var/lib/kafka/data"]
    healthcheck:
      test: nc -z localhost 9092
  setup:
    image: *image
    command: >
      /opt/kafka/bin/kafka-topics.sh --bootstrap-server n1:19092
      --create --if-not-exists --topic early --partitions 2 --replication-factor 1

volumes:
  n1:
  n2:
  n3:
