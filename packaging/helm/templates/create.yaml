{{- /*
This Job divides the slots once. An upgrade repeats it only if it has not succeeded, for example with a wrong image.
It is not a hook: `helm --wait` runs hooks after the gateway is ready, and the gateway is not ready without slots.
*/}}
{{- $prefix := print (include "idemd.name" .) "-create-" }}
{{- $isDue := .Release.IsInstall }}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
  {{- if and (hasPrefix $prefix .metadata.name) (not .status.succeeded) }}{{ $isDue = true }}{{ end }}
{{- end }}
{{- /* Restored shards adopt their slots instead. */}}
{{- if and .Values.clusterEnabled $isDue (not .Values.restore.from) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A Job cannot change, and `helm template` always has revision 1. */}}
  name: {{ $prefix }}{{ list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 6 }}
  labels: {{- include "idemd.labels" . | nindent 4 }}
spec:
  # The command fails until every shard has a primary.
  backoffLimit: 20
  template:
    metadata: {{- include "idemd.podMetadata" (list . (include "idemd.labels" .)) | nindent 6 }}
    spec:
      {{- include "idemd.pod" (dict "root" . "keys" (list "operator.password") "tls" .Values.clientTlsSecret) | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: create
          command: [/usr/bin/idemctl, shards, create]
          args:
            {{- range $shard := until (int .Values.shards) }}
            - {{ include "idemd.nodes" (list $ $shard 6379) | splitList "," | first }}
            {{- end }}
            {{- print "--user=operator --password-file=/secrets/operator.password" (include "idemd.tls" .) | splitList " " | toYaml | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          {{- include "idemd.container" (list . "secrets") | nindent 10 }}
{{- end }}
