{{/* What the release has in the cluster. All of it is empty where `lookup` does not work, as in `helm template` and Argo CD. */}}

{{/* The StatefulSet that has the name of this release's, whichever chart has created it. */}}
{{- define "metastore.existingStatefulSet" -}}
{{- lookup "apps/v1" "StatefulSet" (include "metastore.namespace" .) (include "metastore.fullname" .) | default dict | toJson -}}
{{- end }}

{{/* That StatefulSet, if the chart can upgrade it. A post-renderer may have added labels to its selector. */}}
{{- define "metastore.installed" -}}
{{- $found := include "metastore.existingStatefulSet" . | fromJson -}}
{{- $spec := $found.spec | default dict -}}
{{- $isOwn := and (eq (toString $spec.serviceName) (include "metastore.headless" .)) (eq (toString $spec.podManagementPolicy) "Parallel") -}}
{{- range $label, $text := include "metastore.selector" . | fromYaml -}}
{{- if ne (dig "selector" "matchLabels" $label "" $spec) $text }}{{ $isOwn = false }}{{ end -}}
{{- end -}}
{{- ternary $found dict $isOwn | toJson -}}
{{- end }}

{{/* Takes (list root name). */}}
{{- define "metastore.installedClaim" -}}
{{- $namespace := include "metastore.namespace" (index . 0) -}}
{{- lookup "v1" "PersistentVolumeClaim" $namespace (index . 1) | default dict | toJson -}}
{{- end }}

{{/* The installed pod template, and the pods. */}}
{{- define "metastore.installedPods" -}}
{{- $namespace := include "metastore.namespace" . -}}
{{- $name := include "metastore.fullname" . -}}
{{- $pods := list -}}
{{- with include "metastore.installed" . | fromJson -}}
{{- $pods = list .spec.template -}}
{{- range until (int .spec.replicas) -}}
{{- with lookup "v1" "Pod" $namespace (printf "%s-%d" $name .) }}{{ $pods = append $pods . }}{{ end -}}
{{- end -}}
{{- end -}}
{{- toJson (without $pods nil) -}}
{{- end }}

{{/* Takes (list root name). */}}
{{- define "metastore.installedSecret" -}}
{{- $namespace := include "metastore.namespace" (index . 0) -}}
{{- lookup "v1" "Secret" $namespace (index . 1) | default dict | toJson -}}
{{- end }}

{{/* `true` if `lookup` works: a list is then an object, even in a namespace that does not exist yet. */}}
{{- define "metastore.seesCluster" -}}
{{- $all := "" -}}
{{- if lookup "v1" "Service" (include "metastore.namespace" .) $all }}true{{ end -}}
{{- end }}

{{/* The chart's ConfigMaps that a pod, or the installed pod template, has in `envFrom`: a map from name to data. */}}
{{- define "metastore.configMapsInUse" -}}
{{- $namespace := include "metastore.namespace" . -}}
{{- $name := include "metastore.fullname" . -}}
{{- $found := dict -}}
{{- range include "metastore.installedPods" . | fromJsonArray }}{{ range .spec.containers }}{{ range .envFrom -}}
{{- $used := dig "configMapRef" "name" "" . -}}
{{- if and (regexMatch (printf "^%s-[0-9a-f]{10}$" (regexQuoteMeta $name)) $used) (not (hasKey $found $used)) -}}
{{- $map := lookup "v1" "ConfigMap" $namespace $used | default dict -}}
{{- if eq (dig "metadata" "labels" "app.kubernetes.io/component" "" $map) "member" }}{{ $_ := set $found $used ($map.data | default dict) }}{{ end -}}
{{- end -}}
{{- end }}{{ end }}{{ end -}}
{{- toYaml $found -}}
{{- end }}

{{/* `true` if a member is down, and a ready pod would stop without waiting for the quorum, as it does with rollout.waitSeconds=0. */}}
{{- define "metastore.quorumIsExposed" -}}
{{- $ready := 0 }}{{ $isExposed := false -}}
{{- range $pod := include "metastore.installedPods" . | fromJsonArray }}{{ range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) -}}
{{- $ready = add1 $ready -}}
{{- if not (regexMatch `"prestop","[0-9]+","[0-9]+"` (toJson $pod.spec)) }}{{ $isExposed = true }}{{ end -}}
{{- end -}}
{{- end }}{{ end -}}
{{- if and $isExposed (lt $ready (include "metastore.installed" . | fromJson | dig "spec" "replicas" 0 | int)) }}true{{ end -}}
{{- end }}
