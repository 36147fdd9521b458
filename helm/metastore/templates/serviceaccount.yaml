{{- include "metastore.prepare" . -}}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "metastore.metadata" (list . (include "metastore.serviceAccount" .) "member" .Values.serviceAccount.annotations dict) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
