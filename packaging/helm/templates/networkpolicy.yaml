{{- if .Values.networkPolicy.enabled }}
{{- $labels := include "idemd.labels" . | fromYaml }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "idemd.name" . }}
  labels: {{ toJson $labels }}
spec:
  podSelector: {matchLabels: {{ toJson $labels }}}
  policyTypes: [Ingress]
  ingress:
    # A process that is accepted on the peer port can read all data and vote.
    - from: [{podSelector: {matchLabels: {{ merge (dict "app.kubernetes.io/component" "server") $labels | toJson }}}}]
      ports: [{port: 16379}]
    # A restore asks the nodes' metrics ports.
    - from: [{podSelector: {matchLabels: {{ toJson $labels }}}}]
      ports: [{port: 6379}, {port: 9379}]
    {{- /* An empty list would admit every source. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports: [{port: 6379}, {port: 8080}]
    {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - from: {{ toJson . }}
      ports: [{port: 9379}, {port: 9122}]
    {{- end }}
{{- end }}
