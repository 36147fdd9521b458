{{/* Helm changes the Services before the StatefulSet, and does not undo that if Kubernetes refuses the StatefulSet. So the chart refuses
a change of an immutable field first. It cannot where `lookup` does not work. */}}

{{- define "metastore.refuseStatefulSet" -}}
{{- $no := list -}}
{{- $name := include "metastore.fullname" . -}}
{{- $found := include "metastore.existingStatefulSet" . | fromJson -}}
{{- if and $found (not (include "metastore.installed" . | fromJson)) -}}
{{- $labels := dig "spec" "selector" "matchLabels" dict $found -}}
{{- $chart := get $labels "app.kubernetes.io/name" -}}
{{- $isOfRelease := and (eq (get $labels "app.kubernetes.io/component") "member") (eq (get $labels "app.kubernetes.io/instance") .Release.Name) -}}
{{- if and $isOfRelease (ne $chart (get (include "metastore.selector" . | fromYaml) "app.kubernetes.io/name")) -}}
{{- $no = append $no (printf "nameOverride has changed, but the selector of the StatefulSet %s cannot change: set it to %s" $name $chart) -}}
{{- else -}}
{{- $no = append $no (printf "the StatefulSet %s exists with another selector, serviceName or podManagementPolicy, which cannot change: if it runs Bitnami's etcd, follow docs/deploy/bitnami.md#replace-a-dependency; otherwise choose another name with fullnameOverride" $name) -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{- define "metastore.refuseClaimTemplate" -}}
{{- $no := list -}}
{{- with include "metastore.installed" . | fromJson -}}
{{- $was := dict -}}
{{- range .spec.volumeClaimTemplates }}{{ if eq .metadata.name "data" }}{{ $was = . }}{{ end }}{{ end -}}
{{- $is := include "metastore.claimTemplate" $ | fromYaml -}}
{{- $advice := "(docs/deploy/kubernetes.md#values-that-cannot-change-later)" -}}
{{- if ne (empty $was) (empty $is) -}}
{{- $no = append $no (printf "persistence.enabled or persistence.existingClaim has changed, but a StatefulSet cannot %s its claim template: set the previous value %s" (ternary "gain" "lose" (empty $was)) $advice) -}}
{{- else if $was -}}
{{- $size := $is.spec.resources.requests.storage }}{{ $installedSize := $was.spec.resources.requests.storage -}}
{{- if ne (include "metastore.bytes" $installedSize) (include "metastore.bytes" $size) -}}
{{- $no = append $no (printf "persistence.size is %s, and the claim template of the StatefulSet has %s, which cannot change: expand the claim itself and set persistence.claimTemplateSize to %s" $size $installedSize $installedSize) -}}
{{- end -}}
{{- $before := include "metastore.claimValues" (list $was .spec.selector.matchLabels) | fromJson -}}
{{- range $key, $value := include "metastore.claimValues" (list $is .spec.selector.matchLabels) | fromJson -}}
{{- if ne (toJson $value) (toJson (get $before $key)) -}}
{{- $no = append $no (printf "persistence.%s is %s, but the claim template of the StatefulSet cannot change: set it to %s %s" $key (toJson $value) (toJson (get $before $key)) $advice) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* Takes (list claim-template selector-labels): the values under `persistence` that render this template. The API server drops empty
maps and lists, so they are dropped here too. */}}
{{- define "metastore.claimValues" -}}
{{- $claim := index . 0 -}}
{{- $labels := deepCopy ($claim.metadata.labels | default dict) -}}
{{- range keys (index . 1) }}{{ $_ := unset $labels . }}{{ end -}}
{{- $selector := deepCopy ($claim.spec.selector | default dict) -}}
{{- range $map := append ($selector.matchExpressions | default list) $selector -}}
{{- range $key, $value := $map }}{{ if not $value }}{{ $_ := unset $map $key }}{{ end }}{{ end -}}
{{- end -}}
{{- $class := ternary ($claim.spec.storageClassName | default "-") "" (hasKey $claim.spec "storageClassName") -}}
{{- toJson (dict "labels" $labels "annotations" ($claim.metadata.annotations | default dict) "selector" $selector
  "accessModes" $claim.spec.accessModes "storageClass" $class) -}}
{{- end }}

{{/* A new StatefulSet adopts the claims that have its names, and core does not start on etcd's data. A claim has the labels of the
selector that it was created for. Only Bitnami's label proves anything, because an operator may create claims with any others. */}}
{{- define "metastore.refuseEtcdClaims" -}}
{{- $no := list -}}
{{- if and (include "metastore.claimTemplate" .) (not (include "metastore.existingStatefulSet" . | fromJson)) -}}
{{- $names := list -}}
{{- range until (min 7 .Values.replicaCount | int) -}}
{{- $name := printf "data-%s-%d" (include "metastore.fullname" $) . -}}
{{- $claim := include "metastore.installedClaim" (list $ $name) | fromJson -}}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/component" "" $claim) "etcd" }}{{ $names = append $names $name }}{{ end -}}
{{- end -}}
{{- with $names -}}
{{- $no = append $no (printf "the pods would get etcd's claims (%s), and core cannot start on etcd's data: follow docs/deploy/bitnami.md#replace-a-dependency; if they no longer contain etcd's data, remove their label app.kubernetes.io/component" (join ", " .)) -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}
