{{- if .Values.gateway.enabled }}
{{- $name := include "idemd.name" . }}
{{- $labels := print (include "idemd.labels" .) "\napp.kubernetes.io/component: gateway" | fromYaml | toJson }}
{{- $stores := list }}
{{- range include "idemd.nodes" (list . 0 6379) | splitList "," }}
  {{- $stores = append $stores (printf "%s://gateway@%s" (empty $.Values.tlsSecret | ternary "redis" "rediss") .) }}
{{- end }}
{{- $own := dict "listen" "0.0.0.0:8080" "metrics-port" 9122 "store" $stores "store-password-file" "/secrets/gateway.password" }}
{{- if .Values.clusterEnabled }}
  {{- $own = set $own "store-shards" true }}
{{- else if eq (int .Values.nodesPerShard) 3 }}
  {{- $own = set $own "cluster-name" (print $name "-0") }}
{{- end }}
{{- if .Values.tlsSecret }}
  {{- $own = merge $own (dict "store-cert-file" "/secrets/tls.crt" "store-key-file" "/secrets/tls.key" "store-ca-cert-file" "/secrets/ca.crt") }}
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-gateway
  labels: {{ $labels }}
spec:
  selector: {{ $labels }}
  ports:
    - {name: http, port: 80, targetPort: http}
    - {name: gateway-metrics, port: 9122}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-gateway
  labels: {{ $labels }}
spec:
  replicas: {{ .Values.gateway.replicas }}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata: {{- include "idemd.podMetadata" (list . $labels) | nindent 6 }}
    spec:
      {{- include "idemd.pod" (dict "root" . "keys" (list "gateway.password") "tls" .Values.clientTlsSecret) | nindent 6 }}
      # A killed gateway abandons its operations, so this time exceeds the preStop hook plus shutdown-timeout-ms.
      terminationGracePeriodSeconds: {{ div (get .Values.gateway.options "shutdown-timeout-ms" | default 60000) 1000 | add 15 }}
      containers:
        - name: gateway
          command: [/usr/bin/idem-gateway]
          args: {{- include "idemd.flags" (list $own .Values.gateway.options) | trim | nindent 12 }}
          ports:
            - {name: http, containerPort: 8080}
            - {name: metrics, containerPort: 9122}
          resources: {{ toJson .Values.gateway.resources }}
          lifecycle:
            # The Service still routes new connections to a terminating pod for a moment.
            preStop: {sleep: {seconds: 5}}
          {{- include "idemd.probes" 0 | nindent 10 }}
          {{- include "idemd.container" (list . "secrets") | nindent 10 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-gateway
  labels: {{ $labels }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
{{- end }}
