{{/* Sizes, times and what is computed from them. */}}

{{/* Bytes of a quantity of Kubernetes (8Gi, 500M, 1e9, 1500m), or of a size such as 64MiB: rounded up, at most 2^63-1. */}}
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

{{/* Takes (list value unit): what a value means to the programs, in decimal digits and without its sign. With the unit `count` or `bytes`
these are things or bytes. With `duration` they are nanoseconds; so they are with `milliseconds` and `seconds`, which name the unit of a
bare number. A leading zero has no meaning here. The result is empty if the value has another form, such as 20%. */}}
{{- define "metastore.number" -}}
{{- $unit := index . 1 -}}
{{- $text := include "metastore.text" (index . 0) | trim | lower | replace " " "" | replace "_" "" | trimAll "+-" -}}
{{- if regexMatch "^0[xob][0-9a-f]+$" $text -}}
{{/* `int64` returns 0 for a number that is too large. */}}
{{- $text = ternary "0" (int64 $text | default "18446744073709551616" | toString) (regexMatch "^0.0+$" $text) -}}
{{- end -}}
{{- if regexMatch "^[0-9]+$" $text -}}
{{/* The programs reduce a bare number of seconds to a hundred years. */}}
{{- if and (eq $unit "seconds") (lt (len $text) 20) }}{{ $text = minf $text 3153600000 | printf "%.0f" }}{{ end -}}
{{- regexReplaceAll "^0+" (print $text (get (dict "milliseconds" "000000" "seconds" "000000000") $unit)) "" | default "0" -}}
{{- else if and (ne $unit "count") (regexMatch "^([0-9.]+[a-zµμ]+)+$" $text) -}}
{{- $factors := dict "w" 604800e9 "d" 86400e9 "h" 3600e9 "m" 60e9 "s" 1e9 "ms" 1e6 "u" 1e3 "µ" 1e3 "μ" 1e3 "n" 1 -}}
{{- if eq $unit "bytes" -}}
{{- $factors = dict "b" 1 "k" 1e3 "m" 1e6 "g" 1e9 "t" 1e12 "ki" 1024 "mi" 1048576 "gi" 1073741824 "ti" 1099511627776 -}}
{{- end -}}
{{- $sum := 0.0 -}}
{{- range regexFindAll "[0-9.]+[^0-9.]+" $text -1 -}}
{{- $name := regexFind (ternary "[a-z]i?" "ms|[^0-9.]" (eq $unit "bytes")) . -}}
{{- $sum = addf $sum (mulf (regexFind "[0-9.]+" . | float64) (get $factors $name)) -}}
{{- end -}}
{{- ceil $sum | printf "%.0f" -}}
{{- end -}}
{{- end }}

{{/* Whole milliseconds of a duration as the programs take it (10s, 1m30s, 1m 30s, 0.5h, 2min, 1d). */}}
{{- define "metastore.milliseconds" -}}
{{- divf (include "metastore.number" (list . "duration")) 1e6 | int64 -}}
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
