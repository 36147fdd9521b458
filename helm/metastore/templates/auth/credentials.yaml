{{- include "metastore.prepare" . -}}
{{- /* Root's password, and the key that signs JWTs. */}}
{{- if and .auth.root (not .Values.auth.rbac.existingSecret) }}
{{- $installed := include "metastore.installedSecret" (list . .auth.root.secret) | fromJson }}
{{- $password := b64enc .Values.auth.rbac.rootPassword | default (dig "data" .auth.root.key "" $installed) | default (randAlphaNum 32 | b64enc) }}
{{- include "metastore.secret" (list . .auth.root.secret "Opaque" dict (dict .auth.root.key $password)) }}
{{- end }}

{{- with .auth.jwt }}
{{- if .generated }}
{{- $installed := include "metastore.installedSecret" (list $ .secret) | fromJson }}
{{- $key := dig "data" .key "" $installed }}
{{- /* Another kind of sign method needs another kind of key. */}}
{{- if or (not $key) (ne .kind (dig "metadata" "annotations" "metastore/key" .kind $installed)) }}
{{- if eq .kind "hmac" }}{{ $key = randAlphaNum 64 | b64enc }}{{ else }}{{ $key = genPrivateKey .kind | b64enc }}{{ end }}
{{- end }}
{{- include "metastore.secret" (list $ .secret "Opaque" (dict "metastore/key" .kind) (dict .key $key)) }}
{{- end }}
{{- end }}
