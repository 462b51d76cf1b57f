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

{{- /* (list $ POD): the pod's HOST:PORT. The nodes store these addresses, so the format must never change. */}}
{{- define "idemd.address" -}}
{{ last . }}.{{ include "idemd.name" (first .) }}.{{ (first .).Release.Namespace }}.svc:6379
{{- end }}

{{- /* (list $ SHARD): the addresses of the shard's nodes, with commas. */}}
{{- define "idemd.nodes" -}}
{{- $root := first . }}
{{- range $node := until (int $root.Values.nodesPerShard) }}
  {{- if $node }},{{ end }}
  {{- include "idemd.address" (list $root (printf "%s-%d-%d" (include "idemd.name" $root) (last $) $node)) }}
{{- end }}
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

{{- /* (list $ KEYS): the fields that all pods share. A pod gets only these keys of the Secret. */}}
{{- define "idemd.pod" -}}
{{- $values := (first .).Values -}}
automountServiceAccountToken: false
imagePullSecrets: {{ toJson $values.imagePullSecrets }}
nodeSelector: {{ toJson $values.nodeSelector }}
tolerations: {{ toJson $values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
volumes:
  - name: secrets
    projected:
      defaultMode: 0440
      sources:
        - secret:
            name: {{ include "idemd.secret" (first .) }}
            items:
              {{- range rest . }}
              - {key: {{ . }}, path: {{ . }}}
              {{- end }}
        {{- with $values.tlsSecret }}
        - secret: {name: {{ . }}}
        {{- end }}
{{- end }}

{{- /* The fields that all containers share. The list of mounts comes last, so that a caller can extend it. */}}
{{- define "idemd.container" -}}
image: {{ required "image is missing. Build packaging/Dockerfile, push the image, and set its name." .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: secrets, mountPath: /secrets, readOnly: true}
{{- end }}

{{- define "idemd.probes" -}}
livenessProbe:
  httpGet: {path: /healthz, port: metrics}
  timeoutSeconds: 5
readinessProbe:
  httpGet: {path: /readyz, port: metrics}
  periodSeconds: 2
  timeoutSeconds: 3
{{- end }}

{{- /* The flags of idemctl in a pod. */}}
{{- define "idemd.login" -}}
--user=operator --password-file=/secrets/operator.password{{ include "idemd.tls" . }}
{{- end }}

{{- /* The TLS flags of idemctl and walctl, each after a space. */}}
{{- define "idemd.tls" -}}
{{- if .Values.tlsSecret }} --tls --cacert=/secrets/ca.crt --cert=/secrets/tls.crt --key=/secrets/tls.key{{ end }}
{{- end }}
