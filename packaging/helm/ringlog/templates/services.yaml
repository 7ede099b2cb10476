apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "ringlog.labels" . | nindent 4 }}
spec:
  selector: {{- include "ringlog.labels" . | nindent 4 }}
  ports:
    - {name: broker, port: 9092}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "ringlog.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must find each other before any is ready.
  publishNotReadyAddresses: true
  selector: {{- include "ringlog.labels" . | nindent 4 }}
  ports:
    - {name: broker, port: 9092}
    - {name: controller, port: 9093}
    - {name: metrics, port: 9640}
