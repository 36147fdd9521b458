{{/* Values under `auth` that would protect less than they say, split the cluster, or replace a key that is in use. */}}

{{- define "metastore.refusePorts" -}}
{{- $no := list -}}
{{- range $port := list "client" "peer" -}}
{{- $values := get $.Values.auth $port }}{{ $plan := get $.auth $port -}}
{{- $asked := list -}}
{{- range list "enableAuthentication" "crlFilename" "allowedHostnames" "allowedCommonNames" -}}
{{- if and (get $values .) (ne (toString (get $values .)) "false") }}{{ $asked = append $asked . }}{{ end -}}
{{- end -}}
{{- if not $plan -}}
{{- range list "useAutoTLS" "migration" }}{{ if get $values . }}{{ $asked = append $asked . }}{{ end }}{{ end -}}
{{- range $asked }}{{ $no = append $no (printf "auth.%s.%s is set, but the port has no TLS: set auth.%s.secureTransport, or remove it" $port . $port) }}{{ end -}}
{{- else if eq $plan.source "auto" -}}
{{- range $asked }}{{ $no = append $no (printf "auth.%s.%s is set, but with useAutoTLS no certificate is checked: remove one of the two" $port .) }}{{ end -}}
{{- else if not $plan.ca -}}
{{- range $asked }}{{ $no = append $no (printf "auth.%s.%s is set, but no certificate is demanded: set auth.%s.enableAuthentication, or remove it" $port . $port) }}{{ end -}}
{{- end -}}
{{- if and $plan $values.issuerRef (not (and $.Values.auth.certManager.enabled $values.issuerRef.name)) -}}
{{- $no = append $no (printf "auth.%s.issuerRef needs a name, and auth.certManager.enabled: set both, or remove it" $port) -}}
{{- end -}}
{{- end -}}
{{- with .Values.auth.peer -}}
{{- if and $.auth.peer.ca .allowedHostnames (or .allowedCommonNames (ne $.auth.peer.source "secret")) -}}
{{- $no = append $no "auth.peer.allowedHostnames is set, but members are already known by their CommonName: remove it" -}}
{{- end -}}
{{- if and $.auth.client.ca $.auth.peer.ca (eq $.auth.peer.source "secret") (not (or .allowedCommonNames .allowedHostnames)) (include "metastore.sharesCA" $) -}}
{{- $no = append $no "auth.client and auth.peer trust the same CA, so a client's certificate would be good as a member's: give the members a CA of their own, or set auth.peer.allowedCommonNames" -}}
{{- end -}}
{{- end -}}
{{- if and (eq (toString (dig "tls" "enabled" "" .Values.auth)) "true") (not .auth.client) -}}
{{- $no = append $no "auth.tls.enabled: the parent chart would use TLS, but the client port has none; set auth.client.secureTransport" -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* `true` if both ports have the same file of CAs, or if `lookup` finds a certificate in both files. */}}
{{- define "metastore.sharesCA" -}}
{{- $found := list -}}
{{- range list .auth.client .auth.peer -}}
{{- $bundle := dig "data" .ca "" (include "metastore.installedSecret" (list $ .secret) | fromJson) | b64dec | nospace -}}
{{- $found = concat $found (regexFindAll "BEGINCERTIFICATE-+[^-]+" $bundle -1 | uniq) (list (print .secret "/" .ca)) -}}
{{- end -}}
{{- if lt (len (uniq $found)) (len $found) }}true{{ end -}}
{{- end }}

{{- define "metastore.refuseUsers" -}}
{{- $no := list -}}
{{- with .Values.auth -}}
{{- if and (not $.auth.root) (not .rbac.allowNoneAuthentication) -}}
{{- $no = append $no "auth.rbac.allowNoneAuthentication is false, but there are no users: set auth.rbac.create" -}}
{{- end -}}
{{- range concat $.Values.extraEnvVars $.Values.core.extraEnvVars $.Values.sidecar.extraEnvVars -}}
{{- if and (not $.auth.root) (regexMatch "^METASTORE_ROOT_PASSWORD(_FILE)?$" .name) (not (or .value .valueFrom)) -}}
{{- $no = append $no (printf "extraEnvVars: %s is empty, so the pods would not start: remove it, or set auth.rbac.existingSecret" .name) -}}
{{- end -}}
{{- end -}}
{{- if and $.auth.root (gt (len .rbac.rootPassword) 72) -}}
{{- $no = append $no "auth.rbac.rootPassword has more than 72 bytes, which is the limit of bcrypt: choose a shorter one" -}}
{{- end -}}
{{- if and $.auth.jwt.generated (has .token.signMethod (list "ES384" "ES512")) -}}
{{- $no = append $no (printf "auth.token.signMethod is %s, for which Helm cannot make a key: set auth.token.privateKey.existingSecret, or choose ES256" .token.signMethod) -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* The chart makes a key once, and finds it again with `lookup`. Where it cannot, it would make another. */}}
{{- define "metastore.refuseNewKeys" -}}
{{- $no := list -}}
{{- $needs := list -}}
{{- range $port := list "client" "peer" -}}
{{- $plan := get $.auth $port -}}
{{- if eq (toString $plan.source) "chart" -}}
{{- $needs = append $needs (dict "kept" (printf "%s-%s-ca" (include "metastore.fullname" $) $port) "mounted" $plan.secret "instead" (printf "auth.%s.existingSecret or auth.certManager.enabled" $port)) -}}
{{- end -}}
{{- end -}}
{{- with .auth.root }}{{ if .generated }}{{ $needs = append $needs (dict "kept" .secret "mounted" .secret "instead" "auth.rbac.existingSecret") }}{{ end }}{{ end -}}
{{- with .auth.jwt }}{{ if .generated }}{{ $needs = append $needs (dict "kept" .secret "mounted" .secret "instead" "auth.token.privateKey.existingSecret") }}{{ end }}{{ end -}}
{{- $mounted := list -}}
{{- range dig "spec" "template" "spec" "volumes" list (include "metastore.installed" . | fromJson) }}{{ $mounted = append $mounted (dig "secret" "secretName" "" .) }}{{ end -}}
{{- range $needs -}}
{{- if include "metastore.installedSecret" (list $ .kept) | fromJson -}}
{{- else if has .mounted $mounted -}}
{{- $no = append $no (printf "the Secret %s is gone, and a new one would not fit the running pods: restore it (`helm get manifest` has it), or set %s" .kept .instead) -}}
{{- else if not (or $.Values.auth.generateWithoutCluster (include "metastore.seesCluster" $)) -}}
{{- $no = append $no (printf "the Secret %s would get new keys at every render, because Helm has no cluster here (`helm template`, Argo CD): set %s; for a single render, set auth.generateWithoutCluster" .kept .instead) -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* A new pod must be able to talk to every pod that runs, also to those of a rollout that has not ended.

If pods exist and none is ready, their step may not be that of their data, as after a reinstallation with other values by a tool
without `lookup`. The upgrade that corrects it must pass. A release that is scaled to 0 is treated as a working one. */}}
{{- define "metastore.refusePeerJump" -}}
{{- $no := list -}}
{{- $steps := dict "plain" 0 "listen" 1 "advertise" 2 "complete" 3 -}}
{{- $advice := list "auth.peer.secureTransport=false and no auth.peer.migration" "auth.peer.migration=listen" "auth.peer.migration=advertise" "an empty auth.peer.migration" -}}
{{- $wanted := include "metastore.peerStep" . -}}
{{- $to := get $steps $wanted -}}
{{- $installed := include "metastore.installed" . | fromJson -}}
{{- $isDown := and (dig "status" "replicas" 0 $installed) (not (dig "status" "readyReplicas" 0 $installed)) -}}
{{- if and (not $isDown) (gt (max (dig "spec" "replicas" 0 $installed) .Values.replicaCount) 1) -}}
{{- range include "metastore.installedPods" . | fromJsonArray -}}
{{- $step := dig "metadata" "annotations" "metastore/peer-tls" "plain" . -}}
{{- $from := get $steps $step | default 0 -}}
{{- $secret := "" -}}
{{- range .spec.volumes }}{{ if eq .name "peer-tls" }}{{ $secret = dig "secret" "secretName" "" . }}{{ end }}{{ end -}}
{{- if gt (max (sub $to $from) (sub $from $to)) 1 -}}
{{- $next := index $advice (add $from (ternary 1 -1 (gt $to $from))) -}}
{{- $no = append $no (printf "auth.peer: pods at the step `%s` cannot talk to pods at the step `%s`: upgrade with %s first, and wait for the rollout (docs/operations/chart-security.md#turn-it-on-in-a-running-release)" $step $wanted $next) -}}
{{- else if and (gt (max $from $to) 1) $.auth.peer.ownCA (ne $secret $.auth.peer.secret) -}}
{{- $no = append $no "auth.peer: the members would get a new CA, which the running pods do not trust: keep the source of their certificates, or change it while auth.peer.migration is listen" -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml (uniq $no) -}}
{{- end }}
