apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "ringlog.labels" . | nindent 4 }}
data:
  server.properties: |
    {{- include "ringlog.properties" . | trim | nindent 4 }}
