{{/* Where pods run, and how many may be evicted. */}}

{{- define "metastore.affinity" -}}
{{- $affinity := dict -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "metastore.selector" . | fromYaml)) -}}
{{- $soft := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- $hard := "requiredDuringSchedulingIgnoredDuringExecution" -}}
{{- range $kind, $preset := dict "podAntiAffinity" .Values.podAntiAffinityPreset "podAffinity" .Values.podAffinityPreset -}}
{{- if eq $preset "soft" }}{{ $_ := set $affinity $kind (dict $soft (list (dict "weight" 100 "podAffinityTerm" $term))) }}{{ end -}}
{{- if eq $preset "hard" }}{{ $_ := set $affinity $kind (dict $hard (list $term)) }}{{ end -}}
{{- end -}}
{{- with .Values.nodeAffinityPreset -}}
{{- $nodes := dict "matchExpressions" (list (dict "key" .key "operator" "In" "values" .values)) -}}
{{- if eq .type "soft" }}{{ $_ := set $affinity "nodeAffinity" (dict $soft (list (dict "weight" 100 "preference" $nodes))) }}{{ end -}}
{{- if eq .type "hard" }}{{ $_ := set $affinity "nodeAffinity" (dict $hard (dict "nodeSelectorTerms" (list $nodes))) }}{{ end -}}
{{- end -}}
{{- toYaml (.Values.affinity | default $affinity) -}}
{{- end }}

{{- define "metastore.spread" -}}
{{- $zones := dict "maxSkew" 1 "topologyKey" "topology.kubernetes.io/zone" "whenUnsatisfiable" "ScheduleAnyway" -}}
{{- $ours := dict "labelSelector" (dict "matchLabels" (include "metastore.selector" . | fromYaml)) -}}
{{- $constraints := list -}}
{{- range .Values.topologySpreadConstraints | default (list $zones) -}}
{{- $constraints = append $constraints (ternary . (merge (dict) . $ours) (hasKey . "labelSelector")) -}}
{{- end -}}
{{- toYaml $constraints -}}
{{- end }}

{{/* `true` if there is a PodDisruptionBudget. Fewer than three members have no pod to spare: a budget could only block drains. */}}
{{- define "metastore.hasBudget" -}}
{{- if and .Values.pdb.create (ge (int .Values.replicaCount) 3) }}true{{ end -}}
{{- end }}
