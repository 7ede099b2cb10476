apiVersion: v2
name: ringlog
description: A cluster of Ringlog, a Kafka-compatible broker
version: 0.3.0
kubeVersion: ">=1.25.0-0"
