{{- include "metastore.prepare" . -}}
{{- with .Values.metrics.dashboard }}
{{- if .enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "metastore.metadata" (list $ (printf "%s-dashboard" (include "metastore.fullname" $)) "dashboard" .annotations .labels) | nindent 2 }}
data:
  {{ include "metastore.fullname" $ }}.json: |-
    {{- $.Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}
{{- end }}
