{{/* Takes (list root name type annotations data): a Secret that outlives the release, as the claims do. Their data has root's password, and
clients have the CA. */}}
{{- define "metastore.secret" -}}
{{- $annotations := merge (dict "helm.sh/resource-policy" "keep") (index . 3) }}
{{- if has (index . 1) (include "metastore.recordingSecrets" (index . 0) | fromJsonArray) }}
{{- $_ := set $annotations "metastore/access" (include "metastore.access" (index . 0)) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "metastore.metadata" (list (index . 0) (index . 1) "member" $annotations dict) | nindent 2 }}
type: {{ index . 2 }}
data:
  {{- toYaml (index . 4) | nindent 2 }}
{{- end }}
