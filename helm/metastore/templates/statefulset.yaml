{{- include "metastore.prepare" . -}}
{{- $hasRollout := include "metastore.hasRollout" . -}}
{{- $annotations := dict -}}
{{- if $hasRollout }}{{ $_ := set $annotations "metastore/template" (include "metastore.templateHash" .) }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "metastore.metadata" (list . (include "metastore.fullname" .) "member" $annotations dict) | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "metastore.headless" . | quote }}
  # Members need each other to become ready, so they start in parallel.
  podManagementPolicy: Parallel
  minReadySeconds: {{ include "metastore.text" .Values.minReadySeconds }}
  updateStrategy:
    {{- if eq (include "metastore.rolloutOrder" .) "kubernetes" }}
    type: RollingUpdate
    # Without a partition, Kubernetes would recreate a broken pod from the previous template.
    rollingUpdate:
      partition: 0
    {{- else if $hasRollout }}
    # The Deployment {{ include "metastore.rolloutName" . }} deletes outdated pods, in an order that keeps the quorum.
    type: OnDelete
    {{- else }}
    type: {{ .Values.updateStrategy.type }}
    {{- end }}
  persistentVolumeClaimRetentionPolicy:
    {{- pick .Values.persistentVolumeClaimRetentionPolicy "whenDeleted" "whenScaled" | toYaml | nindent 4 }}
  selector:
    matchLabels:
      {{- include "metastore.selector" . | nindent 6 }}
  template:
    {{- include "metastore.podTemplate" . | nindent 4 }}
  {{- with include "metastore.claimTemplate" . }}
  volumeClaimTemplates:
    # Kubernetes refuses any change below, so there are no labels with the chart's version.
    # The API server's defaults are spelled out, or GitOps tools would report them as a difference.
    - {{ . | nindent 6 | trim }}
  {{- end }}
