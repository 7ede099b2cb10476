{{- include "ringlog.checkUpgrade" . }}
{{- $wait := include "ringlog.stopWaitSeconds" . | int -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name | quote }}
  labels: {{- include "ringlog.labels" . | nindent 4 }}
spec:
  replicas: {{ include "ringlog.replicas" . }}
  serviceName: {{ .Release.Name }}-nodes
  # A new quorum needs every voter. Updates replace one pod at a time, but even while another is
  # not ready, so the preStop hook waits.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "ringlog.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ringlog.labels" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "ringlog.properties" . | sha256sum | quote }}
    spec:
      {{- include "ringlog.pod" . | nindent 6 }}
      # The hook's wait, and then a clean shutdown.
      terminationGracePeriodSeconds: {{ add $wait 60 }}
      {{- if .Values.affinity }}
      affinity: {{ toJson .Values.affinity }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "ringlog.labels" . | nindent 20 }}
      {{- end }}
      containers:
        - name: ringlog
          image: {{ required "set image to the image that you have pushed" .Values.image | quote }}
          # An upgrade changes the mounted file before it stops the pod, so the hook reads a copy.
          command:
            - sh
            - -ec
            - |
              {{- include "ringlog.nodeOptions" . | nindent 14 }}
              cat /mnt/shared/config/server.properties >/dev/shm/server.properties
              exec /etc/kafka/docker/run "$@"
          {{- if $wait }}
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - -c
                  - |
                    {{- include "ringlog.nodeOptions" . | nindent 20 }}
                    set -o pipefail
                    ringlog image await-stop --wait-until-safe {{ $wait }} --port 9641 \
                      --env -c /dev/shm/server.properties "$@" 2>&1 | tee -ap /proc/1/fd/2
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            {{- include "ringlog.loginVariable" . | nindent 12 }}
          ports:
            - {name: broker, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: metrics, containerPort: 9640}
            - {name: stop, containerPort: 9641}
          # It also succeeds during recovery and without a quorum.
          livenessProbe:
            httpGet: {path: /healthz, port: 9640}
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: {path: /readyz, port: 9640}
            timeoutSeconds: 5
            periodSeconds: 5
          resources: {{ toJson .Values.resources }}
          {{- include "ringlog.containerSecurity" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ringlog}
            {{- include "ringlog.mounts" . | nindent 12 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
