{{- /*
A restore from a volume needs a pod of its own. A StatefulSet would mount that volume in all three nodes, and most disks can be
attached to only one machine. Helm creates a claim and a Pod before a StatefulSet, and a Job after it. This Pod thus comes first,
and places the first node's volume in the zone of the source. That node then prefers the same machine, so that both can mount it.
*/}}
{{- $name := include "idemd.name" . }}
{{- range $shard := until (int .Values.shards) }}
{{- $source := include "idemd.restoreFrom" (list $ $shard) }}
{{- if hasPrefix "pvc/" $source }}
{{- $ofShard := printf "%s\nshard: '%d'" (include "idemd.labels" $) $shard }}
{{- $node := printf "%s-%d-0" $name $shard }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $node }}
  labels: {{ print $ofShard "\napp.kubernetes.io/component: server" | fromYaml | toJson }}
  annotations:
    # The node keeps this volume when restore.from is removed.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec: {{- include "idemd.claim" $.Values.storage | nindent 2 }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- /* A Pod cannot change, so corrected values need another name. */}}
  name: {{ $name }}-restore-{{ $shard }}-{{ toJson $.Values | sha256sum | trunc 6 }}
  {{- include "idemd.podMetadata" (list $ (print $ofShard "\napp.kubernetes.io/component: restore")) | nindent 2 }}
spec:
  {{- $data := dict "name" "data" "persistentVolumeClaim" (dict "claimName" (print "data-" $node)) }}
  {{- $backup := dict "name" "backup" "persistentVolumeClaim" (dict "claimName" (trimPrefix "pvc/" $source)) }}
  {{- include "idemd.pod" (dict "root" $ "volumes" (list $data $backup)) | nindent 2 }}
  restartPolicy: OnFailure
  containers:
    - name: restore
      {{- include "idemd.bootstrap" (list $ $shard $node "/backup") | nindent 6 }}
      {{- include "idemd.container" (list $ "data" "backup") | nindent 6 }}
{{- end }}
{{- end }}
