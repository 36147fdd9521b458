{{/* What a container needs to use the object store. */}}

{{/* Takes (list root container), which is `sidecar`, `core` or `verify`: the lists `env`, `envFrom`, `mounts` and `volumes`. The sidecar writes
backups, and never has the private key. Core has none of this unless it may have to restore, or backup.allowUndo is set. */}}
{{- define "metastore.storeAccess" -}}
{{- $root := index . 0 }}{{ $container := index . 1 -}}
{{- $backup := $root.Values.backup -}}
{{- $variables := dict }}{{ $sources := dict }}{{ $claims := dict -}}
{{- $env := list }}{{ $envFrom := list }}{{ $mounts := list }}{{ $volumes := list -}}
{{- $restores := and (eq $container "core") (not (empty $root.Values.restore.from)) -}}
{{- $undoes := and (eq $container "core") $backup.allowUndo $backup.url -}}
{{- if ternary (or $restores $undoes) $backup.url (eq $container "core") -}}

{{- with $backup.existingSecret }}{{ $envFrom = list (dict "secretRef" (dict "name" .)) }}{{ end -}}
{{- $variables = dict "AWS_ENDPOINT" $backup.s3.endpoint "AWS_REGION" $backup.s3.region "AZURE_STORAGE_ACCOUNT_NAME" $backup.azure.account
  "AWS_ALLOW_HTTP" (ternary "true" "" (hasPrefix "http://" $backup.s3.endpoint)) -}}

{{- with $backup.workloadIdentity }}{{ if and .provider .audience -}}
{{- $token := dict "path" "token" "audience" .audience "expirationSeconds" 3600 -}}
{{- $_ := set $sources "backup-token" (dict "projected" (dict "sources" (list (dict "serviceAccountToken" $token)))) -}}
{{- $_ := set $variables (ternary "AWS_WEB_IDENTITY_TOKEN_FILE" "AZURE_FEDERATED_TOKEN_FILE" (eq .provider "aws")) "/etc/metastore-backup-token/token" -}}
{{- end }}{{ end -}}

{{- with $backup.ca }}{{ if or .existingSecret .existingConfigMap -}}
{{- $items := list (dict "key" .filename "path" "ca.crt") -}}
{{- $ofSecret := dict "secret" (dict "secretName" .existingSecret "items" $items) -}}
{{- $_ := set $sources "backup-ca" (ternary (dict "configMap" (dict "name" .existingConfigMap "items" $items)) $ofSecret (empty .existingSecret)) -}}
{{/* The file alone would replace the public CAs. */}}
{{- $_ := set (set $variables "SSL_CERT_FILE" "/etc/metastore-backup-ca/ca.crt") "SSL_CERT_DIR" "/etc/ssl/certs" -}}
{{- end }}{{ end -}}

{{- with $backup.decryption }}{{ if and .existingSecret (ne $container "sidecar") -}}
{{- $files := include "metastore.secretFiles" (list .existingSecret "identity" .filename) | fromYaml -}}
{{- $volume := include "metastore.secretVolumes" (list $root (dict "backup-key" $files)) | fromYamlArray | first -}}
{{- $_ := set $sources "backup-key" (omit $volume "name") -}}
{{- $_ := set $variables "METASTORE_BACKUP_IDENTITY_FILE" "/etc/metastore-backup-key/identity" -}}
{{- end }}{{ end -}}

{{/* Not below /etc/metastore: in the sidecar that is a read-only volume. */}}
{{- range $name, $source := $sources -}}
{{- $volumes = append $volumes (set $source "name" $name) -}}
{{- $mounts = append $mounts (dict "name" $name "mountPath" (print "/etc/metastore-" $name) "readOnly" true) -}}
{{- end -}}
{{/* Core writes the used token to one of them. */}}
{{- range $name, $claim := dict "backup" $backup.existingClaim "restore" (ternary $root.Values.restore.existingClaim "" $restores) -}}
{{- if $claim -}}
{{- $volumes = append $volumes (dict "name" (print $name "-files") "persistentVolumeClaim" (dict "claimName" $claim)) -}}
{{- $mounts = append $mounts (dict "name" (print $name "-files") "mountPath" (print "/" $name)) -}}
{{- end -}}
{{- end -}}
{{/* On the data volume, a copy of the store could raise NOSPACE. */}}
{{- if $undoes -}}
{{- $volumes = append $volumes (set (include "metastore.scratchVolume" $root | fromYaml) "name" "undo-scratch") -}}
{{- $mounts = append $mounts (dict "name" "undo-scratch" "mountPath" "/scratch") -}}
{{- end -}}
{{- range $name, $text := $variables }}{{ if $text }}{{ $env = append $env (dict "name" $name "value" $text) }}{{ end }}{{ end -}}
{{- $env = include "metastore.extraVariables" (list $env $backup.extraEnvVars) | fromYamlArray -}}

{{- end -}}
{{- toYaml (dict "env" $env "envFrom" $envFrom "mounts" $mounts "volumes" $volumes) -}}
{{- end }}

{{/* The source of a volume with space for a copy of the store. */}}
{{- define "metastore.scratchVolume" -}}
{{- $size := .Values.backup.verify.scratch.size | default .Values.persistence.size | include "metastore.text" -}}
{{- with .Values.backup.verify.scratch.storageClass -}}
ephemeral:
  volumeClaimTemplate:
    spec:
      volumeMode: Filesystem
      accessModes: [ReadWriteOnce]
      storageClassName: {{ . | quote }}
      resources:
        requests:
          storage: {{ $size | quote }}
{{- else -}}
emptyDir:
  sizeLimit: {{ $size | quote }}
{{- end -}}
{{- end }}

{{/* Azure's webhook changes only pods with this label. With an audience there is no webhook. */}}
{{- define "metastore.identityLabels" -}}
{{- with .Values.backup.workloadIdentity -}}
{{- if and (eq .provider "azure") (not .audience) }}azure.workload.identity/use: "true"{{ end -}}
{{- end -}}
{{- end }}

{{/* Changes with the restore that the values ask for. Empty: none. */}}
{{- define "metastore.restoreDigest" -}}
{{- if .Values.restore.from -}}
{{- $texts := list -}}
{{- range list "from" "to" "token" "bumpRevision" }}{{ $texts = append $texts (include "metastore.text" (get $.Values.restore .)) }}{{ end -}}
{{- toJson $texts | sha256sum | trunc 16 -}}
{{- end -}}
{{- end }}

{{/* The name of a CronJob has at most 52 characters. */}}
{{- define "metastore.verifyName" -}}
{{ include "metastore.fullname" . | trunc 45 | trimSuffix "-" }}-verify
{{- end }}
