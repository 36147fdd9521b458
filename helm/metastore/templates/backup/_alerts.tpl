{{/* The ages, in seconds, above which the alerts about backups fire. 0: what the alert is about is switched off. */}}
{{- define "metastore.backupAges" -}}
{{- $log := include "metastore.value" (list . "backup.logInterval") | default "10s" | include "metastore.milliseconds" | int64 -}}
backup: {{ include "metastore.value" (list . "backup.interval") | default "1h" | include "metastore.seconds" | mul 2 | max 600 }}
log: {{ ternary 0 (div (mul 3 $log) 1000 | max 300) (eq $log 0) }}
proof: {{ ternary (include "metastore.seconds" .Values.backup.verify.maxAge) 0 .Values.backup.verify.enabled }}
{{- end }}
