apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "ringlog.labels" . | nindent 4 }}
  annotations:
    # The next upgrade reads these, also if the StatefulSet has been deleted meanwhile.
    ringlog/replicas: {{ include "ringlog.replicas" . | quote }}
    ringlog/mechanism: {{ include "ringlog.mechanism" . }}
data:
  server.properties: |
    {{- include "ringlog.properties" . | trim | nindent 4 }}
