{{- if .Values.backup.enabled }}
{{- $name := print (include "idemd.name" .) "-backup" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "idemd.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "idemd.labels" . | nindent 4 }}
    app.kubernetes.io/component: backup
  ports:
    - {name: backup-metrics, port: 9379}

{{- range $shard := until (int .Values.shards) }}
{{- $ofShard := printf "%s\nshard: '%d'" (include "idemd.labels" $) $shard }}
{{- $labels := print $ofShard "\napp.kubernetes.io/component: backup" | fromYaml | toJson }}
{{- $claim := printf "backup-%s-%d-0" $name $shard }}
{{- /* Such a backup could not follow the restored log, and its pod would keep the volume from the restore. */}}
{{- $isSource := eq (include "idemd.restoreFrom" (list $ $shard)) (print "pvc/" $claim) }}
{{- $apart := printf `
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: %s}}}` (fromYaml $ofShard | toJson) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $shard }}
  labels: {{ $labels }}
spec:
  serviceName: {{ $name }}
  replicas: {{ ternary 0 1 $isSource }}
  # An update then also replaces a pod that is failing.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata: {{- include "idemd.podMetadata" (list $ $labels) | nindent 6 }}
    spec:
      {{- include "idemd.pod" (dict "root" $ "keys" (list "replica.password") "tls" $.Values.clientTlsSecret "affinity" $apart "hasBucket" $.Values.backup.upload) | nindent 6 }}
      containers:
        - name: backup
          command: [/usr/bin/walctl, fetch]
          args:
            - {{ include "idemd.nodes" (list $ $shard 6379) }}
            - --into=/backup/current
            - --renew-after={{ $.Values.backup.renewAfter }}
            - "--metrics-port=[::]:9379"
            {{- with get $.Values.backup.newLog (toString $shard) }}
            - --new-log={{ . }}
            {{- end }}
            {{- print "--user=replica --password-file=/secrets/replica.password" (include "idemd.tls" $) | splitList " " | toYaml | nindent 12 }}
            {{- with $.Values.backup.upload }}
            - --upload={{ include "idemd.shardUrl" (list $ . $shard) }}
            - --upload-every={{ $.Values.backup.uploadEvery }}
            - --upload-keep={{ $.Values.backup.uploadKeep }}
          {{- include "idemd.bucketLogin" $ | nindent 10 }}
            {{- end }}
          # `walctl merge` writes its list there.
          workingDir: /backup
          ports:
            - {name: metrics, containerPort: 9379}
          resources: {{ toJson $.Values.backup.resources }}
          {{- include "idemd.probes" 0 | nindent 10 }}
          {{- include "idemd.container" (list $ "secrets" "backup") | nindent 10 }}
  volumeClaimTemplates:
    - metadata: {name: backup}
      spec: {{- include "idemd.claim" $.Values.backup.storage | nindent 8 }}

{{- $verifyLabels := print $ofShard "\napp.kubernetes.io/component: verify" | fromYaml | toJson }}
{{- /* The volume is attached to the backup's machine. */}}
{{- $beside := printf `
podAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: %s}}` $labels }}
{{- $volume := dict "name" "backup" "persistentVolumeClaim" (dict "claimName" $claim) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "idemd.name" $ }}-verify-{{ $shard }}
  labels: {{ $verifyLabels }}
spec:
  schedule: {{ quote $.Values.backup.verifySchedule }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  jobTemplate:
    metadata:
      labels: {{ $verifyLabels }}
    spec:
      backoffLimit: 1
      # Without a backup's pod, the Job would wait for ever instead of failing.
      activeDeadlineSeconds: 82800
      template:
        metadata: {{- include "idemd.podMetadata" (list $ $verifyLabels) | nindent 10 }}
        spec:
          {{- include "idemd.pod" (dict "root" $ "affinity" $beside "volumes" (list $volume)) | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: verify
              command: [/usr/bin/walctl, verify, --max-age=5m, /backup/current]
              resources: {{ toJson $.Values.backup.resources }}
              {{- include "idemd.container" (list $ "backup") | nindent 14 }}
{{- end }}
{{- end }}
