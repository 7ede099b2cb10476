{{- /* What the nodes' pods share with the pod that checks a drain. */}}

{{- define "ringlog.secrets" -}}
{{- $secrets := dict }}
{{- with .Values.tls.secretName }}{{ $_ := set $secrets "tls" . }}{{ end }}
{{- with .Values.sasl.secretName }}{{ $_ := set $secrets "sasl" . }}{{ end }}
{{- toJson $secrets }}
{{- end }}

{{- define "ringlog.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
volumes:
  - name: config
    configMap:
      name: {{ .Release.Name | quote }}
  {{- range $name, $secret := include "ringlog.secrets" . | fromJson }}
  - name: {{ $name }}
    secret:
      secretName: {{ quote $secret }}
  {{- end }}
{{- end }}

{{- define "ringlog.mounts" -}}
- {name: config, mountPath: /mnt/shared/config, readOnly: true}
{{- range $name, $_ := include "ringlog.secrets" . | fromJson }}
- {name: {{ $name }}, mountPath: /etc/kafka/secrets/{{ $name }}, readOnly: true}
{{- end }}
{{- end }}

{{- define "ringlog.loginVariable" -}}
{{- if .Values.sasl.secretName -}}
- name: KAFKA_OPTS
  value: -Djava.security.auth.login.config=/etc/kafka/secrets/sasl/jaas.conf
  {{- if .Values.sasl.kerberos }}
    -Djava.security.krb5.conf=/etc/kafka/secrets/sasl/krb5.conf
    -Dpod.host=$(POD_NAME).{{ include "ringlog.domain" . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "ringlog.containerSecurity" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}
