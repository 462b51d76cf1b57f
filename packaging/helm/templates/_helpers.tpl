{{- define "idemd.name" -}}
{{ .Release.Name }}{{ if not (contains "idemd" .Release.Name) }}-idemd{{ end }}
{{- end }}

{{- define "idemd.labels" -}}
app.kubernetes.io/name: idemd
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "idemd.secret" -}}
{{ .Values.existingSecret | default (include "idemd.name" .) }}
{{- end }}

{{- /* The end of each node's host name. With a low `ndots`, musl would not complete a name that ends in `.svc`. */}}
{{- define "idemd.domain" -}}
{{ include "idemd.name" . }}.{{ .Release.Namespace }}.svc{{ with .Values.clusterDomain }}.{{ . }}{{ end }}
{{- end }}

{{- /* (list $ SHARD PORT): the addresses of the shard's nodes, with commas. */}}
{{- define "idemd.nodes" -}}
{{- $root := first . }}
{{- range $node := until (int $root.Values.nodesPerShard) }}
  {{- if $node }},{{ end }}
  {{- printf "%s-%d-%d.%s:%d" (include "idemd.name" $root) (index $ 1) $node (include "idemd.domain" $root) (last $) }}
{{- end }}
{{- end }}

{{- /* (list $ URL SHARD): the shard's part of a bucket. */}}
{{- define "idemd.shardUrl" -}}
{{ index . 1 | trimSuffix "/" }}{{ if (first .).Values.clusterEnabled }}/shard-{{ last . }}{{ end }}
{{- end }}

{{- /* (list OWN OPTIONS): the flags for the chart's own options and for the operator's. A list repeats its flag. */}}
{{- define "idemd.flags" -}}
{{- range $name, $value := merge (dict) (first .) (last .) }}
  {{- if and (hasKey (first $) $name) (hasKey (last $) $name) }}
    {{- fail (printf "The chart sets the option %s. Remove it from the values." $name) }}
  {{- end }}
  {{- range kindIs "slice" $value | ternary $value (list $value) }}
    {{- $text := . }}
    {{- /* Helm reads numbers as floats, and only toJson prints large ones without an exponent. */}}
    {{- if kindIs "bool" . }}{{ $text = ternary "yes" "no" . }}{{ else if not (kindIs "string" .) }}{{ $text = toJson . }}{{ end }}
- {{ printf "--%s=%s" $name $text | quote }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* (list $ LABELS): the metadata of a pod. LABELS is YAML. */}}
{{- define "idemd.podMetadata" -}}
{{- $values := (first .).Values -}}
labels: {{ merge (last . | fromYaml) $values.podLabels | toJson }}
{{- /* The programs would notice the new Secret within minutes. After a restart, `helm upgrade --wait` knows that they have it. */}}
annotations: {{ merge (dict "checksum/users" (list $values.users $values.rotation | toJson | sha256sum)) $values.podAnnotations | toJson }}
{{- end }}

{{- /*
The fields that all pods share. The argument is a dict:
  root       $
  keys       the keys of the Secret that the pod gets
  tls        the name of its TLS Secret
  affinity   the chart's own rules, as YAML
  volumes    further volumes
  hasBucket  whether it uses the bucket
*/}}
{{- define "idemd.pod" -}}
{{- $values := .root.Values }}
{{- $affinity := deepCopy $values.affinity }}
{{- range $kind, $lists := .affinity | default "{}" | fromYaml }}
  {{- $merged := get $affinity $kind | default dict }}
  {{- range $name, $rules := $lists }}
    {{- $merged = set $merged $name (concat $rules (get $merged $name | default list)) }}
  {{- end }}
  {{- $affinity = set $affinity $kind $merged }}
{{- end -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- if and .hasBucket $values.bucket.serviceAccountName }}
serviceAccountName: {{ $values.bucket.serviceAccountName }}
{{- end }}
imagePullSecrets: {{ toJson $values.imagePullSecrets }}
nodeSelector: {{ toJson $values.nodeSelector }}
tolerations: {{ toJson $values.tolerations }}
affinity: {{ toJson $affinity }}
priorityClassName: {{ quote $values.priorityClassName }}
securityContext: {{ toJson $values.podSecurityContext }}
volumes:
  {{- if .keys }}
  - name: secrets
    projected:
      defaultMode: 0440
      sources:
        - secret:
            name: {{ include "idemd.secret" .root }}
            items:
              {{- range .keys }}
              - {key: {{ . }}, path: {{ . }}}
              {{- end }}
        {{- if $values.tlsSecret }}
        - secret: {name: {{ required "tlsSecret also needs clientTlsSecret, with a client certificate for the gateway, the backup and the Job." .tls }}}
        {{- end }}
  {{- end }}
  {{- range concat (.volumes | default list) $values.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- /* (list $ VOLUME…): the fields that all containers share. Each volume is mounted at /NAME. */}}
{{- define "idemd.container" -}}
{{- $values := (first .).Values -}}
image: {{ required "image is missing. Build packaging/Dockerfile, push the image, and set its name." $values.image | quote }}
securityContext: {{ toJson $values.securityContext }}
terminationMessagePolicy: FallbackToLogsOnError
volumeMounts:
  {{- range rest . }}
  - {name: {{ . }}, mountPath: /{{ . }}}
  {{- end }}
  {{- range $values.extraVolumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- define "idemd.bucketLogin" -}}
envFrom: [{{ with .Values.bucket.secret }}{secretRef: {name: {{ . }}}}{{ end }}]
{{- end }}

{{- /*
(list $ SHARD): "yes" if an upgrade with the present restore.date adds the shard to a running release, or has done so.
A lost shard may lack its StatefulSet too, so the first shard's StatefulSet records how many shards the release has.
*/}}
{{- define "idemd.isAdded" -}}
{{- $root := first . }}
{{- $name := include "idemd.name" $root }}
{{- $namespace := $root.Release.Namespace }}
{{- with lookup "apps/v1" "StatefulSet" $namespace (printf "%s-%d" $name (last .)) }}
  {{- if eq (dig "metadata" "annotations" "idemd/added-on" "never" .) $root.Values.restore.date }}yes{{ end }}
{{- else }}
  {{- $installed := dig "metadata" "annotations" "idemd/shards" "" (lookup "apps/v1" "StatefulSet" $namespace (print $name "-0")) }}
  {{- if and $installed (ge (last .) (atoi $installed)) }}yes{{ end }}
{{- end }}
{{- end }}

{{- /* (list $ SHARD): the shard's entry of restore.from, or nothing. An added shard owns no slot, so it has nothing to restore. */}}
{{- define "idemd.restoreFrom" -}}
{{- $from := (first .).Values.restore.from }}
{{- if or (not $from) (include "idemd.isAdded" .) }}
{{- else if kindIs "slice" $from }}{{ index $from (last .) }}
{{- else if contains "://" $from }}{{ include "idemd.shardUrl" (list (first .) $from (last .)) }}
{{- else }}{{ $from }}
{{- end }}
{{- end }}

{{- /* (list $ SHARD): the source for `walctl bootstrap` that begins a first log. A removed shard may have left copies to an added one. */}}
{{- define "idemd.firstLog" -}}
{{- $upload := (first .).Values.backup.upload -}}
new{{ if and $upload (not (include "idemd.isAdded" .)) }}:{{ include "idemd.shardUrl" (list (first .) $upload (last .)) }}{{ end }}
{{- end }}

{{- /* (list $ SHARD POD SOURCE…): the command that gives the shard's first node a log, if all nodes are empty on restore.date. */}}
{{- define "idemd.bootstrap" -}}
{{- $root := first . -}}
command: [/usr/bin/walctl, bootstrap]
args:
  {{- range slice . 3 }}
  - {{ . }}
  {{- end }}
  - --into=/data/idemd
  - --date={{ $root.Values.restore.date }}
  {{- with $root.Values.restore.toTime }}
  - --to-time={{ . }}
  {{- end }}
  {{- if $root.Values.restore.acceptLoss }}
  - --yes
  {{- end }}
  - --nodes={{ include "idemd.nodes" (list $root (index . 1) 9379) }}
  - --node={{ index . 2 }}.{{ include "idemd.domain" $root }}:9379
resources: {{ toJson $root.Values.resources }}
{{- end }}

{{- /* STORAGE: the spec of a volume claim. */}}
{{- define "idemd.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end }}

{{- /* Takes the number of seconds for which a new container stays unready. */}}
{{- define "idemd.probes" -}}
livenessProbe:
  httpGet: {path: /healthz, port: metrics}
  timeoutSeconds: 5
readinessProbe:
  httpGet: {path: /readyz, port: metrics}
  {{- with . }}
  initialDelaySeconds: {{ . }}
  {{- end }}
  periodSeconds: 2
  timeoutSeconds: 3
{{- end }}

{{- /* The TLS flags of idemctl and walctl, each after a space. */}}
{{- define "idemd.tls" -}}
{{- if .Values.tlsSecret }} --tls --cacert=/secrets/ca.crt --cert=/secrets/tls.crt --key=/secrets/tls.key{{ end }}
{{- end }}
