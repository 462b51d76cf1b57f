{{- if .Values.backup.enabled }}
{{- $name := print (include "idemd.name" .) "-backup" }}
{{- range $shard := until (int .Values.shards) }}
{{- $ofShard := printf "%s\nshard: '%d'" (include "idemd.labels" $) $shard }}
{{- $labels := print $ofShard "\napp.kubernetes.io/component: backup" | fromYaml | toJson }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $shard }}
  labels: {{ $labels }}
spec:
  serviceName: {{ $name }}
  replicas: 1
  # An update then also replaces a pod that is failing.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
    spec:
      {{- include "idemd.pod" (list $ "replica.password") | nindent 6 }}
      # walctl has no handler for SIGTERM, so as process 1 it would ignore the signal.
      shareProcessNamespace: true
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ fromYaml $ofShard | toJson }}}}
      containers:
        - name: backup
          command: [/usr/bin/walctl, fetch]
          args:
            - {{ include "idemd.nodes" (list $ $shard) }}
            - --into=/backup/current
            - --renew-after={{ $.Values.backup.renewAfter }}
            {{- with get $.Values.backup.newLog (toString $shard) }}
            - --new-log={{ . }}
            {{- end }}
            {{- print "--user=replica --password-file=/secrets/replica.password" (include "idemd.tls" $) | splitList " " | toYaml | nindent 12 }}
          resources: {{ toJson $.Values.backup.resources }}
          {{- include "idemd.container" $ | nindent 10 }}
            - {name: backup, mountPath: /backup}
  volumeClaimTemplates:
    - metadata: {name: backup}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.backup.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ $.Values.backup.storage.size }}}
{{- end }}
{{- end }}
