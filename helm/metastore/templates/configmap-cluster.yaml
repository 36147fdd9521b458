{{- include "metastore.prepare" . -}}
{{- with include "metastore.clusterConfigMap" . }}
# The sidecars record the cluster id here, so that pods which have lost their volumes create no empty store.
# The manifest has no data, so an upgrade, a rollback or a sync leaves the id alone.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "metastore.metadata" (list $ . "member" dict dict) | nindent 2 }}
{{- end }}
