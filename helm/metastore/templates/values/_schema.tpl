{{/* Checks values against files/schema.json. Helm would check a values.schema.json by itself, but would stop before the chart's other
reasons and advice. These templates know the keywords that helm/tools/values_yaml.py writes. */}}

{{/* Takes (list root schema map prefix): checks each field, and removes those that are wrong or empty. */}}
{{- define "metastore.checkFields" -}}
{{- $root := index . 0 }}{{ $schema := index . 1 }}{{ $map := index . 2 }}{{ $prefix := index . 3 -}}
{{- $known := $schema.properties | default dict -}}
{{- range $key, $value := $map -}}
{{- $path := print $prefix $key -}}
{{- $field := ternary (get $known $key) $schema.additionalProperties (hasKey $known $key) -}}
{{- if kindIs "invalid" $value -}}
{{- if kindIs "map" $field }}{{ $_ := unset $map $key }}{{ end -}}
{{- else if kindIs "map" $field -}}
{{- if include "metastore.checkValue" (list $root $field $value $path) }}{{ $_ := unset $map $key }}{{ end -}}
{{- else if and (eq (toString $field) "false") (not (contains (toJson $path) (toJson $root.Values.parentChartKeys))) -}}
{{- $advice := "remove it, or list it in parentChartKeys if a parent chart reads it" -}}
{{- range $name, $sibling := $known -}}
{{- $isNear := or (eq (lower $name) (lower $key)) (eq (lower $name | splitList "" | uniq | sortAlpha | join "" | replace "s" "") (lower $key | splitList "" | uniq | sortAlpha | join "" | replace "s" "")) -}}
{{- if $isNear }}{{ $advice = printf "did you mean %s%s?" $prefix $name }}{{ end -}}
{{- end -}}
{{- include "metastore.note" (list $root "reasons" (printf "%s: this chart has no such value; %s" $path $advice)) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Takes (list root schema value path): notes what is wrong, and prints something if the value is to be removed. */}}
{{- define "metastore.checkValue" -}}
{{- $root := index . 0 }}{{ $schema := index . 1 }}{{ $value := index . 2 }}{{ $path := index . 3 -}}
{{- $type := get (dict "map" "object" "slice" "array" "string" "string" "bool" "boolean" "invalid" "null") (kindOf $value) | default "number" -}}
{{- $text := ternary "" (include "metastore.text" $value) (has $type (list "object" "array")) -}}
{{- $types := ternary $schema.type (list $schema.type) (kindIs "slice" $schema.type) -}}
{{- $fits := or (not $schema.type) (has $type $types) (and (eq $type "number") (has "integer" $types) (not (contains "." $text))) -}}
{{- if $schema.enum }}{{ $fits = has $value $schema.enum }}{{ end -}}
{{- if and $fits $schema.pattern }}{{ $fits = regexMatch $schema.pattern $text }}{{ end -}}
{{- if and $fits (eq $type "number") -}}
{{- if hasKey $schema "minimum" }}{{ $fits = ge (float64 $value) $schema.minimum }}{{ end -}}
{{- if and $fits (hasKey $schema "maximum") }}{{ $fits = le (float64 $value) $schema.maximum }}{{ end -}}
{{- end -}}
{{- if eq $type "object" }}{{ range $schema.required }}{{ if not (get $value .) }}{{ $fits = false }}{{ end }}{{ end }}{{ end -}}
{{- $remedy := $schema.title -}}
{{- if and $fits $schema.amount -}}
{{- with include "metastore.checkAmount" (list $schema $value) }}{{ $fits = false }}{{ $remedy = . }}{{ end -}}
{{- else if and (eq $type "string") (has "integer" $types) (not (has "string" $types)) -}}
{{- $remedy = print $remedy ", in digits and without quotes" -}}
{{- end -}}
{{- if not $fits -}}
{{/* Other charts write "" for a number or a list that is not set. */}}
{{- if or (ne (toJson $value) `""`) (has "string" $types) (hasSuffix "]" $path) -}}
{{- $shown := get (dict "object" "a map" "array" "a list") $type | default (ternary (toJson $value) $text (has $type (list "string" "null"))) -}}
{{- if $schema.writeOnly }}{{ $shown = ternary "no list" "no text" (has "array" $types) }}{{ end -}}
{{- include "metastore.note" (list $root "reasons" (printf "%s is %s: write %s" $path $shown $remedy)) -}}
{{- end -}}
remove
{{- else if and (eq $type "object") (or $schema.properties $schema.additionalProperties) -}}
{{- include "metastore.checkFields" (list $root $schema $value (print $path ".")) -}}
{{- else if and (eq $type "array") $schema.items -}}
{{- $before := len $root.notes.reasons -}}
{{- range $at, $item := $value }}{{ $_ := include "metastore.checkValue" (list $root $schema.items $item (printf "%s[%d]" $path $at)) }}{{ end -}}
{{- if gt (len $root.notes.reasons) $before }}remove{{ end -}}
{{- end -}}
{{- end }}
