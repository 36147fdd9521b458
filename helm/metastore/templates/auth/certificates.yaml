{{- include "metastore.prepare" . -}}
{{- /* The chart's own certificates. Each port has its own CA, so that a client's certificate is never good as a member's. */}}
{{- range $port := list "client" "peer" }}
{{- if eq (toString (get $.auth $port).source) "chart" }}
{{- $name := printf "%s-%s-ca" (include "metastore.fullname" $) $port }}
{{- $ca := (include "metastore.installedSecret" (list $ $name) | fromJson).data }}
{{- if not $ca }}
{{- $new := genCAWithKey $name 3650 (genPrivateKey "ecdsa") }}
{{- $ca = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
{{- end }}
{{- /* The CAs that are trusted. While the CA is replaced, the operator keeps both in it. */}}
{{- $trusted := dict "ca.crt" (get $ca "ca.crt" | default (get $ca "tls.crt")) }}
{{- include "metastore.secret" (list $ $name "kubernetes.io/tls" dict (merge (pick $ca "tls.crt" "tls.key") $trusted)) }}

{{- range $secret, $leaf := include "metastore.leaves" (list $ $port) | fromJson }}
{{- $installed := include "metastore.installedSecret" (list $ $secret) | fromJson }}
{{- $days := include "metastore.certificateDays" (list $ $port) | int }}
{{- /* A certificate stays as long as all this stays. */}}
{{- $request := list $leaf $days (include "metastore.text" $.Values.auth.certificates.renewal) (get $ca "tls.crt") | toJson | sha256sum }}
{{- $pair := pick ($installed.data | default dict) "tls.crt" "tls.key" }}
{{- if ne $request (dig "metadata" "annotations" "metastore/request" "" $installed) }}
{{- $signer := buildCustomCert (get $ca "tls.crt") (get $ca "tls.key") }}
{{- $new := genSignedCertWithKey $leaf.commonName $leaf.addresses $leaf.hosts $days $signer (genPrivateKey "ecdsa") }}
{{- $pair = dict "tls.crt" (b64enc $new.Cert) "tls.key" (b64enc $new.Key) }}
{{- end }}
{{- include "metastore.secret" (list $ $secret "kubernetes.io/tls" (dict "metastore/request" $request) (merge $pair $trusted)) }}
{{- end }}
{{- end }}
{{- end }}
