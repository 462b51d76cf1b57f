{{- /* This file renders nothing. It rejects values that would stop a shard, or leave it waiting. */}}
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
{{- $today := dateInZone "2006-01-02" now "UTC" }}
{{- if not .Values.restore.date }}
  {{- fail (replace "TODAY" $today `restore.date is missing. The nodes create a log only on that UTC date, so that lost volumes never become an empty cluster.

If these callers have used idemd before, restore their backup:

  restore: {from: s3://BUCKET/PATH, date: "TODAY"}

Only for a new deployment, begin a first log. It knows no earlier operation, so it runs every retry again:

  restore: {date: "TODAY"}`) }}
{{- end }}
{{- $count := 0 }}
{{- range $shard := until (int .Values.shards) }}
  {{- if not (include "idemd.isAdded" (list $ $shard)) }}
    {{- $count = add1 $count }}
  {{- else if and (ne $.Values.restore.date $today) (not (lookup "apps/v1" "StatefulSet" $.Release.Namespace (printf "%s-%d" $name $shard))) }}
    {{- fail (printf "A new shard begins its log only on restore.date. Set it to today's UTC date, %s." $today) }}
  {{- end }}
{{- end }}
{{- with .Values.restore.from }}
  {{- $sources := $count }}
  {{- if kindIs "slice" . }}{{ $sources = len . }}{{ else if not (contains "://" .) }}{{ $sources = 1 }}{{ end }}
  {{- if ne (int $sources) (int $count) }}
    {{- fail (printf "restore.from needs a source for each shard, but has %d. After a restore, remove it." $sources) }}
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
{{- $servingFirstLogs := 0 }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
  {{- if eq .spec.serviceName $name }}
    {{- $flags := (first .spec.template.spec.containers).args }}
    {{- if ge (int .metadata.labels.shard) (int $.Values.shards) }}
      {{- fail (printf "The shard %s may own slots. Follow \"Shards\" in the chart's README first." .metadata.name) }}
    {{- else if and (has "--shard=yes" $flags) (not $.Values.clusterEnabled) }}
      {{- fail "A sharded node does not start without clusterEnabled. Keep clusterEnabled=true." }}
    {{- else if ne (has (printf "--cluster-name=%s" .metadata.name) $flags) (eq (int $.Values.nodesPerShard) 3) }}
      {{- fail "An upgrade cannot change nodesPerShard. Keep the old value." }}
    {{- end }}
    {{- $beginsFirstLog := false }}
    {{- range .spec.template.spec.initContainers }}
      {{- if eq .name "restore" }}{{ $beginsFirstLog = hasPrefix "new" (first .args) }}{{ end }}
    {{- end }}
    {{- if and .status.readyReplicas $beginsFirstLog }}
      {{- $servingFirstLogs = add1 $servingFirstLogs }}
    {{- else if not (or .status.readyReplicas $beginsFirstLog $.Values.restore.from (ne $.Values.restore.date $today)) }}
      {{- fail (printf "%s still waits for its restore, and without restore.from it would begin an empty log today. Keep restore.from until it is ready." .metadata.name) }}
    {{- end }}
    {{- range $flags }}
      {{- if and (hasPrefix "--announce=" .) (ne . (printf "--announce=$(POD).%s:6379" (include "idemd.domain" $))) }}
        {{- fail (printf "The nodes store their names, so an upgrade cannot change clusterDomain. Set it to %q." (regexReplaceAll `^([^.]*\.){3}svc\.?|:6379$` . "")) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and .Values.restore.from (eq (int $servingFirstLogs) (int .Values.shards)) }}
  {{- fail "This release has a log, so it would not restore. Follow \"Restore\" in the chart's README from its beginning." }}
{{- end }}
