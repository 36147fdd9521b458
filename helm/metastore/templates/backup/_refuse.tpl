{{/* Values of backup and restore that cannot work. No reason repeats a URL or a key: either may be a secret by mistake. */}}

{{- define "metastore.refuseBackup" -}}
{{- $no := list -}}
{{- with .Values.backup -}}
{{- if and .url (not (regexMatch `^((s3|gs|az)://[^/@?\s]+(/[^?\s]*)?|file:///\S*)$` .url)) -}}
{{- $no = append $no "backup.url is no URL of a store: write s3://BUCKET/PREFIX, gs://…, az://… or file:///backup, and put credentials into backup.existingSecret" -}}
{{- else if and (hasPrefix "file:" .url) (not (and .existingClaim (regexMatch "^file:///backup(/|$)" .url))) -}}
{{- $no = append $no "backup.url is a directory that no volume has: set backup.existingClaim, and write file:///backup or a directory below it" -}}
{{- end -}}
{{- if and .existingClaim (eq .existingClaim $.Values.persistence.existingClaim) -}}
{{- $no = append $no "backup.existingClaim is the claim of the data: the backups would be lost with it; name another one" -}}
{{- end -}}
{{- $keys := ternary list .recipients (eq (toJson .recipients) `["none"]`) -}}
{{- range $at, $key := $keys -}}
{{- if not (regexMatch "^age1[0-9a-z]+$" $key) -}}
{{- $no = append $no (printf "backup.recipients[%d] is no public key of age: write one that begins with age1; a private key belongs into backup.decryption.existingSecret" $at) -}}
{{- end -}}
{{- end -}}
{{- if and .url $keys .verify.enabled (not .decryption.existingSecret) -}}
{{- $no = append $no "backup.recipients is set, so the job of backup.verify needs a private key: set backup.decryption.existingSecret, or set backup.verify.enabled to false" -}}
{{- end -}}
{{- if and .ca.existingSecret .ca.existingConfigMap -}}
{{- $no = append $no "backup.ca has existingSecret and existingConfigMap: remove one of them" -}}
{{- end -}}
{{- if and .workloadIdentity.audience (not (has .workloadIdentity.provider (list "aws" "azure"))) -}}
{{- $no = append $no "backup.workloadIdentity.audience is set: set backup.workloadIdentity.provider to aws or azure, or remove it" -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{- define "metastore.refuseRestore" -}}
{{- $no := list -}}
{{- with .Values.restore }}{{ if .from -}}
{{- $path := trimPrefix "file://" .from -}}
{{- $mounts := concat (include "metastore.storeAccess" (list $ "core") | fromYaml).mounts $.Values.core.extraVolumeMounts -}}
{{- $isMounted := false -}}
{{- range $mounts }}{{ if hasPrefix (print (trimSuffix "/" (toString .mountPath)) "/") (print $path "/") }}{{ $isMounted = true }}{{ end }}{{ end -}}
{{- if not (or (hasPrefix "/" $path) (regexMatch `^(s3|gs|az)://[^/@?\s]+(/[^?\s]*)?$` .from)) -}}
{{- $no = append $no "restore.from is no source: write s3://BUCKET/PATH, gs://…, az://… or /restore/FILE, and put credentials into backup.existingSecret" -}}
{{- else if and (hasPrefix "/" $path) (not $isMounted) -}}
{{- $no = append $no "restore.from is a path that no volume has: restore.existingClaim is mounted at /restore, and backup.existingClaim at /backup" -}}
{{- end -}}
{{- if not (include "metastore.text" .token) -}}
{{- $no = append $no "restore.from is set, and restore.token is not: set it to a name that no earlier restore had, such as the date" -}}
{{- end -}}
{{- if and .existingClaim (has .existingClaim (list $.Values.backup.existingClaim $.Values.persistence.existingClaim)) -}}
{{- $no = append $no "restore.existingClaim is a claim that the pod has already: remove it; backup.existingClaim is mounted at /backup" -}}
{{- end -}}
{{/* Pods with data would only use the token up, and a rollout does not get past pods that wait. */}}
{{- $installed := include "metastore.installed" $ | fromJson -}}
{{- $before := dig "spec" "template" "metadata" "annotations" "metastore/restore" "" $installed -}}
{{- if and (dig "status" "replicas" 0 $installed) $.Values.replicaCount (ne $before (include "metastore.restoreDigest" $)) -}}
{{- $no = append $no "restore has changed, and pods exist, which would restore nothing: upgrade with replicaCount=0, wait until they are gone, delete their claims, and repeat this (docs/operations/restore.md#restore-with-the-chart)" -}}
{{- end -}}
{{- end }}{{ end -}}
{{- toYaml $no -}}
{{- end }}
