{{- include "metastore.prepare" . -}}
{{- with .Values.metrics.prometheusRule }}
{{- if .enabled }}
{{- $namespace := printf "namespace=%q" (include "metastore.namespace" $) }}
{{- $where := printf "%s,pod=~\"%s-[0-9]+\"" $namespace (include "metastore.fullname" $) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "metastore.metadata" (list $ (include "metastore.fullname" $) "member" dict .additionalLabels) | nindent 2 }}
spec:
  groups:
    - name: {{ include "metastore.namespace" $ }}.{{ include "metastore.fullname" $ }}
      rules:
        {{- $values := . }}
        {{- $ages := include "metastore.backupAges" $ | fromYaml }}
        {{- range ($.Files.Get "files/alerts.yaml" | fromYaml).alerts }}
        {{- $isMeasured := or (not .extensive) (eq $.Values.metrics.detail "extensive") }}
        {{- $age := get $ages (toString .age) | int64 }}
        {{- if and $isMeasured (or (not .age) $age) (not (has .alert $values.disabled)) }}
        - alert: {{ .alert }}
          expr: |-
            {{- .expr | replace "WHERE" $where | replace "NAMESPACE" $namespace | replace "MAX_AGE" (toString $age) | trim | nindent 12 }}
          for: {{ .for }}
          labels:
            {{- merge dict $values.alertLabels (dict "severity" .severity) | toYaml | nindent 12 }}
          annotations:
            summary: {{ .summary | quote }}
            description: {{ .description | quote }}
            {{- if $values.runbookUrl }}
            runbook_url: {{ printf "%s#%s" $values.runbookUrl (lower .alert) | quote }}
            {{- end }}
        {{- end }}
        {{- end }}
        {{- with .extraRules }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- end }}
