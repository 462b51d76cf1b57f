{{- /*
This Job divides the slots once. An upgrade repeats it only if it has not succeeded, for example with a wrong image.
It is not a hook: `helm --wait` runs hooks after the gateway is ready, and the gateway is not ready without slots.
*/}}
{{- $prefix := print (include "idemd.name" .) "-create-" }}
{{- $isDue := .Release.IsInstall }}
{{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
  {{- if and (hasPrefix $prefix .metadata.name) (not .status.succeeded) }}{{ $isDue = true }}{{ end }}
{{- end }}
{{- if and .Values.clusterEnabled $isDue }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $prefix }}{{ .Release.Revision }}
  labels: {{- include "idemd.labels" . | nindent 4 }}
spec:
  # The command fails until every shard has a primary.
  backoffLimit: 20
  template:
    metadata:
      labels: {{- include "idemd.labels" . | nindent 8 }}
    spec:
      {{- include "idemd.pod" (list . "operator.password") | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: create
          command: [/usr/bin/idemctl, shards, create]
          args:
            {{- range $shard := until (int .Values.shards) }}
            - {{ include "idemd.nodes" (list $ $shard) | splitList "," | first }}
            {{- end }}
            {{- include "idemd.login" . | splitList " " | toYaml | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          {{- include "idemd.container" . | nindent 10 }}
{{- end }}
