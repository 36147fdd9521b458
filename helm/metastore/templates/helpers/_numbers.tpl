{{/* Sizes, times and what is computed from them. */}}

{{/* Bytes of a size as the programs take it (64MiB, 2GB) or as Kubernetes does (8Gi, 500M, 1e9, 1500m): rounded up, at most 2^63-1. */}}
{{- define "metastore.bytes" -}}
{{- $text := include "metastore.text" . -}}
{{- $number := regexFind "^[+-]?[0-9.]+([eE][+-]?[0-9]+)?" $text -}}
{{- $unit := trimPrefix $number $text | trim -}}
{{/* A single letter is a unit of Kubernetes, where `m` is a thousandth. The programs' units have two or three, in any case. */}}
{{- if ne (len $unit) 1 }}{{ $unit = regexReplaceAll "ib$" (lower $unit) "i" }}{{ end -}}
{{- $factors := dict "" 1 "n" 1e-9 "u" 1e-6 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18
  "b" 1 "B" 1 "kb" 1e3 "mb" 1e6 "gb" 1e9 "tb" 1e12
  "ki" 1024 "mi" 1048576 "gi" 1073741824 "ti" 1099511627776 "pi" 1125899906842624 "ei" 1152921504606846976 -}}
{{- include "metastore.text" (mulf (float64 $number) (get $factors $unit) | ceil) -}}
{{- end }}

{{/* Whole milliseconds of a duration as the programs take it (10s, 1m30s, 1m 30s, 0.5h, 2min, 1d), or of a decimal number of them. */}}
{{- define "metastore.milliseconds" -}}
{{- $factors := dict "w" 604800000 "d" 86400000 "h" 3600000 "m" 60000 "s" 1000 -}}
{{- $text := include "metastore.text" . | nospace -}}
{{- $sum := regexFind "^[1-9][0-9]*$" $text | float64 -}}
{{- range regexFindAll "[0-9.]+[a-z]+" $text -1 -}}
{{- $number := regexFind "[0-9.]+" . -}}
{{- $unit := trimPrefix $number . -}}
{{- $factor := ternary 1 (get $factors (substr 0 1 $unit) | default 0) (hasPrefix "ms" $unit) -}}
{{- $sum = addf $sum (mulf (float64 $number) $factor) -}}
{{- end -}}
{{- int64 $sum -}}
{{- end }}

{{- define "metastore.seconds" -}}
{{- div (include "metastore.milliseconds" .) 1000 -}}
{{- end }}

{{/* A value as a text. Helm reads whole numbers as floats, which print as 1e+06; and 2^63-1 becomes one more. */}}
{{- define "metastore.text" -}}
{{- if kindIs "invalid" . }}
{{- else if not (kindIs "float64" .) }}{{ . }}
{{- else if ge . 9223372036854775807.0 }}9223372036854775807
{{- else if eq . (floor .) }}{{ int64 . }}
{{- else }}{{ . }}
{{- end -}}
{{- end }}

{{/* How many startup probes may fail: for ten minutes, or a minute for each GiB of the volume if that is longer. Kubernetes counts to 2^31-1. */}}
{{- define "metastore.startupFailures" -}}
{{- $given := include "metastore.text" .Values.core.startupProbe.failureThreshold -}}
{{- $gib := div (include "metastore.bytes" .Values.persistence.size | int64) 1073741824 -}}
{{- $period := int64 .Values.core.startupProbe.periodSeconds -}}
{{- $given | default (min 2147483647 (div (add (max 600 (mul 60 $gib)) $period -1) $period)) -}}
{{- end }}

{{/* Seconds that any stop may take: the preStop hook, requests that finish, and 5 for the last sync. */}}
{{- define "metastore.stopSeconds" -}}
{{- add .Values.core.preStopSeconds (include "metastore.text" .Values.core.shutdownGrace | default "10s" | include "metastore.seconds") 5 -}}
{{- end }}

{{/* Seconds in which a pod that is scaled away may leave the cluster: the rest of the grace period, from 1 to 300. */}}
{{- define "metastore.leaveSeconds" -}}
{{- sub .Values.terminationGracePeriodSeconds (include "metastore.stopSeconds" .) | max 1 | min 300 -}}
{{- end }}

{{/* Seconds for which an outdated pod may wait for the quorum. Empty if it does not wait: the sidecar must read the StatefulSet. */}}
{{- define "metastore.waitSeconds" -}}
{{- if and .Values.rbac.create .Values.rollout.waitSeconds }}{{ int64 .Values.rollout.waitSeconds }}{{ end -}}
{{- end }}

{{- define "metastore.graceSeconds" -}}
{{- add .Values.terminationGracePeriodSeconds (include "metastore.waitSeconds" .) -}}
{{- end }}

{{/* `true` if the sidecar is a native one, else empty. */}}
{{- define "metastore.native" -}}
{{- $has := semverCompare ">=1.29-0" .Capabilities.KubeVersion.Version -}}
{{- $asked := toString .Values.sidecar.native -}}
{{- if or (eq $asked "true") (and (eq $asked "auto") $has) }}true{{ end -}}
{{- end }}
