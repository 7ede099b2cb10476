{{- define "ringlog.labels" -}}
app.kubernetes.io/name: ringlog
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "ringlog.domain" -}}
{{- printf "%s-nodes.%s.svc.%s" .Release.Name .Release.Namespace .Values.clusterDomain }}
{{- end }}

{{- /* The SASL mechanism between the nodes. */}}
{{- define "ringlog.mechanism" -}}
{{- if and .Values.sasl.kerberos (not .Values.sasl.secretName) }}
{{- fail "sasl.kerberos needs sasl.secretName: a secret with jaas.conf, krb5.conf and a keytab" }}
{{- end }}
{{- empty .Values.sasl.kerberos | ternary "PLAIN" "GSSAPI" }}
{{- end }}

{{- define "ringlog.defaults" -}}
{{- $name := .Release.Name }}
{{- $domain := include "ringlog.domain" . }}
{{- $mechanism := include "ringlog.mechanism" . }}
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
sasl.enabled.mechanisms: {{ $mechanism }},SCRAM-SHA-256,SCRAM-SHA-512
sasl.mechanism.inter.broker.protocol: {{ $mechanism }}
sasl.mechanism.controller.protocol: {{ $mechanism }}
{{- end }}
{{- end }}

{{- /* The chart's settings with the user's applied, as JSON. */}}
{{- define "ringlog.settings" -}}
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
{{- toJson $settings }}
{{- end }}

{{- define "ringlog.properties" -}}
{{- range $key, $value := include "ringlog.settings" . | fromJson }}
{{ $key }}={{ $value | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end }}

{{- /* These two repeat the defaults, which `helm upgrade --reuse-values` does not add. */}}
{{- define "ringlog.replicas" -}}
{{- $text := dig "replicas" 3 .Values.AsMap | toString }}
{{- if not (and (regexMatch "^[1-9][0-9]*$" $text) (ge (int $text) 3)) }}
{{- fail (printf "replicas is %s, but must be at least 3: the first three pods are the quorum's voters" $text) }}
{{- end }}
{{- $text }}
{{- end }}

{{- define "ringlog.stopWaitSeconds" -}}
{{- $text := dig "stopWaitSeconds" 1800 .Values.AsMap | toJson | trimAll "\"" }}
{{- if not (regexMatch "^(0|[1-9][0-9]{0,8})$" $text) }}
{{- fail (printf "stopWaitSeconds is %s, but must be a whole number of seconds" $text) }}
{{- end }}
{{- $text }}
{{- end }}

{{- /* Shell commands that put the pod's own settings into "$@". They do not depend on the number
of pods, so scaling restarts none. */}}
{{- define "ringlog.nodeOptions" -}}
{{- $settings := include "ringlog.settings" . | fromJson }}
{{- $controllers := get $settings "controller.listener.names" | upper | nospace | splitList "," }}
{{- $options := list "-o process.roles=broker" }}
{{- range $key := list "listeners" "advertised.listeners" }}
{{- $kept := list }}
{{- range get $settings $key | nospace | splitList "," | compact }}
{{- if not (has (splitList ":" . | first | upper) $controllers) }}
{{- $kept = append $kept . }}
{{- end }}
{{- end }}
{{- if $kept }}
{{- $options = printf "-o '%s=%s'" $key (join "," $kept) | append $options }}
{{- end }}
{{- end -}}
set -- -o "node.id=${POD_NAME##*-}"
[ "${POD_NAME##*-}" -lt 3 ] || set -- "$@" {{ join " " $options }}
{{- end }}
