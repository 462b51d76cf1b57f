{{- /* This file renders nothing. It rejects values that would stop a shard. */}}
{{- $name := include "idemd.name" . }}
{{- $lengthMax := ternary 41 48 .Values.backup.enabled }}
{{- if gt (len $name) $lengthMax }}
  {{- fail (printf "The name %s has more than %d characters. Choose a shorter release name." $name $lengthMax) }}
{{- end }}
{{- if and (gt (int .Values.shards) 1) (not .Values.clusterEnabled) }}
  {{- fail "More than one shard needs clusterEnabled=true, and clients that support Redis Cluster." }}
{{- end }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
  {{- if eq .spec.serviceName $name }}
    {{- $flags := (first .spec.template.spec.containers).args }}
    {{- if ge (int .metadata.labels.shard) (int $.Values.shards) }}
      {{- fail (printf "The shard %s may own slots. Follow \"Remove a shard\" in the chart's README first." .metadata.name) }}
    {{- else if and (has "--cluster-enabled=yes" $flags) (not $.Values.clusterEnabled) }}
      {{- fail "A sharded node does not start without clusterEnabled. Keep clusterEnabled=true." }}
    {{- else if ne (has (printf "--cluster-name=%s" .metadata.name) $flags) (eq (int $.Values.nodesPerShard) 3) }}
      {{- fail "An upgrade cannot change nodesPerShard. Keep the old value." }}
    {{- end }}
  {{- end }}
{{- end }}
