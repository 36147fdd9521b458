{{/* Values and variables that were written for Bitnami's chart for etcd. */}}

{{/* Applies files/bitnami.yaml. */}}
{{- define "metastore.translateBitnami" -}}
{{- $table := .Files.Get "files/bitnami.yaml" | fromYaml -}}
{{- $defaults := .Files.Get "files/defaults.yaml" | fromYaml -}}
{{- $old := dict }}{{ $new := dict -}}

{{- range $from, $to := $table.moved -}}
{{- include "metastore.find" (list $ $from $old) -}}
{{- include "metastore.find" (list $ $to $new) -}}
{{- $value := $old.value -}}
{{/* Empty: "", [], {} and {"limits": {}}, but not 0 and false. */}}
{{- if not (regexMatch `^(null|""|\[\]|\{("\w+":\{\},?)*\})$` (toJson $value)) -}}
{{- if and (kindIs "slice" $new.value) (kindIs "string" $value) }}{{ $value = list $value }}{{ end -}}
{{- if and (hasKey $defaults $to) (not (has (toJson $new.value) (list (toJson $value) (toJson (get $defaults $to))))) -}}
{{- include "metastore.note" (list $ "reasons" (printf "%s and %s differ, but mean the same: remove %s" $from $to $from)) -}}
{{- end -}}
{{- $_ := set $new.group $new.key $value -}}
{{- end -}}
{{- end -}}

{{- range $path, $advice := $table.refused -}}
{{- include "metastore.find" (list $ $path $old) -}}
{{- if and $old.value (not (has (toString $old.value) (list "false" (toString (get $table.harmless $path))))) -}}
{{- include "metastore.note" (list $ "reasons" (printf "%s: %s" $path $advice)) -}}
{{- end -}}
{{- end -}}
{{- range $path, $advice := $table.refusedIfFalse -}}
{{- include "metastore.find" (list $ $path $old) -}}
{{- if has (toString $old.value) (list "false" "no") }}{{ include "metastore.note" (list $ "reasons" (printf "%s is false: %s" $path $advice)) }}{{ end -}}
{{- end -}}
{{- range $table.ignored -}}
{{- include "metastore.find" (list $ . $old) -}}
{{- if $old.value }}{{ include "metastore.note" (list $ "ignored" .) }}{{ end -}}
{{- end -}}

{{- with .Values -}}
{{- if eq (toString (.livenessProbe | default dict).enabled) "false" }}{{ $_ := set .core "liveness" "disabled" }}{{ end -}}
{{- if eq (toString .persistentVolumeClaimRetentionPolicy.enabled) "false" -}}
{{- $_ := set (set .persistentVolumeClaimRetentionPolicy "whenDeleted" "Retain") "whenScaled" "Retain" -}}
{{- end -}}
{{- if and (eq (toString .networkPolicy.allowExternal) "false") .networkPolicy.enabled (deepEqual .networkPolicy.clients (get $defaults "networkPolicy.clients")) -}}
{{- include "metastore.note" (list $ "reasons" "networkPolicy.allowExternal is false, but every pod of the namespace could connect: select your clients in networkPolicy.clients") -}}
{{- end -}}
{{/* Beside a repository, the tag and the registry belong to etcd's image. */}}
{{- if or (regexMatch `^v?3\.[0-9]+\.[0-9]+|-debian-[0-9]+` .image.tag) (and .image.repository .image.tag) -}}
{{- include "metastore.note" (list $ "reasons" (printf "image.tag is %s, a tag of etcd: set it to \"\" for this chart's version, or set core.image.tag and sidecar.image.tag" .image.tag)) -}}
{{- end -}}
{{- if and .image.repository (eq .image.registry "docker.io") -}}
{{- include "metastore.note" (list $ "reasons" "image.registry is docker.io, the registry of etcd's image: set it to one that has metastore's images (docs/deploy/install.md#build-the-images)") -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Takes (list root schema): moves an ETCD_ variable of extraEnvVars to the chart's value for it, unless that is set, and refuses
variables for which the chart must mount files. Other ETCD_ variables stay, and NOTES.txt warns about them. */}}
{{- define "metastore.translateVariables" -}}
{{- $root := index . 0 }}{{ $schema := index . 1 -}}
{{- $rows := (include "metastore.variables" $root | fromYaml).variables -}}
{{- $unsafe := ($root.Files.Get "files/bitnami.yaml" | fromYaml).refusedVariables -}}
{{- range $where, $group := dict "extraEnvVars" $root.Values "core.extraEnvVars" $root.Values.core "sidecar.extraEnvVars" $root.Values.sidecar -}}
{{- $kept := list -}}
{{- range $variable := $group.extraEnvVars -}}
{{- $name := regexReplaceAll "^(ETCD|METASTORE)_" .name "" -}}
{{- $text := .value | default "" -}}
{{- $isOff := has (lower $text) (list "false" "no" "off" "0") -}}
{{- range $pattern, $advice := $unsafe -}}
{{- if and (ne $name $variable.name) (regexMatch $pattern $name) (or $variable.valueFrom (and $text (not $isOff))) -}}
{{- include "metastore.note" (list $root "reasons" (printf "%s: %s: %s" $where $variable.name $advice)) -}}
{{- end -}}
{{- end -}}
{{- if and (eq $name "ALLOW_NONE_AUTHENTICATION") $isOff }}{{ $_ := set $root.Values.auth.rbac "allowNoneAuthentication" false }}{{ end -}}
{{- $path := ternary (dig (print "METASTORE_" $name) "value" "" $rows) "" (hasPrefix "ETCD_" .name) -}}
{{- $new := dict -}}
{{- include "metastore.find" (list $root $path $new) -}}
{{- if or (not $path) (ne (toString $new.value) "") -}}
{{- $kept = append $kept . -}}
{{- else if .valueFrom -}}
{{- include "metastore.note" (list $root "reasons" (printf "%s: %s is a variable of etcd: set %s instead" $where .name $path)) -}}
{{- else -}}
{{- $field := $schema -}}
{{- range splitList "." $path }}{{ $field = get $field.properties . }}{{ end -}}
{{- if not (include "metastore.checkValue" (list $root $field $text (printf "%s: %s" $where .name))) }}{{ $_ := set $new.group $new.key $text }}{{ end -}}
{{- include "metastore.note" (list $root "translated" (printf "%s as %s" .name $path)) -}}
{{- end -}}
{{- end -}}
{{- $_ := set $group "extraEnvVars" $kept -}}
{{- end -}}
{{- end }}
