{{- include "metastore.prepare" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "metastore.metadata" (list . (printf "%s-run" (include "metastore.fullname" .)) "member" dict dict) | nindent 2 }}
data:
  # METASTORE_REPLICAS. It is here so that a change restarts no pod.
  replicas: {{ max 1 .Values.replicaCount | quote }}
  run.env: |
    {{- include "metastore.run" . | nindent 4 }}
