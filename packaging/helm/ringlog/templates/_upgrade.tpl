{{- /* Rejects the upgrades that would fail halfway. Helm renders all templates before it changes
anything. `lookup` finds nothing under `helm template`, so nothing is checked there. */}}

{{- define "ringlog.checkUpgrade" -}}
{{- $statefulSet := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $configMap := lookup "v1" "ConfigMap" .Release.Namespace .Release.Name }}
{{- $context := dict "Values" .Values "name" .Release.Name }}
{{- $_ := set $context "kubectl" (print "kubectl -n " .Release.Namespace) }}
{{- if and .Release.IsUpgrade $statefulSet }}
{{- $_ := set $context "claim" (first $statefulSet.spec.volumeClaimTemplates).spec }}
{{- include "ringlog.checkStorage" $context }}
{{- end }}
{{- if and .Release.IsUpgrade $configMap }}
{{- $_ := set $context "old" (dig "data" "server.properties" "" $configMap) }}
{{- $_ := set $context "new" (include "ringlog.properties" .) }}
{{- $mechanism := dig "metadata" "annotations" "ringlog/mechanism" "PLAIN" $configMap }}
{{- $_ := set $context "changesMechanism" (ne $mechanism (include "ringlog.mechanism" .)) }}
{{- include "ringlog.checkIdentity" $context }}
{{- if or $statefulSet (lookup "v1" "Pod" .Release.Namespace (print .Release.Name "-0")) }}
{{- include "ringlog.checkProtocols" $context }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Takes a key and the text of a properties file, and returns the key's line. */}}
{{- define "ringlog.line" -}}
{{- regexFind (printf "(?m)^%s=.*$" (first . | regexQuoteMeta)) (last .) | trim }}
{{- end }}

{{- /* Returns a quantity in bytes, because the API server rewrites 1024Mi as 1Gi. */}}
{{- define "ringlog.bytes" -}}
{{- $unit := regexFind "[kKMGTPE]i?$|m$" (toString .) }}
{{- $power := get (dict "m" -1 "k" 1 "K" 1 "M" 2 "G" 3 "T" 4 "P" 5 "E" 6) (trimSuffix "i" $unit) | int }}
{{- $bytes := toString . | trimSuffix $unit | float64 }}
{{- range until (max $power 0 | int) }}
{{- $bytes = mulf $bytes (hasSuffix "i" $unit | ternary 1024 1000) }}
{{- end }}
{{- lt $power 0 | ternary (divf $bytes 1000) $bytes | printf "%.0f" }}
{{- end }}

{{- define "ringlog.checkStorage" -}}
{{- $oldSize := .claim.resources.requests.storage }}
{{- $size := .Values.storage.size }}
{{- $oldClass := .claim.storageClassName | default "" }}
{{- $growth := sub (include "ringlog.bytes" $size) (include "ringlog.bytes" $oldSize) }}
{{- $orphan := printf "%s delete statefulset %s --cascade=orphan" .kubectl .name }}
{{- if or (lt $growth 0) (ne $oldClass (.Values.storage.className | default "")) }}
{{- fail (join "\n" (list
  "Nothing was changed: existing volumes can neither shrink nor change their class."
  (printf "Keep storage.size=%s and storage.className=%q, or apply the new values to new volumes only:" $oldSize $oldClass)
  (print "  " $orphan)
  "and run this upgrade again. The pods keep running.")) }}
{{- else if gt $growth 0 }}
{{- $patch := printf `{"spec":{"resources":{"requests":{"storage":"%v"}}}}` $size }}
{{- fail (join "\n" (list
  (printf "Nothing was changed: a StatefulSet cannot raise storage.size from %s to %v by itself." $oldSize $size)
  "If the storage class allows volume expansion, run:"
  (printf "  %s get pvc -l app.kubernetes.io/name=ringlog,app.kubernetes.io/instance=%s -o name | xargs %s patch -p '%s'" .kubectl .name .kubectl $patch)
  (print "  " $orphan)
  "and run this upgrade again. The pods keep running.")) }}
{{- end }}
{{- end }}

{{- define "ringlog.checkIdentity" -}}
{{- range $key := list "cluster.id" "controller.quorum.voters" "process.roles" "log.dirs" }}
{{- $old := include "ringlog.line" (list $key $.old) }}
{{- if and $old (ne $old (include "ringlog.line" (list $key $.new))) }}
{{- fail (join "\n" (list
  (printf "Nothing was changed: the volumes belong to a cluster with %s." $old)
  "Restore the earlier clusterId, clusterDomain or config. Only if that setting has never worked, run:"
  (printf "  %s delete configmap %s" $.kubectl $.name)
  "and run this upgrade again.")) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Takes the text of a properties file, and returns the protocols between the nodes. */}}
{{- define "ringlog.protocols" -}}
{{- $map := include "ringlog.line" (list "listener.security.protocol.map" .) | upper | nospace }}
{{- range $key := list "inter.broker.listener.name" "controller.listener.names" }}
{{- $name := regexFind "=[^,]*" (include "ringlog.line" (list $key $)) | trimPrefix "=" | upper | nospace }}
{{- regexFind (printf "[=,]%s:[A-Z_]+" (regexQuoteMeta $name)) $map | splitList ":" | last }};
{{- end }}
{{- end }}

{{- define "ringlog.checkProtocols" -}}
{{- $changesProtocol := ne (include "ringlog.protocols" .old) (include "ringlog.protocols" .new) }}
{{- if and .old (or $changesProtocol .changesMechanism) }}
{{- fail (join "\n" (list
  "Nothing was changed: a pod with TLS, SASL or Kerberos turned on or off could not reach the others."
  "Stop all pods, which keeps their volumes:"
  (printf "  %s delete statefulset %s --cascade=foreground" .kubectl .name)
  "and run this upgrade again.")) }}
{{- end }}
{{- end }}
