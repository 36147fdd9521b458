{{/* Completes, translates and checks the values in place, and fails with every reason at once. Every template begins with this. Helm gives
all templates of a chart the same root, so only the first does the work, and `.notes` has what NOTES.txt says about it. */}}
{{- define "metastore.prepare" -}}
{{- if not (hasKey . "notes") -}}
{{- $_ := set . "notes" (dict "reasons" list "ignored" list "translated" list) -}}
{{- $schema := .Files.Get "files/schema.json" | fromJson -}}
{{- include "metastore.defaults" . -}}
{{- include "metastore.renderValues" . -}}
{{- range $key, $value := omit .Values "global" -}}
{{- if hasKey $schema.properties $key }}{{ include "metastore.checkBraces" (list $ $value $key) }}{{ end -}}
{{- end -}}
{{- include "metastore.checkStrayFields" (list . .Values "") -}}
{{- include "metastore.completeRolloutResources" . -}}
{{- include "metastore.checkFields" (list . $schema .Values "") -}}
{{/* The check removes wrong values, so that the later steps can go on with defaults. */}}
{{- include "metastore.defaults" . -}}
{{- include "metastore.translateBitnami" . -}}
{{- include "metastore.translateVariables" (list . $schema) -}}
{{- include "metastore.adaptSecurityContexts" . -}}
{{- include "metastore.addServerDefaults" . -}}
{{- include "metastore.planAuth" . -}}
{{- include "metastore.refuse" . -}}
{{- with concat .notes.reasons .notes.choices -}}
{{- fail (printf "\n\n- %s\n" (join "\n- " .)) -}}
{{- end -}}
{{/* `helm lint` only logs `fail`, and would pass. It may pass without the choices, because it never has a cluster. */}}
{{- if .notes.reasons -}}
{{- include "(the values are refused: `helm template` prints the reasons)" . -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Takes (list root list text): appends to a list of `.notes`. */}}
{{- define "metastore.note" -}}
{{- $notes := (index . 0).notes -}}
{{- $_ := set $notes (index . 1) (append (get $notes (index . 1)) (index . 2)) -}}
{{- end }}

{{/* Sets keys that were left empty to their defaults (files/defaults.yaml). Helm does not: `networkPolicy:` would mean no policy. Nor does
`--reuse-values` have the defaults of values that are newer than the release. */}}
{{- define "metastore.defaults" -}}
{{- range $path, $default := .Files.Get "files/defaults.yaml" | fromYaml -}}
{{- $keys := splitList "." $path -}}
{{- $group := $.Values -}}
{{- range initial $keys -}}
{{- if kindIs "invalid" (index $group .) }}{{ $_ := set $group . dict }}{{ end -}}
{{- $group = ternary (index $group .) dict (kindIs "map" (index $group .)) -}}
{{- end -}}
{{- if kindIs "invalid" (index $group (last $keys)) }}{{ $_ := set $group (last $keys) $default }}{{ end -}}
{{- end -}}
{{- end }}

{{/* Takes (list root path found): sets `group`, `key` and `value` in the map `found`, so that the caller can read or replace the value. */}}
{{- define "metastore.find" -}}
{{- $keys := splitList "." (index . 1) -}}
{{- $group := (index . 0).Values -}}
{{- range initial $keys }}{{ $group = ternary (index $group .) dict (kindIs "map" (index $group .)) }}{{ end -}}
{{- $_ := set (set (set (index . 2) "group" $group) "key" (last $keys)) "value" (index $group (last $keys)) -}}
{{- end }}

{{/* Renders templates in the values in which Bitnami's chart does. A map or a list may also be one text of YAML. */}}
{{- define "metastore.renderValues" -}}
{{- $texts := list "extraEnvVarsCM" "extraEnvVarsSecret" "persistence.existingClaim" "auth.rbac.existingSecret"
  "auth.token.privateKey.existingSecret" "auth.client.existingSecret" "auth.peer.existingSecret" "test.existingSecret"
  "backup.url" "backup.existingSecret" "backup.existingClaim" "backup.decryption.existingSecret"
  "follow.existingSecret" "follow.tls.existingSecret" -}}
{{- range $path := concat $texts (list
  "commonLabels" "commonAnnotations" "podLabels" "podAnnotations" "affinity" "nodeSelector" "tolerations" "topologySpreadConstraints"
  "initContainers" "sidecars" "extraVolumes" "extraVolumeMounts" "core.extraVolumeMounts" "extraEnvVars" "core.extraEnvVars"
  "sidecar.extraEnvVars" "service.annotations" "service.headless.annotations" "serviceAccount.annotations" "persistence.labels"
  "persistence.annotations" "persistence.selector" "networkPolicy.extraIngress" "networkPolicy.extraEgress"
  "metrics.podMonitor.additionalLabels" "metrics.serviceMonitor.additionalLabels" "metrics.prometheusRule.additionalLabels"
  "metrics.prometheusRule.rules" "rollout.podLabels" "rollout.podAnnotations" "dnsConfig") -}}
{{- $found := dict -}}
{{- include "metastore.find" (list $ $path $found) -}}
{{- if $found.value -}}
{{- $value := (include "metastore.rendered" (list $ $found.value $path) | fromJson).value -}}
{{- if and (kindIs "string" $value) (not (has $path $texts)) -}}
{{- $value = (printf "value:%s" (nindent 2 $value) | fromYaml).value | default $value -}}
{{- end -}}
{{- $_ := set $found.group $found.key $value -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Takes (list root value path): {"value": …} with its templates rendered. A text that does not refer to Helm's objects stays as it is,
because annotations and rules may have templates for other programs, such as Vault's agent and Prometheus. */}}
{{- define "metastore.rendered" -}}
{{- $root := index . 0 }}{{ $value := index . 1 }}{{ $path := index . 2 -}}
{{- if kindIs "map" $value -}}
{{- $map := dict -}}
{{- range $key, $item := $value }}{{ $_ := set $map $key (include "metastore.rendered" (list $root $item $path) | fromJson).value }}{{ end -}}
{{- $value = $map -}}
{{- else if kindIs "slice" $value -}}
{{- $list := list -}}
{{- range $value }}{{ $list = append $list (include "metastore.rendered" (list $root . $path) | fromJson).value }}{{ end -}}
{{- $value = $list -}}
{{- else if kindIs "string" $value -}}
{{- if regexMatch `\{\{[^}]*(include|template) +"(common|etcd)\.` $value -}}
{{- include "metastore.note" (list $root "reasons" (printf "%s: uses a helper of Bitnami's chart; use .Release.Name or include \"metastore.fullname\" instead" $path)) -}}
{{- else if regexMatch `\{\{([^}]*[ ($])?(\.(Release|Values|Chart|Capabilities)\b|include +"|template +"metastore\.)` $value -}}
{{- $value = tpl $value $root -}}
{{- end -}}
{{- end -}}
{{- toJson (dict "value" $value) -}}
{{- end }}
