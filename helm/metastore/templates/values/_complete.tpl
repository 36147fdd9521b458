{{/* Changes to the values that depend on the platform or on other values. */}}

{{/* OpenShift assigns the user and the groups, and rejects a pod that names others. `true` if the chart leaves them out. */}}
{{- define "metastore.assignsIds" -}}
{{- $asked := .Values.global.compatibility.openshift.adaptSecurityContext -}}
{{- if or (eq $asked "force") (and (eq $asked "auto") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}true{{ end -}}
{{- end }}

{{- define "metastore.adaptSecurityContexts" -}}
{{- if include "metastore.assignsIds" . -}}
{{- range list "podSecurityContext" "containerSecurityContext" -}}
{{- $context := omit (get $.Values .) "fsGroup" "runAsUser" "runAsGroup" -}}
{{- if not $context.seLinuxOptions }}{{ $_ := unset $context "seLinuxOptions" }}{{ end -}}
{{- $_ := set $.Values . $context -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Server-side apply treats a policy's rules and a variable's source as single values. If the API server adds a default inside
one, GitOps tools report a difference forever. So the chart adds those defaults to the user's values, as it does to its own. */}}
{{- define "metastore.addServerDefaults" -}}
{{- range concat .Values.networkPolicy.extraIngress .Values.networkPolicy.extraEgress }}{{ range .ports -}}
{{- if kindIs "map" . }}{{ $_ := set . "protocol" (.protocol | default "TCP") }}{{ end -}}
{{- end }}{{ end -}}
{{- range concat .Values.extraEnvVars .Values.core.extraEnvVars .Values.sidecar.extraEnvVars .Values.backup.extraEnvVars -}}
{{- $source := .valueFrom | default dict -}}
{{- if kindIs "map" $source.fieldRef }}{{ $_ := merge $source.fieldRef (dict "apiVersion" "v1") }}{{ end -}}
{{- if kindIs "map" $source.resourceFieldRef }}{{ $_ := merge $source.resourceFieldRef (dict "divisor" "1") }}{{ end -}}
{{- end -}}
{{- end }}

{{/* Unless rollout.resources is empty, gives it defaults of its own, because the sidecar's request could exceed a limit that is set
there. This runs before the check, which removes null: a null must remove its default. */}}
{{- define "metastore.completeRolloutResources" -}}
{{- $found := dict -}}
{{- include "metastore.find" (list . "rollout.resources" $found) -}}
{{- if and $found.value (kindIs "map" $found.value) -}}
{{- range $key, $defaults := dict "requests" (dict "cpu" "10m" "memory" "32Mi") "limits" (dict "memory" "64Mi") -}}
{{- $own := ternary (get $found.value $key) dict (hasKey $found.value $key) -}}
{{- if kindIs "map" $own -}}
{{- range $name, $amount := $defaults }}{{ if not (hasKey $own $name) }}{{ $_ := set $own $name $amount }}{{ end }}{{ end -}}
{{- $_ := set $found.value $key $own -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}
