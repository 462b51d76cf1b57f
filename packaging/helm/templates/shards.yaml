{{- $name := include "idemd.name" . }}
{{- $isReplicated := eq (int .Values.nodesPerShard) 3 }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "idemd.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must resolve each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "idemd.labels" . | nindent 4 }}
    app.kubernetes.io/component: server
  ports:
    - {name: client, port: 6379}
    - {name: peer, port: 16379}
    - {name: metrics, port: 9379}

{{- range $shard := until (int .Values.shards) }}
{{- $labels := printf "%s\napp.kubernetes.io/component: server\nshard: '%d'" (include "idemd.labels" $) $shard | fromYaml | toJson }}
{{- /* An empty log would run every retry again, so only the init container begins one. */}}
{{- $own := dict "auto-init" "no" "dir" "/data/idemd" "bind" "0.0.0.0" "port" 6379 "metrics-port" 9379 "users-file" "/secrets/users.acl" }}
{{- if or $isReplicated $.Values.clusterEnabled }}
  {{- $own = merge $own (dict "announce" (printf "$(POD).%s:6379" (include "idemd.domain" $)) "cluster-secret-file" "/secrets/cluster.secret") }}
{{- end }}
{{- if $isReplicated }}
  {{- $own = merge $own (dict "cluster-nodes" (include "idemd.nodes" (list $ $shard 6379)) "cluster-name" (printf "%s-%d" $name $shard)) }}
{{- end }}
{{- if $.Values.clusterEnabled }}
  {{- $own = set $own "shard" true }}
{{- end }}
{{- $source := include "idemd.restoreFrom" (list $ $shard) | default (include "idemd.firstLog" (list $ $shard)) }}
{{- if $.Values.tlsSecret }}
  {{- $own = merge (dict "port" "off" "tls-port" 6379 "tls-replication" true) $own }}
  {{- $own = merge $own (dict "tls-cert-file" "/secrets/tls.crt" "tls-key-file" "/secrets/tls.key" "tls-ca-cert-file" "/secrets/ca.crt") }}
{{- end }}
{{- $affinity := printf `
podAntiAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: %[1]s}}
  preferredDuringSchedulingIgnoredDuringExecution:
    - {weight: 100, podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {matchLabels: %[1]s}}}` $labels }}
{{- if hasPrefix "pvc/" $source }}
  {{- $restorer := set (fromJson $labels) "app.kubernetes.io/component" "restore" | toJson }}
  {{- $affinity = printf `%s
podAffinity:
  preferredDuringSchedulingIgnoredDuringExecution:
    - {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: %s}}}` $affinity $restorer }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-{{ $shard }}
  labels: {{ $labels }}
  annotations:
    idemd/shards: {{ quote $.Values.shards }}
  {{- if include "idemd.isAdded" (list $ $shard) }}
    idemd/added-on: {{ quote $.Values.restore.date }}
  {{- end }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $.Values.nodesPerShard }}
  # No node is ready alone, so all nodes start together. An update still restarts one node at a time.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata: {{- include "idemd.podMetadata" (list $ $labels) | nindent 6 }}
    spec:
      {{- $keys := list "users.acl" "cluster.secret" }}
      {{- include "idemd.pod" (dict "root" $ "keys" $keys "tls" $.Values.tlsSecret "affinity" $affinity "hasBucket" (contains "://" $source)) | nindent 6 }}
      # The switchover and the last sync have timeouts of 39 seconds in total.
      terminationGracePeriodSeconds: 60
      initContainers:
        - name: restore
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          {{- if hasPrefix "pvc/" $source }}
          {{- /* It waits for the pod of restore.yaml. */}}
          {{- include "idemd.bootstrap" (list $ $shard "$(POD)") | nindent 10 }}
          {{- else }}
          {{- include "idemd.bootstrap" (list $ $shard "$(POD)" $source) | nindent 10 }}
          {{- end }}
          {{- if contains "://" $source }}
          {{- include "idemd.bucketLogin" $ | nindent 10 }}
          {{- end }}
          {{- include "idemd.container" (list $ "data") | nindent 10 }}
      containers:
        - name: idemd
          command: [/usr/bin/idemd]
          args: {{- include "idemd.flags" (list $own $.Values.options) | trim | nindent 12 }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          ports:
            - {name: client, containerPort: 6379}
            - {name: peer, containerPort: 16379}
            - {name: metrics, containerPort: 9379}
          resources: {{ toJson $.Values.resources }}
          {{- /* A replica is ready only as a member, so a rolling update keeps a quorum. */}}
          {{- /*
          The probe also makes the pause. Kubernetes before 1.34 ignores a StatefulSet's own minReadySeconds in a Parallel update,
          and from 1.37 it deletes all old pods at once that have been ready for less than that time.
          */}}
          {{- include "idemd.probes" (ternary $.Values.minReadySeconds 0 $isReplicated) | nindent 10 }}
          {{- include "idemd.container" (list $ "secrets" "data") | nindent 10 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {{- include "idemd.claim" $.Values.storage | nindent 8 }}
{{- if $isReplicated }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-{{ $shard }}
  labels: {{ $labels }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
{{- end }}
{{- end }}
