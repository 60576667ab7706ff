{{- $name := include "sluicemq.fullname" . }}
{{- $auth := .Values.auth }}
{{- $entries := list }}
{{- if not $auth.existingPasswordSecret }}
{{- $given := include "sluicemq.credential" (list "auth.password" $auth.password) }}
{{- $entries = append $entries (dict "key" $auth.existingSecretPasswordKey "given" $given "length" 24) }}
{{- end }}
{{- if not $auth.existingErlangSecret }}
{{- $given := include "sluicemq.credential" (list "auth.erlangCookie" $auth.erlangCookie) }}
{{- $entries = append $entries (dict "key" $auth.existingSecretErlangKey "given" $given "length" 48) }}
{{- end }}
{{- if include "sluicemq.isExternal" . }}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (include "sluicemq.text" ($auth.existingPasswordSecret | default $name)) }}
{{- $stored := get ($secret.data | default dict) (include "sluicemq.text" $auth.existingSecretPasswordKey) | b64dec }}
{{- $given := include "sluicemq.text" $auth.password }}
{{- if or (eq $given "guest") (and (eq $stored "guest") (or $auth.existingPasswordSecret (not $given))) }}
{{- fail (printf "a Service of type %s would offer the password guest to other networks; choose another auth.password, and give it to an existing user with `sluicectl change_password`, or use service.type ClusterIP" .Values.service.type) }}
{{- end }}
{{- end }}
{{- $previous := include "sluicemq.credential" (list "auth.previousErlangCookie" $auth.previousErlangCookie) }}
{{- if and $auth.existingSecretPreviousErlangKey (or $previous (not $auth.existingErlangSecret)) }}
{{- fail "auth.existingSecretPreviousErlangKey names a key of auth.existingErlangSecret; set that, or use only auth.previousErlangCookie" }}
{{- end }}
{{- if $previous }}
{{- $entries = append $entries (dict "key" "previous-erlang-cookie" "given" $previous) }}
{{- end }}
{{- if $entries }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $data := dict }}
{{- $generated := false }}
{{- range $entries }}
{{- $key := include "sluicemq.text" .key }}
{{- $value := .given | b64enc | default (get ($installed.data | default dict) $key) }}
{{- if not $value }}
{{- $value = randAlphaNum .length | b64enc }}
{{- $generated = true }}
{{- end }}
{{- $_ := set $data $key $value }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  labels: {{- include "sluicemq.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive an uninstall, and they hold the user with this password.
    helm.sh/resource-policy: keep
type: Opaque
{{- if and $generated (not $installed) }}
{{- /* Listing returns a list object, even an empty one, unless Helm has no cluster to ask. */}}
{{- if not (lookup "v1" "Secret" .Release.Namespace "") }}
# Rendered without access to a cluster, so the next rendering generates different values. Applying
# those would lock restarted pods out of their cluster; `immutable` makes Kubernetes refuse them.
# For repeatable output, set auth.existingPasswordSecret and auth.existingErlangSecret.
immutable: true
{{- end }}
{{- end }}
data: {{- toYaml $data | nindent 2 }}
{{- end }}
