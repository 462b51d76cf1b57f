{{- if not .Values.existingSecret }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "idemd.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "idemd.name" . }}
  labels: {{- include "idemd.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, so the passwords do too.
    helm.sh/resource-policy: keep
data:
  cluster.secret: {{ get $old "cluster.secret" | default (randAlphaNum 48 | b64enc) }}
  {{- $acl := "user default off\n" }}
  {{- range $user, $rules := .Values.users }}
  {{- $password := get $old (print $user ".password") | b64dec | default (randAlphaNum 48) }}
  {{- $acl = printf "%suser %s on #%s %s\n" $acl $user (sha256sum $password) $rules }}
  {{ $user }}.password: {{ b64enc $password }}
  {{- end }}
  users.acl: {{ b64enc $acl }}
{{- end }}
