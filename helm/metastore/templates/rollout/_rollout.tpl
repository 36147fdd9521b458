{{/* The controller that replaces outdated members (docs/design/pods.md#rollouts). Only the order may depend on `lookup`. */}}

{{/* `true` if the release has the controller. A single member has no order of restarts. */}}
{{- define "metastore.hasRollout" -}}
{{- if and .Values.rollout.enabled .Values.rbac.create (gt (int .Values.replicaCount) 1) (eq .Values.updateStrategy.type "RollingUpdate") }}true{{ end -}}
{{- end }}

{{/* `kubernetes` or `strict`; empty without the controller. `exposed` is `strict` for this upgrade only. The pods are looked up once,
so that the StatefulSet and NOTES.txt agree. */}}
{{- define "metastore.rolloutOrder" -}}
{{- if and (include "metastore.hasRollout" .) (not .notes.order) -}}
{{- $order := .Values.rollout.order -}}
{{- if ne $order "auto" -}}
{{- else if not (and .Values.persistence.enabled (include "metastore.waitSeconds" .)) }}{{ $order = "strict" -}}
{{- else if include "metastore.quorumIsExposed" . }}{{ $order = "exposed" -}}
{{- else }}{{ $order = "kubernetes" -}}
{{- end -}}
{{- $_ := set .notes "order" $order -}}
{{- end -}}
{{- .notes.order | default "" -}}
{{- end }}

{{- define "metastore.rolloutName" -}}
{{ include "metastore.fullname" . }}-rollout
{{- end }}

{{- define "metastore.rolloutSelector" -}}
{{- merge (dict "app.kubernetes.io/component" "rollout") (include "metastore.selector" . | fromYaml) | toYaml -}}
{{- end }}

{{/* Identifies the members' pod template. A new hash replaces the controller's pod, which is ready only when the StatefulSet has the
same hash and its rollout is complete. The template is parsed first, so that comments and layout do not count. */}}
{{- define "metastore.templateHash" -}}
{{- include "metastore.podTemplate" . | fromYaml | toJson | sha256sum | trunc 16 -}}
{{- end }}

{{/* Seconds after which Kubernetes reports the rollout as failed: seven members each use their whole time to wait, stop and start,
and five minutes to be scheduled, pull the images and catch up. The controller continues after that. */}}
{{- define "metastore.rolloutDeadline" -}}
{{- $start := mulf (include "metastore.startupFailures" .) .Values.core.startupProbe.periodSeconds -}}
{{- addf (include "metastore.graceSeconds" .) $start .Values.minReadySeconds 300 | mulf 7 | minf 2147483647 | int64 -}}
{{- end }}
