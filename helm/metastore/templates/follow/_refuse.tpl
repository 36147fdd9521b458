{{/* Values of follow that cannot work. No reason repeats a URL or the user, because either may contain a password by mistake. */}}

{{- define "metastore.refuseSource" -}}
{{- $no := list -}}
{{- $name := include "metastore.fullname" . | regexQuoteMeta -}}
{{- $domain := printf `(\.%s(\.svc(\.%s)?)?)?\.?` (include "metastore.namespace" . | regexQuoteMeta) (trimSuffix "." .Values.clusterDomain | regexQuoteMeta) -}}
{{- $services := printf `(%s|(%s-[0-9]+\.)?%s-headless)%s:[0-9]+` $name $name $name $domain -}}
{{- $own := printf `(?i)://(%s|(localhost|127\.0\.0\.1|\[::1\]):%d)/?$` $services (int .Values.containerPorts.client) -}}
{{- range $at, $url := .Values.follow.urls -}}
{{- $port := regexFind ":[0-9]+/?$" $url | trimAll ":/" | float64 -}}
{{- if contains "@" $url -}}
{{- $no = append $no (printf "follow.urls[%d] contains credentials: remove them, and set follow.user and follow.existingSecret" $at) -}}
{{- else if not (regexMatch "^https?://" $url) -}}
{{- $no = append $no (printf "follow.urls[%d] does not begin with http:// or https://: write for example https://old.example.org:2379" $at) -}}
{{- else if not (and (regexMatch `^https?://([-\w.]+|\[[0-9a-fA-F:.]+\]):[0-9]+/?$` $url) (ge $port 1.0) (le $port 65535.0)) -}}
{{- $no = append $no (printf "follow.urls[%d] is not one host with a port: write one URL in each item, without a path, such as https://old.example.org:2379" $at) -}}
{{- else if regexMatch $own $url -}}
{{- $no = append $no (printf "follow.urls[%d] leads to this release itself: write a URL of the source that differs from this release's names" $at) -}}
{{- else if and $.Values.follow.tls.existingSecret (hasPrefix "http://" $url) -}}
{{- $no = append $no (printf "follow.urls[%d] begins with http://, so the certificates of follow.tls would not be used: write https://, or remove follow.tls.existingSecret" $at) -}}
{{- end -}}
{{- end -}}
{{- if .Values.follow.urls -}}
{{- if .Values.restore.from -}}
{{- $no = append $no "follow.urls and restore.from are both set, but a restore creates a writable cluster, and a standby copies its source by itself: remove one of them" -}}
{{- end -}}
{{/* A Secret that exists belongs to a primary that prepares to hand over, so its password is that of both sites. */}}
{{- if and .auth.root.generated (not (include "metastore.installedSecret" (list . .auth.root.secret) | fromJson)) -}}
{{- $no = append $no "follow.urls is set, and the chart would generate a password for root, but a standby has its source's users: set auth.rbac.existingSecret to a Secret with the password of the source's root, or set auth.rbac.create to false if the source has no users" -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{- define "metastore.refuseSourceAccess" -}}
{{- $no := list -}}
{{- with .Values.follow }}{{ if .urls -}}
{{- if contains ":" .user -}}
{{- $no = append $no "follow.user contains a colon: write only the name, and put the password into follow.existingSecret" -}}
{{- else if and .user (not .existingSecret) -}}
{{- $no = append $no "follow.user has no password: set follow.existingSecret to a Secret that contains it" -}}
{{- else if and .existingSecret (not .user) -}}
{{- $no = append $no "follow.existingSecret is a password without a user: set follow.user; certificates belong into follow.tls.existingSecret" -}}
{{- end -}}
{{- $needsCertificates := and $.auth.client.ca (not $.Values.auth.client.allowPlainText) -}}
{{- if and .tls.existingSecret .tls.certFilename .tls.certKeyFilename (not (or .user $.auth.root $needsCertificates (eq (toString .allowUnauthenticated) "true"))) -}}
{{- $no = append $no "follow.tls presents a certificate to the source, but clients of this release need no credential, so a standby would refuse them: set auth.client.secureTransport and auth.client.enableAuthentication, without allowPlainText; if the source has users, set auth.rbac.existingSecret; to serve every caller, set follow.allowUnauthenticated=true" -}}
{{- end -}}
{{- with .tls -}}
{{- if ne (empty .certFilename) (empty .certKeyFilename) -}}
{{- $no = append $no "follow.tls has only one of certFilename and certKeyFilename: set both for a client certificate, or neither" -}}
{{- else if and (not .existingSecret) (or .certFilename (not (has .caFilename (list "" "ca.crt")))) -}}
{{- $no = append $no "follow.tls names keys, but no Secret: set follow.tls.existingSecret" -}}
{{- else if and .existingSecret (not (or .caFilename .certFilename)) -}}
{{- $no = append $no "follow.tls.existingSecret is set, but none of its keys is used: set follow.tls.caFilename, or certFilename and certKeyFilename" -}}
{{- end -}}
{{- end -}}
{{- end }}{{ end -}}
{{- toYaml $no -}}
{{- end }}

{{- define "metastore.refusePromotion" -}}
{{- $no := list -}}
{{- with .Values.follow.promote -}}
{{- $steps := "(docs/deploy/sites.md#promote-after-a-lost-site)" -}}
{{- if $.Values.follow.urls -}}
{{- $no = append $no (print "follow.promote and follow.urls are both set, but a promoted cluster follows nothing: remove follow.urls to promote, or follow.promote to follow " $steps) -}}
{{- end -}}
{{- if $.Values.restore.from -}}
{{- $no = append $no "follow.promote and restore.from are both set, but pod 0 can restore only one of its own data and a backup: remove one of them" -}}
{{- end -}}
{{- if not $.Values.persistence.enabled -}}
{{- $no = append $no "follow.promote is set, but persistence is disabled, so the data would be lost with the pods: save a snapshot with etcdctl while they run, and restore that instead" -}}
{{- end -}}
{{/* A rollout would reach pod 0 last, and pod 0 does not serve beside pods that have the standby's data. */}}
{{- $installed := include "metastore.installed" $ | fromJson -}}
{{- if and $installed $.Values.replicaCount (ne . (dig "spec" "template" "metadata" "annotations" "metastore/promote" "" $installed)) -}}
{{- if dig "status" "replicas" 0 $installed -}}
{{- $no = append $no (print "follow.promote has changed, and pods exist, which would remain a standby: upgrade with replicaCount=0, wait until they are gone, and repeat this with replicaCount=1 " $steps) -}}
{{- else if gt (int $.Values.replicaCount) 1 -}}
{{- $no = append $no (print "follow.promote has changed, and the other pods would start with the standby's data: upgrade with replicaCount=1, and delete their claims when pod 0 is ready " $steps) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}
