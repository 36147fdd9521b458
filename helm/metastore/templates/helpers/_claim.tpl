{{/* The claim template of the StatefulSet. Empty if it has none. */}}
{{- define "metastore.claimTemplate" -}}
{{- if and .Values.persistence.enabled (not .Values.persistence.existingClaim) -}}
apiVersion: v1
kind: PersistentVolumeClaim
status:
  phase: Pending
metadata:
  name: data
  labels:
    {{- merge (include "metastore.selector" . | fromYaml) .Values.persistence.labels | toYaml | nindent 4 }}
  {{- with .Values.persistence.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  volumeMode: Filesystem
  accessModes:
    {{- toYaml .Values.persistence.accessModes | nindent 4 }}
  {{- with coalesce .Values.persistence.storageClass .Values.global.storageClass .Values.global.defaultStorageClass }}
  storageClassName: {{ ternary "" . (eq . "-") | quote }}
  {{- end }}
  resources:
    requests:
      storage: {{ coalesce .Values.persistence.claimTemplateSize .Values.persistence.size | include "metastore.text" | quote }}
  {{- with .Values.persistence.selector }}
  selector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}
{{- end }}
