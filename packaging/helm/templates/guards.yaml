{{- /* This file renders nothing. It rejects values that would stop a shard. */}}
{{- $name := include "idemd.name" . }}
{{- $lengthMax := ternary 41 48 .Values.backup.enabled }}
{{- if gt (len $name) $lengthMax }}
  {{- fail (printf "The name %s has more than %d characters. Choose a shorter release name." $name $lengthMax) }}
{{- end }}
{{- if and (gt (int .Values.shards) 1) (not .Values.clusterEnabled) }}
  {{- fail "More than one shard needs clusterEnabled=true, and clients that support Redis Cluster." }}
{{- end }}
{{- range $program, $options := dict "idemd" .Values.options "idem-gateway" .Values.gateway.options }}
  {{- range $option, $_ := $options }}
    {{- if not (and $option (has $option ($.Files.Lines (printf "options/%s.txt" $program)))) }}
      {{- fail (printf "%s has no option %q. See docs/reference/options.md." $program $option) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- with .Values.restore.from }}
  {{- if not $.Values.restore.date }}
    {{- fail "restore.from needs restore.date: today's UTC date, as YYYY-MM-DD." }}
  {{- end }}
  {{- $count := int $.Values.shards }}
  {{- if kindIs "slice" . }}{{ $count = len . }}{{ else if not (contains "://" .) }}{{ $count = 1 }}{{ end }}
  {{- if ne $count (int $.Values.shards) }}
    {{- fail (printf "restore.from needs a source for each shard, but has %d. After a restore, remove it." $count) }}
  {{- end }}
  {{- /* A path is another directory in each shard's pod. */}}
  {{- range $source := ternary . list (kindIs "slice" .) }}
    {{- if and (not (hasPrefix "/" $source)) (gt (sub $count (len (without $.Values.restore.from $source))) 1) }}
      {{- fail (printf "restore.from has %s twice, but needs a different source for each shard." $source) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and .Values.tlsSecret (eq .Values.tlsSecret .Values.clientTlsSecret) }}
  {{- fail "clientTlsSecret must not be tlsSecret, because the gateway could then pose as a node." }}
{{- end }}
{{- if and .Values.backup.upload (not .Values.backup.enabled) }}
  {{- fail "backup.upload needs backup.enabled=true." }}
{{- end }}
{{- $servingShards := 0 }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
  {{- if eq .spec.serviceName $name }}
    {{- $flags := (first .spec.template.spec.containers).args }}
    {{- if ge (int .metadata.labels.shard) (int $.Values.shards) }}
      {{- fail (printf "The shard %s may own slots. Follow \"Shards\" in the chart's README first." .metadata.name) }}
    {{- else if and (has "--cluster-enabled=yes" $flags) (not $.Values.clusterEnabled) }}
      {{- fail "A sharded node does not start without clusterEnabled. Keep clusterEnabled=true." }}
    {{- else if ne (has (printf "--cluster-name=%s" .metadata.name) $flags) (eq (int $.Values.nodesPerShard) 3) }}
      {{- fail "An upgrade cannot change nodesPerShard. Keep the old value." }}
    {{- else if and .spec.template.spec.initContainers (not .status.readyReplicas) (not $.Values.restore.from) }}
      {{- fail (printf "%s is not ready, so its restore may be unfinished. Keep restore.from, or it would begin an empty log." .metadata.name) }}
    {{- end }}
    {{- if and .status.readyReplicas (not .spec.template.spec.initContainers) }}
      {{- $servingShards = add1 $servingShards }}
    {{- end }}
    {{- range $flags }}
      {{- if and (hasPrefix "--announce=" .) (ne . (printf "--announce=$(POD).%s:6379" (include "idemd.domain" $))) }}
        {{- fail (printf "The nodes store their names, so an upgrade cannot change clusterDomain. Set it to %q." (regexReplaceAll `^([^.]*\.){3}svc\.?|:6379$` . "")) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and .Values.restore.from (eq $servingShards (int .Values.shards)) }}
  {{- fail "This release has a log, so it would not restore. Follow \"Restore\" in the chart's README from its beginning." }}
{{- end }}
