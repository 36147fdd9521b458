{{/* Decides from the values under `auth` what is on, and where each key comes from. The other templates read the result in `.auth`.
`.auth.byDefault` contains what no value has chosen, and metastore.missingChoices compares that with `.auth.earlier`. */}}
{{- define "metastore.planAuth" -}}
{{- $values := .Values.auth -}}
{{- $name := include "metastore.fullname" . -}}
{{- $earlier := include "metastore.earlier" . | fromJson }}{{ $default := dict -}}
{{- $_ := set . "auth" (dict "client" dict "peer" dict "root" dict "jwt" dict "earlier" $earlier "byDefault" $default) -}}
{{- $all := toString $values.enabled -}}
{{- if include "metastore.isOn" (list $values.client.secureTransport (eq $all "true")) }}{{ include "metastore.planPort" (list . "client" false) }}{{ end -}}
{{- $_ := set $default "plainClients" (not (or $all (toString $values.client.secureTransport))) -}}

{{- with $values.rbac -}}
{{- $_ := set $default "root" (not (or $all (toString .create) .rootPassword .existingSecret)) -}}
{{- if include "metastore.isOn" (list .create (or (ne $all "false") .rootPassword .existingSecret)) -}}
{{- $_ := set $.auth "root" (dict
  "secret" (.existingSecret | default $name)
  "key" (and .existingSecret .existingSecretPasswordKey | default "etcd-root-password")
  "generated" (not (or .existingSecret .rootPassword))) -}}
{{- end -}}
{{- end -}}

{{- with $values.peer -}}
{{/* If the values open the client port to everyone, a release whose peer port is open too has nothing to gain, and stays as it is. */}}
{{- $staysOpen := and (not $all) $earlier (not (or $earlier.peerCA $.auth.root $.auth.client.ca)) -}}
{{- $staysPlain := and $staysOpen (eq $earlier.peerStep "plain") (not .migration) -}}
{{/* Certificates that are not the chart's leave no record. */}}
{{- if and $earlier.isUnknown (or .useAutoTLS .existingSecret $values.certManager.enabled) }}{{ $staysPlain = false }}{{ end -}}
{{- if include "metastore.isOn" (list .secureTransport (not (or (eq $all "false") $staysPlain))) -}}
{{- include "metastore.planPort" (list $ "peer" (not (or (eq $all "false") $staysOpen))) -}}
{{- $_ := set $default "peer" (not (or $all (toString .secureTransport) .migration)) -}}
{{- $_ := set $default "peerCA" (and (eq $.auth.peer.source "secret") $.auth.peer.ca (not (or $all (toString .enableAuthentication) .caFilename))) -}}
{{- end -}}
{{- end -}}

{{- with $values.token -}}
{{- if and $.auth.root .enabled (eq .type "jwt") -}}
{{- $_ := set $.auth "jwt" (dict
  "secret" (.privateKey.existingSecret | default (print $name "-jwt-token"))
  "key" .privateKey.filename
  "generated" (not .privateKey.existingSecret)
  "kind" (get (dict "RS" "rsa" "PS" "rsa" "ES" "ecdsa" "Ed" "ed25519" "HS" "hmac") (substr 0 2 .signMethod))) -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* Takes (list switch otherwise): `true` if the switch is on, or if it is empty and `otherwise` is true. */}}
{{- define "metastore.isOn" -}}
{{- $switch := toString (index . 0) -}}
{{- if or (eq $switch "true") (and (eq $switch "") (index . 1)) }}true{{ end -}}
{{- end }}

{{/* Takes (list root port authenticates-by-default), for a port with TLS. Sets in `.auth.client` or `.auth.peer`:
  source: auto, secret, cert-manager or chart.
  secret, cert, key: the Secret, and its keys.
  ca: its key with the CAs that the other side's certificate must come from. Empty: no certificate is demanded.
  authenticates: whether CLIENT_CERT_AUTH is set.
  ownCA: whether the release has a CA for this port alone. */}}
{{- define "metastore.planPort" -}}
{{- $root := index . 0 }}{{ $port := index . 1 -}}
{{- $auth := $root.Values.auth -}}
{{- $values := get $auth $port -}}
{{- $name := printf "%s-%s" (include "metastore.fullname" $root) $port -}}
{{- $isPeer := eq $port "peer" -}}
{{- $authenticates := include "metastore.isOn" (list $values.enableAuthentication (index . 2)) -}}
{{- $plan := dict "source" "auto" -}}
{{- if $values.useAutoTLS -}}
{{- else if $values.existingSecret -}}
{{- $plan = dict "source" "secret" "secret" $values.existingSecret "cert" $values.certFilename "key" $values.certKeyFilename
  "ca" ($values.caFilename | default (and $authenticates "ca.crt")) "authenticates" $authenticates -}}
{{- else -}}
{{/* Members need the CA to check each other's server, and core then demands a certificate in any case. */}}
{{- $authenticates = or $authenticates $isPeer -}}
{{- $isManaged := $auth.certManager.enabled -}}
{{- $plan = dict "source" (ternary "cert-manager" "chart" $isManaged) "secret" (print $name (ternary "-issued" "-tls" $isManaged))
  "cert" "tls.crt" "key" "tls.key" "ca" (and $authenticates "ca.crt") "authenticates" $authenticates
  "ownCA" (not (and $isManaged $values.issuerRef)) -}}
{{- end -}}
{{- $_ := set $root.auth $port $plan -}}
{{- end }}

{{/* Takes (list root port): the certificates that the chart or cert-manager makes for the port, by the names of their Secrets. */}}
{{- define "metastore.leaves" -}}
{{- $root := index . 0 }}{{ $port := index . 1 -}}
{{- $plan := get $root.auth $port -}}
{{- $name := include "metastore.fullname" $root -}}
{{- $headless := include "metastore.headless" $root -}}
{{- $namespace := include "metastore.namespace" $root -}}
{{- $domain := printf ".%s.svc.%s" $namespace (trimSuffix "." $root.Values.clusterDomain) -}}
{{/* A wildcard, so that no certificate depends on the number of pods. */}}
{{- $pods := print "*." $headless -}}
{{- $leaves := dict -}}
{{- if eq $port "peer" -}}
{{- $_ := set $leaves $plan.secret (dict "commonName" (print $name "-peer") "hosts" (list (print $pods $domain)) "addresses" list "usages" (list "server auth" "client auth")) -}}
{{- else -}}
{{- $hosts := list "localhost" }}{{ $addresses := list "127.0.0.1" "::1" -}}
{{- range $host := list $name $headless $pods -}}
{{- range list "" (print "." $namespace) (print "." $namespace ".svc") $domain }}{{ $hosts = append $hosts (print $host .) }}{{ end -}}
{{- end -}}
{{- range without (append $root.Values.auth.client.extraNames $root.Values.service.clusterIP) "" "None" -}}
{{- if regexMatch `^[0-9.]+$|:` . }}{{ $addresses = append $addresses . }}{{ else }}{{ $hosts = append $hosts . }}{{ end -}}
{{- end -}}
{{- $_ := set $leaves $plan.secret (dict "commonName" (print $name "-server") "hosts" (uniq $hosts) "addresses" (uniq $addresses) "usages" (list "server auth")) -}}
{{- if $plan.authenticates -}}
{{- $_ := set $leaves (include "metastore.rootCertificate" $root) (dict "commonName" "root" "hosts" $root.Values.auth.client.allowedHostnames "addresses" list "usages" (list "client auth")) -}}
{{- end -}}
{{- end -}}
{{- toJson $leaves -}}
{{- end }}

{{/* Takes (list root port): the days for which the chart's certificates are valid. An operator who has not chosen TLS would not renew
them, so they then last as long as their CA. */}}
{{- define "metastore.certificateDays" -}}
{{- $root := index . 0 -}}
{{- $isUnchosen := and (eq (index . 1) "peer") (not (empty $root.auth.byDefault.peer)) -}}
{{- include "metastore.text" $root.Values.auth.certificates.days | default (ternary 3650 730 $isUnchosen) -}}
{{- end }}

{{/* The Secret with the client certificate of the user root, if the chart or cert-manager makes the certificates. */}}
{{- define "metastore.rootCertificate" -}}
{{ include "metastore.fullname" . }}-root-{{ ternary "tls" "issued" (eq .auth.client.source "chart") }}
{{- end }}

{{/* How far the members are on the way from plain text to TLS. Pods at neighbouring steps can talk to each other. */}}
{{- define "metastore.peerStep" -}}
{{- if .auth.peer }}{{ .Values.auth.peer.migration | default "complete" }}{{ else }}plain{{ end -}}
{{- end }}

{{/* Takes (list root port): the scheme of the URL that a member advertises. */}}
{{- define "metastore.scheme" -}}
{{- $root := index . 0 }}{{ $port := index . 1 -}}
{{- if and (get $root.auth $port) (not (and (eq $port "peer") (eq (include "metastore.peerStep" $root) "listen"))) }}https{{ else }}http{{ end -}}
{{- end }}

{{/* Takes (list root port): the URLs that core listens on. */}}
{{- define "metastore.listenUrls" -}}
{{- $root := index . 0 }}{{ $port := index . 1 -}}
{{- $address := printf "%s:%s" $root.Values.core.listenHost (include "metastore.text" (get $root.Values.containerPorts $port)) -}}
{{- $isBoth := ternary $root.Values.auth.peer.migration $root.Values.auth.client.allowPlainText (eq $port "peer") -}}
{{- if not (get $root.auth $port) }}http://{{ $address }}
{{- else if $isBoth }}http://{{ $address }},https://{{ $address }}
{{- else }}https://{{ $address }}
{{- end -}}
{{- end }}
