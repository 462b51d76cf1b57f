{{- if not .Values.existingSecret }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "idemd.name" .)).data | default dict }}
{{- range $user, $_ := .Values.rotation }}
  {{- if not (hasKey $.Values.users $user) }}{{ fail (printf "rotation names %s, but users does not." $user) }}{{ end }}
{{- end }}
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
  {{- $next := get $old (print $user ".password.next") | b64dec }}
  {{- $previous := get $old (print $user ".password.previous") | b64dec }}
  {{- $step := get $.Values.rotation $user }}
  {{- $hashes := list }}
  {{- if eq $step "add" }}
  {{- $next = $next | default (randAlphaNum 48) }}
  {{- $hashes = list (sha256sum $next) }}
  {{ $user }}.password.next: {{ b64enc $next }}
  {{- else if eq $step "switch" }}
  {{- if $next }}{{ $previous = $password }}{{ $password = $next }}{{ end }}
  {{- $hashes = list (required (printf "rotation.%s must be `add` for one upgrade before it is `switch`." $user) $previous | sha256sum) }}
  {{ $user }}.password.previous: {{ b64enc $previous }}
  {{- end }}
  {{- $acl = printf "%suser %s on #%s %s\n" $acl $user (prepend $hashes (sha256sum $password) | join " #") $rules }}
  {{ $user }}.password: {{ b64enc $password }}
  {{- end }}
  users.acl: {{ b64enc $acl }}
{{- end }}
