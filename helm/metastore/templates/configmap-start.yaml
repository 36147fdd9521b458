{{- include "metastore.prepare" . -}}
{{- $current := include "metastore.startConfigMap" . }}
{{- if $current }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- /* Argo CD cannot look up which ones are in use. With this it prunes a ConfigMap after the rollout. */}}
  {{- include "metastore.metadata" (list . $current "member" (dict "argocd.argoproj.io/sync-options" "PruneLast=true") dict) | nindent 2 }}
data:
  {{- include "metastore.start" . | nindent 2 }}
{{- end }}
{{- /* A container that restarts loads its ConfigMap again, so those of earlier revisions stay, unchanged, while they are in use. */}}
{{- range $name, $data := omit (include "metastore.configMapsInUse" . | fromYaml) $current }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "metastore.metadata" (list $ $name "member" dict dict) | nindent 2 }}
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
