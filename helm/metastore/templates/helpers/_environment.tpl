{{/* The METASTORE_ variables, from files/environment.yaml and the values that it names. */}}

{{- define "metastore.variables" -}}
{{ .Files.Get "files/environment.yaml" }}
{{- end }}

{{/* Takes (list root path): the text of the value at a path. The items of a list are separated by commas. */}}
{{- define "metastore.value" -}}
{{- $value := (index . 0).Values -}}
{{- range splitList "." (index . 1) }}{{ $value = index $value . }}{{ end -}}
{{- if kindIs "slice" $value -}}
{{- $items := list -}}
{{- range $value -}}
{{- if kindIs "map" . }}{{ $items = append $items (include (ternary "metastore.quota" "metastore.limit" (hasKey . "prefix")) .) }}
{{- else }}{{ $items = append $items . }}{{ end -}}
{{- end -}}
{{- join "," $items -}}
{{- else -}}
{{- include "metastore.text" $value -}}
{{- end -}}
{{- end }}

{{/* A limit of rateLimits as the programs take it: client:read=64MiB/128MiB. */}}
{{- define "metastore.limit" -}}
{{- $form := ternary "metastore.size" "metastore.count" (empty .qps) -}}
{{- if .perClient }}client:{{ end }}{{ .method | default .class }}={{ include $form (.qps | default .bytesPerSecond) }}
{{- with .burst }}/{{ include $form . }}{{ end -}}
{{- end }}

{{/* A quota of prefixQuotas as the programs take it: /jobs/=64MiB/1000keys. They accept separators and quotes only as escapes. */}}
{{- define "metastore.quota" -}}
{{- $limits := list -}}
{{- with include "metastore.size" .bytes }}{{ $limits = append $limits . }}{{ end -}}
{{- with include "metastore.count" .keys }}{{ $limits = append $limits (print . "keys") }}{{ end -}}
{{- $prefix := .prefix -}}
{{- range list "," " " "=" `"` "'" }}{{ $prefix = replace . (printf `\x%x` .) $prefix }}{{ end -}}
{{- $prefix }}={{ join "/" $limits -}}
{{- end }}

{{/* A size within a limit or a quota. It ends with B, because there the programs refuse 1G, which might be a count. */}}
{{- define "metastore.size" -}}
{{- $text := include "metastore.text" . | trim -}}
{{- with include "metastore.count" $text }}{{ . }}B
{{- else }}{{ $text }}{{ if regexMatch "[^bB]$" $text }}B{{ end }}
{{- end -}}
{{- end }}

{{/* A count within a limit or a quota. There the programs accept only decimal digits. */}}
{{- define "metastore.count" -}}
{{- include "metastore.number" (list . "count") -}}
{{- end }}

{{/* Takes (list root into): a map from name to text of the variables that go there and are set. */}}
{{- define "metastore.set" -}}
{{- $root := index . 0 -}}
{{- $into := index . 1 -}}
{{- $set := dict -}}
{{- range $name, $row := (include "metastore.variables" $root | fromYaml).variables -}}
{{- if eq (default "" $row.into) $into -}}
{{- with include "metastore.value" (list $root $row.value) }}{{ $_ := set $set $name . }}{{ end -}}
{{- end -}}
{{- end -}}
{{- toYaml $set -}}
{{- end }}

{{/* The variables with which both containers start. A change restarts the pods. */}}
{{- define "metastore.start" -}}
{{- $chart := dict
  "METASTORE_DATA_DIR" (printf "%s/data" (trimSuffix "/" .Values.persistence.mountPath))
  "METASTORE_LISTEN_CLIENT_URLS" (include "metastore.listenUrls" (list . "client"))
  "METASTORE_LISTEN_PEER_URLS" (include "metastore.listenUrls" (list . "peer"))
  "METASTORE_LEAVE_TIMEOUT" (printf "%ss" (include "metastore.leaveSeconds" .))
  "METASTORE_SIDECAR_LISTEN" (printf "[::]:%s" (include "metastore.text" .Values.containerPorts.sidecar)) -}}
{{/* Without a volume, the data is on a disk of the node, which other programs use, too. */}}
{{- if or .Values.persistence.sharedFilesystem (not .Values.persistence.enabled) -}}
{{- $_ := set $chart "METASTORE_DISK_CAPACITY_BYTES" (include "metastore.bytes" .Values.persistence.size) -}}
{{- end -}}
{{- toYaml (merge $chart (include "metastore.authVariables" . | fromYaml) (include "metastore.followAccess" . | fromYaml).variables (include "metastore.set" (list . "start") | fromYaml)) -}}
{{- end }}

{{/* The name of a ConfigMap with those variables, or empty if they are in the pod template itself. extraEnvVarsCM and extraEnvVarsSecret
override them, and nothing in `envFrom` can override `env`. The name depends on the content, so a pod never sees a later revision's. */}}
{{- define "metastore.startConfigMap" -}}
{{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret -}}
{{ include "metastore.fullname" . }}-{{ include "metastore.start" . | sha256sum | trunc 10 }}
{{- end -}}
{{- end }}

{{/* The file that the sidecar reads again by itself. */}}
{{- define "metastore.run" -}}
# The sidecar reads this file again when it has changed, and gives core its part.
{{- range $name, $text := include "metastore.set" (list . "run") | fromYaml }}
{{ $name }}={{ include "metastore.word" $text }}
{{- end }}
{{- end }}

{{/* A text as a value of that file: in quotes if a `#`, a `$` or another character would have a meaning there. */}}
{{- define "metastore.word" -}}
{{- $text := trim . -}}
{{- if regexMatch `^([-\w.,:/%+\[\]][-\w.,:=/%+\[\]]*)?$` $text }}{{ $text }}
{{- else if not (contains "'" $text) }}'{{ $text }}'
{{- else }}"{{ regexReplaceAll "[\\\\\"$`]" $text `\$0` }}"
{{- end -}}
{{- end }}

{{/* Takes (list root container): the container's variables. `env` overrides `envFrom`. */}}
{{- define "metastore.env" -}}
{{- $root := index . 0 -}}
{{- $container := index . 1 -}}
{{- $extra := include "metastore.extraVariables" (list $root.Values.extraEnvVars (get $root.Values $container).extraEnvVars) | fromYamlArray -}}
{{- $access := include "metastore.storeAccess" (list $root $container) | fromYaml -}}
{{- $extra = include "metastore.extraVariables" (list $extra $access.env) | fromYamlArray -}}
{{- $configMap := include "metastore.startConfigMap" $root -}}
env:
  - name: METASTORE_NAME
    valueFrom:
      fieldRef:
        apiVersion: v1
        fieldPath: metadata.name
  - name: METASTORE_STATEFUL_SET
    value: {{ include "metastore.fullname" $root | quote }}
  - name: METASTORE_REPLICAS
    valueFrom:
      configMapKeyRef:
        name: {{ include "metastore.fullname" $root }}-run
        key: replicas
  - name: METASTORE_MANAGE_MEMBERS
    value: {{ $root.Values.rbac.create | quote }}
  - name: METASTORE_INITIAL_ADVERTISE_PEER_URLS
    value: {{ include "metastore.peerUrl" $root }}
{{- if eq $container "core" }}
  - name: METASTORE_ADVERTISE_CLIENT_URLS
    value: {{ $root.Values.core.advertiseClientUrls | default (include "metastore.clientUrls" $root) | quote }}
{{- else }}
  - name: METASTORE_ENV_FILE
    value: /etc/metastore/run.env
{{- /* Without volumes, a store that has backups begins empty by design. */}}
{{- if not $root.Values.persistence.enabled }}
  - name: METASTORE_FRESH_START
    value: always
{{- end }}
{{- with include "metastore.clusterConfigMap" $root }}
  - name: METASTORE_CLUSTER_CONFIG_MAP
    value: {{ quote . }}
{{- end }}
{{- if include "metastore.waitSeconds" $root }}
{{- /* It replaces a variable of the user that has this name. */}}
{{- range $extra }}{{ if eq .name "POD_REVISION" }}{{ $extra = without $extra . }}{{ end }}{{ end }}
  - name: POD_REVISION
    valueFrom:
      fieldRef:
        apiVersion: v1
        fieldPath: metadata.labels['controller-revision-hash']
{{- end }}
{{- /* Many releases define this variable themselves, and Helm 4 refuses a name twice. */}}
{{- $names := list }}
{{- range $extra }}{{ $names = append $names .name }}{{ end }}
{{- if not (has "POD_IP" $names) }}
  - name: POD_IP
    valueFrom:
      fieldRef:
        apiVersion: v1
        fieldPath: status.podIP
{{- end }}
{{- with $root.Values.sidecar.logLevel }}
  - name: METASTORE_LOG_LEVEL
    value: {{ . | quote }}
{{- end }}
{{- end }}
{{- if not $configMap }}
{{- $start := include "metastore.start" $root | fromYaml }}
{{- range $extra }}{{ $_ := unset $start .name }}{{ end }}
{{- range $name, $text := $start }}
  - name: {{ $name }}
    {{- /* In `env`, Kubernetes expands $(NAME) and reads $$ as $. */}}
    value: {{ replace "$" "$$" $text | quote }}
{{- end }}
{{- end }}
{{- with $extra }}
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- if or $configMap $access.envFrom }}
envFrom:
{{- end }}
{{- if $configMap }}
  - configMapRef:
      name: {{ $configMap | quote }}
{{- with $root.Values.extraEnvVarsCM }}
  - configMapRef:
      name: {{ . | quote }}
{{- end }}
{{- with $root.Values.extraEnvVarsSecret }}
  - secretRef:
      name: {{ . | quote }}
{{- end }}
{{- end }}
{{- with $access.envFrom }}
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "metastore.peerUrl" -}}
{{ include "metastore.scheme" (list . "peer") }}://{{ include "metastore.podHost" . }}:{{ .Values.containerPorts.peer }}
{{- end }}

{{/* The pod and the client Service. */}}
{{- define "metastore.clientUrls" -}}
{{ include "metastore.scheme" (list . "client") }}://{{ include "metastore.podHost" . }}:{{ .Values.containerPorts.client }},{{ include "metastore.serviceUrl" . }}
{{- end }}

{{- define "metastore.serviceUrl" -}}
{{ include "metastore.scheme" (list . "client") }}://{{ include "metastore.serviceHost" . }}:{{ .Values.service.ports.client }}
{{- end }}

{{/* Takes (list common own): both lists, without the common variables that the container has itself. Helm 4 refuses a name twice. */}}
{{- define "metastore.extraVariables" -}}
{{- $variables := list -}}
{{- $own := list -}}
{{- range index . 1 }}{{ $own = append $own .name }}{{ end -}}
{{- range index . 0 -}}
{{- if not (has .name $own) }}{{ $variables = append $variables . }}{{ end -}}
{{- end -}}
{{- concat $variables (index . 1) | toYaml -}}
{{- end }}
