{{/* Sets keys that were left empty to their defaults (files/defaults.yaml). Helm does not: `networkPolicy:` would mean no policy. Every
template begins with this. */}}
{{- define "metastore.defaults" -}}
{{- range $path, $default := .Files.Get "files/defaults.yaml" | fromYaml -}}
{{- $keys := splitList "." $path -}}
{{- $group := $.Values -}}
{{- range initial $keys -}}
{{- if kindIs "invalid" (index $group .) }}{{ $_ := set $group . dict }}{{ end -}}
{{- $group = index $group . -}}
{{- end -}}
{{- if kindIs "invalid" (index $group (last $keys)) }}{{ $_ := set $group (last $keys) $default }}{{ end -}}
{{- end -}}
{{- end }}
