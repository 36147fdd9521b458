{{- include "metastore.prepare" . -}}
{{- /* Renders nothing. Helm begins with the deepest and last path, so a refusal names this file. */ -}}
