{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "idemd.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ merge (dict) .Values.serviceMonitor.labels (include "idemd.labels" . | fromYaml) | toJson }}
spec:
  selector:
    matchLabels: {{- include "idemd.labels" . | nindent 6 }}
  # alerts.yml expects one job per shard. It treats every job whose name begins with idemd as a shard.
  endpoints:
    - port: metrics
      interval: 15s
      relabelings:
        - {targetLabel: job, sourceLabels: [__meta_kubernetes_pod_label_shard], replacement: "idemd/{{ .Release.Namespace }}/{{ $name }}-$1"}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
    - port: backup-metrics
      interval: 15s
      relabelings:
        - {targetLabel: job, sourceLabels: [__meta_kubernetes_pod_label_shard], replacement: "idem-backup/{{ .Release.Namespace }}/{{ $name }}-$1"}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
    - port: gateway-metrics
      interval: 15s
      relabelings:
        - {targetLabel: job, replacement: "idem-gateway/{{ .Release.Namespace }}/{{ $name }}"}
{{- end }}
