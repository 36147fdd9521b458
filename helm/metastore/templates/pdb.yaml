{{- include "metastore.prepare" . -}}
{{- if include "metastore.hasBudget" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "metastore.metadata" (list . (include "metastore.fullname" .) "member" dict dict) | nindent 2 }}
spec:
  {{- with include "metastore.text" .Values.pdb.minAvailable }}
  minAvailable: {{ . }}
  {{- else }}
  maxUnavailable: {{ include "metastore.text" .Values.pdb.maxUnavailable | default 1 }}
  {{- end }}
  {{- /* Without a quorum no pod is ready, and the chart cannot know whether the last survivor's volume outlives its node. */}}
  unhealthyPodEvictionPolicy: {{ .Values.pdb.unhealthyPodEvictionPolicy | default "IfHealthyBudget" }}
  selector:
    matchLabels:
      {{- include "metastore.selector" . | nindent 6 }}
{{- end }}
