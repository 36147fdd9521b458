{{/* Checks that sizes, counts, rates and durations mean what was typed, and that the programs accept them. */}}

{{/* Takes (list schema value), for a value that matches its pattern: prints what to write instead, or nothing. The schema's `amount` has

  unit: one of metastore.number, `millionths` for a sampling rate, or `quantity` for bytes as Kubernetes reads them.
  least, most: the range, written like the value.
  zero: whether 0 is allowed in addition.
  decimal: whether a number with a leading zero is decimal. Otherwise its reader takes it for octal. */}}
{{- define "metastore.checkAmount" -}}
{{- $schema := index . 0 }}{{ $value := index . 1 }}{{ $amount := $schema.amount -}}
{{- $text := include "metastore.text" $value | trim -}}
{{- $digits := replace "_" "" $text | trimPrefix "-" -}}
{{- if not $text -}}
{{- else if eq $amount.unit "quantity" -}}
{{- $bytes := include "metastore.bytes" $text | int64 -}}
{{- if lt $bytes (int64 $amount.least) }}more than 0, such as 8Gi
{{- else if and (hasSuffix "m" $text) (gt $bytes 0) (lt $bytes 1048576) -}}
{{ trimSuffix "m" $text }}M or {{ trimSuffix "m" $text }}Mi, because m means thousandths of a byte to Kubernetes
{{- end -}}
{{- else if and (not $amount.decimal) (regexMatch "^0+([89]|[1-9][0-9]+)$" $digits) -}}
the number without a leading zero, which would make it octal
{{- else if and (eq $amount.unit "millionths") (kindIs "float64" $value) (eq $text "1") -}}
100% for all calls or 0.0001% for one in a million, because YAML does not distinguish 1.0 from 1
{{- else if and (eq $amount.unit "millionths") (not (include "metastore.count" $text)) -}}
{{- if gt (trimSuffix "%" $text | trim | float64) (ternary 100.0 1.0 (hasSuffix "%" $text)) -}}
a percentage up to 100%, a fraction up to 1.0, or a whole number in digits
{{- end -}}
{{- else -}}
{{- with include "metastore.number" (list $text $amount.unit) -}}
{{/* Padded texts compare exactly, and floats of this size do not. */}}
{{- $number := printf "%0400s" . -}}
{{- $least := include "metastore.number" (list $amount.least $amount.unit) | printf "%0400s" -}}
{{- $most := include "metastore.number" (list $amount.most $amount.unit) | printf "%0400s" -}}
{{- if gt $number $most }}at most {{ $amount.most }}
{{- else if and (lt $number $least) (not (and $amount.zero (eq . "0"))) -}}
{{ if eq $amount.unit "bytes" }}{{ $schema.title }}; the smallest size is{{ else }}at least{{ end }} {{ $amount.least }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Takes (list root value path): checks every map within a value, also those that the schema does not describe. */}}
{{- define "metastore.checkBraces" -}}
{{- $root := index . 0 }}{{ $value := index . 1 }}{{ $path := index . 2 -}}
{{- $isMap := kindIs "map" $value -}}
{{- if and (or $isMap (kindIs "slice" $value)) (not (contains (toJson $path) (toJson $root.Values.parentChartKeys))) -}}
{{- if $isMap }}{{ include "metastore.checkStrayFields" (list $root $value (print $path ".")) }}{{ end -}}
{{- range $key, $item := $value -}}
{{- if or (kindIs "map" $item) (kindIs "slice" $item) -}}
{{- include "metastore.checkBraces" (list $root $item (printf (ternary "%s.%v" "%s[%v]" $isMap) $path $key)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Takes (list root map prefix). Within braces, YAML reads `keys: 200,000` as `keys: 200` and a null field `0`, and `keys:200` as a null
field of that name. Other null fields are allowed, because they remove a default. */}}
{{- define "metastore.checkStrayFields" -}}
{{- $root := index . 0 }}{{ $map := index . 1 }}{{ $prefix := index . 2 -}}
{{- $isCut := false -}}
{{- range $key, $value := $map -}}
{{- if not (kindIs "invalid" $value) -}}
{{- else if regexMatch "^[0-9]" $key }}{{ $isCut = true -}}
{{- else if regexMatch `^\w+ *[:= ] *[-+.]?[0-9]` $key -}}
{{- $name := regexFind `^\w+` $key -}}
{{- include "metastore.note" (list $root "reasons" (printf "%s%s has no value: write a colon and a space after its name" $prefix $name)) -}}
{{- end -}}
{{- end -}}
{{- if $isCut -}}
{{/* A map has no order, so any number that is not a default may have preceded the comma. */}}
{{- $defaults := $root.Files.Get "files/defaults.yaml" | fromYaml -}}
{{- $group := get $defaults (trimSuffix "." $prefix) -}}
{{- if kindIs "map" $group }}{{ range $key, $value := $group }}{{ $_ := set $defaults (print $prefix $key) $value }}{{ end }}{{ end -}}
{{- $numbers := list }}{{ $changed := list -}}
{{- range $key, $value := $map -}}
{{- if kindIs "float64" $value -}}
{{- $path := print $prefix $key -}}
{{- $numbers = append $numbers $path -}}
{{- if ne (toJson $value) (toJson (get $defaults $path)) }}{{ $changed = append $changed $path }}{{ end -}}
{{- end -}}
{{- end -}}
{{- with $changed | default $numbers -}}
{{- include "metastore.note" (list $root "reasons" (printf "%s contains a comma, at which YAML ends the number: write it without commas, as in 200000 or 1.5Gi" (join " or " .))) -}}
{{- end -}}
{{- end -}}
{{- end }}
