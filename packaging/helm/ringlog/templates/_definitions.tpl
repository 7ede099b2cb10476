{{- define "ringlog.labels" -}}
app.kubernetes.io/name: ringlog
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ringlog.defaults" -}}
{{- $name := .Release.Name }}
{{- $domain := printf "%s-nodes.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain }}
{{- $derivedId := printf "%s/%s" .Release.Namespace $name | sha256sum | trunc 21 | printf "%sA" }}
{{- $protocol := empty .Values.tls.secretName | ternary "PLAINTEXT" "SSL" }}
{{- if .Values.sasl.secretName }}
{{- $protocol = print "SASL_" $protocol }}
{{- end }}
{{- $voters := list }}
{{- range until 3 }}
{{- $voters = printf "%d@%s-%d.%s:9093" . $name . $domain | append $voters }}
{{- end }}
cluster.id: {{ .Values.clusterId | default $derivedId | quote }}
config.providers: env,dir
process.roles: broker,controller
controller.quorum.voters: {{ join "," $voters }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: BROKER
listeners: BROKER://:9092,CONTROLLER://:9093
advertised.listeners: BROKER://${env:POD_NAME}.{{ $domain }}:9092
listener.security.protocol.map: BROKER:{{ $protocol }},CONTROLLER:{{ $protocol }}
log.dirs: /var/lib/ringlog
metrics.listener: 0.0.0.0:9640
metrics.profiling.remote.enable: "false"
{{- if .Values.tls.secretName }}
ssl.keystore.type: PEM
ssl.keystore.key: ${dir:/etc/kafka/secrets/tls:tls.key}
ssl.keystore.certificate.chain: ${dir:/etc/kafka/secrets/tls:tls.crt}
ssl.truststore.type: PEM
ssl.truststore.location: /etc/kafka/secrets/tls/ca.crt
{{- end }}
{{- if .Values.sasl.secretName }}
sasl.enabled.mechanisms: PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol: PLAIN
sasl.mechanism.controller.protocol: PLAIN
{{- end }}
{{- end }}

{{- define "ringlog.properties" -}}
{{- $settings := include "ringlog.defaults" . | fromYaml }}
{{- range $key, $value := .Values.config }}
{{- if or (kindIs "map" $value) (kindIs "slice" $value) }}
{{- fail (printf "config.%s must be a single value; with --set, write dots in keys as \\." $key) }}
{{- end }}
{{- if kindIs "invalid" $value }}
{{- $_ := unset $settings $key }}
{{- continue }}
{{- end }}
{{- /* Without toJson, a large number would be printed with an exponent. */}}
{{- $_ := kindIs "string" $value | ternary $value (toJson $value) | set $settings $key }}
{{- end }}
{{- range $key, $value := $settings }}
{{ $key }}={{ $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}
