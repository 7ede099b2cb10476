{{- /* Before an upgrade removes pods, this job checks that their brokers are drained. */}}
{{- $replicas := include "ringlog.replicas" . | int }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "spec" "replicas" 0 }}
{{- $recorded := lookup "v1" "ConfigMap" .Release.Namespace .Release.Name | dig "metadata" "annotations" "ringlog/replicas" 0 }}
{{- if lt $replicas (max $running $recorded) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-drained
  labels: {{- include "ringlog.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      # The services and the disruption budget must not select it.
      labels:
        app.kubernetes.io/name: ringlog-drained
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
    spec:
      {{- include "ringlog.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: ringlog
          image: {{ .Values.image | quote }}
          command: [ringlog, image, check-drained, "--from={{ $replicas }}", --env, -c,
                    /mnt/shared/config/server.properties, -o, node.id=0]
          env:
            - {name: POD_NAME, value: "{{ .Release.Name }}-0"}
            {{- include "ringlog.loginVariable" . | nindent 12 }}
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {cpu: "1", memory: 256Mi}
          {{- include "ringlog.containerSecurity" . | nindent 10 }}
          volumeMounts:
            {{- include "ringlog.mounts" . | nindent 12 }}
{{- end }}
