apiVersion: v2
name: ringlog
description: A three-node cluster of Ringlog, a Kafka-compatible broker
version: 0.1.0
kubeVersion: ">=1.25.0-0"
