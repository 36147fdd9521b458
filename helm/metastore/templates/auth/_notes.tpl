{{/* The part of NOTES.txt about TLS and users. */}}
{{- define "metastore.authNotes" -}}
{{- $values := .Values.auth }}
{{- $takesPlainText := or (not .auth.client) $values.client.allowPlainText }}
{{- $isOpen := and (not .auth.root) (or $takesPlainText (not .auth.client.ca)) }}
{{- if and $isOpen (not .Values.networkPolicy.enabled) }}

WARNING: networkPolicy.enabled is false, and clients need no password or certificate: every pod of the cluster can read and write all keys. Set auth.rbac.create=true.
{{- else if and $isOpen (ne .Values.service.type "ClusterIP") }}

WARNING: the Service is of type {{ .Values.service.type }}, and clients need no password or certificate: every client that reaches it can read and write all keys. Set auth.rbac.create=true.
{{- end }}
{{- if and .auth.root $takesPlainText }}

WARNING: the client port serves plain text, in which passwords and tokens can be read. {{ if .auth.client }}Remove auth.client.allowPlainText when all clients use TLS.{{ else }}Set auth.client.secureTransport.{{ end }}
{{- end }}
{{- if $values.peer.migration }}

WARNING: the peer port still serves plain text. When the rollout has ended, upgrade with --set auth.peer.migration={{ if eq $values.peer.migration "listen" }}advertise{{ end }}
{{- else if and (or .auth.root .auth.client.ca) (not .auth.peer.ca) }}

WARNING: members need no certificate, so a pod that reaches the peer port can read and write all keys. Set auth.peer.secureTransport and auth.peer.enableAuthentication.
{{- end }}
{{- if and .auth.peer.ca (eq .auth.peer.source "secret") (not (or $values.peer.allowedCommonNames $values.peer.allowedHostnames)) }}

Every certificate of the CAs in {{ .auth.peer.secret }} is good as a member's. If they also sign for others, set auth.peer.allowedCommonNames.
{{- end }}
{{- if and .auth.root $values.rbac.rootPassword (not $values.rbac.existingSecret) }}
{{- $given := b64enc $values.rbac.rootPassword }}
{{- if ne $given (dig "data" .auth.root.key $given (include "metastore.installedSecret" (list . .auth.root.secret) | fromJson)) }}

WARNING: auth.rbac.rootPassword has changed, but root still has its old password. In two minutes, when the pod has the new Secret, run:

     kubectl --namespace {{ include "metastore.namespace" . }} exec {{ include "metastore.fullname" . }}-0 -c core -- /usr/local/bin/metastore-core root-password --file /etc/metastore/root/password
{{- end }}
{{- end }}
{{- if has "chart" (list .auth.client.source .auth.peer.source) }}
{{- $port := ternary "client" "peer" (eq (toString .auth.client.source) "chart") }}

The chart's certificates expire {{ include "metastore.certificateDays" (list . $port) }} days after they were made, and no upgrade renews them by itself. To renew them, upgrade with --set auth.certificates.renewal=$(date +%F)
{{- end }}
{{- if and $values.generateWithoutCluster (not (include "metastore.seesCluster" .)) }}

WARNING: auth.generateWithoutCluster is set, and Helm has no cluster: every render has new keys and a new password.
{{- end }}
{{- end }}
