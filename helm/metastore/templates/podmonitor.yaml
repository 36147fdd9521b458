{{- include "metastore.prepare" . -}}
{{- with .Values.metrics.podMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "metastore.metadata" (list $ (include "metastore.fullname" $) "member" dict .additionalLabels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "metastore.selector" $ | nindent 6 }}
  namespaceSelector:
    matchNames: [{{ include "metastore.namespace" $ | quote }}]
  podMetricsEndpoints:
    - port: sidecar
      path: /metrics
      interval: {{ .interval | quote }}
      {{- with .scrapeTimeout }}
      scrapeTimeout: {{ . | quote }}
      {{- end }}
      relabelings:
        # The dashboards and alerts that etcd's users have look for jobs with etcd in their name.
        - targetLabel: job
          replacement: etcd-{{ include "metastore.fullname" $ }}
      {{- with .metricRelabelings }}
      metricRelabelings:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
{{- end }}
