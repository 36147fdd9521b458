{{/* Users and TLS between members are on by default, but a default must not change what clients and members already rely on. */}}

{{/* What the clients and the members of this release rely on. The chart's Secrets record it, because they outlive the StatefulSet.
  root: the Secret with root's password. Empty: the chart does not create root.
  clientTLS: whether the client port has TLS.
  peerStep: as in metastore.peerStep.
  peerCA: whether members require a certificate from each other. */}}
{{- define "metastore.access" -}}
{{- dict "root" (.auth.root.secret | default "") "clientTLS" (not (empty .auth.client))
  "peerStep" (include "metastore.peerStep" .) "peerCA" (not (empty .auth.peer.ca)) | toJson -}}
{{- end }}

{{/* The Secrets that have that record. */}}
{{- define "metastore.recordingSecrets" -}}
{{- $name := include "metastore.fullname" . -}}
{{- list (print $name "-peer-ca") $name | toJson -}}
{{- end }}

{{/* The same for the installed release, or for the release that has left its claims. Empty for a new release. Also contains:
  claims: the kept claims, if there is no StatefulSet.
  members: the number of pods, or of claims that a StatefulSet has created.
  isUnknown: whether no Secret has a record for the kept claims. The other fields are then those of an open release. */}}
{{- define "metastore.earlier" -}}
{{- $earlier := dict -}}
{{- $installed := include "metastore.installed" . | fromJson -}}
{{- if $installed -}}
{{- $template := $installed.spec.template -}}
{{- $variables := print (toJson (first $template.spec.containers).env) (include "metastore.configMapsInUse" .) -}}
{{- $earlier = dict "root" "" "members" (int $installed.spec.replicas)
  "clientTLS" (regexMatch `METASTORE_(CERT_FILE|AUTO_TLS)\b` $variables)
  "peerStep" (dig "metadata" "annotations" "metastore/peer-tls" "plain" $template)
  "peerCA" (contains "METASTORE_PEER_TRUSTED_CA_FILE" $variables) -}}
{{- range $template.spec.volumes }}{{ if eq .name "root" }}{{ $_ := set $earlier "root" (dig "secret" "secretName" "" .) }}{{ end }}{{ end -}}
{{- else if not (include "metastore.existingStatefulSet" . | fromJson) -}}
{{- with include "metastore.keptClaims" . | fromJson -}}
{{- $record := "" -}}
{{- range include "metastore.recordingSecrets" $ | fromJsonArray -}}
{{- $record = $record | default (include "metastore.installedSecret" (list $ .) | fromJson | dig "metadata" "annotations" "metastore/access" "") -}}
{{- end -}}
{{- $earlier = merge . ($record | default `{"root": "", "peerStep": "plain", "isUnknown": true}` | fromJson) -}}
{{- end -}}
{{- end -}}
{{- toJson $earlier -}}
{{- end }}

{{/* `claims` and `members` of metastore.earlier. A claim that has no volume yet contains no data, and etcd's have their own refusal. */}}
{{- define "metastore.keptClaims" -}}
{{- $names := list -}}
{{- if include "metastore.claimTemplate" . -}}
{{- range until 7 }}{{ $names = append $names (printf "data-%s-%d" (include "metastore.fullname" $) .) }}{{ end -}}
{{- else if .Values.persistence.enabled -}}
{{- $names = list .Values.persistence.existingClaim -}}
{{- end -}}
{{- $kept := list }}{{ $members := 0 -}}
{{- range $name := $names }}{{ with include "metastore.installedClaim" (list $ $name) | fromJson -}}
{{- $component := dig "metadata" "labels" "app.kubernetes.io/component" "" . -}}
{{- $isEmpty := and (eq (dig "status" "phase" "" .) "Pending") (not (dig "spec" "volumeName" "" .)) (not (dig "spec" "dataSource" "" .)) -}}
{{- if not (or $isEmpty .metadata.deletionTimestamp (eq $component "etcd")) -}}
{{- $kept = append $kept $name -}}
{{- if eq $component "member" }}{{ $members = add1 $members }}{{ end -}}
{{- end -}}
{{- end }}{{ end -}}
{{- ternary (dict "claims" $kept "members" $members) dict (not (empty $kept)) | toJson -}}
{{- end }}

{{/* The choices that the values must make, because the default could lock clients out or cut members off. */}}
{{- define "metastore.missingChoices" -}}
{{- $no := list -}}
{{- $default := .auth.byDefault }}{{ $earlier := .auth.earlier -}}
{{- $steps := "(docs/operations/chart-security.md#turn-it-on-in-a-running-release)" -}}
{{- if $earlier -}}
{{- $release := "the installed release" }}{{ $keep := "set auth.enabled=false to leave that as it is" -}}
{{- with $earlier.claims }}{{ $release = printf "the release that has left its claims (%s)" (join ", " .) }}{{ end -}}
{{- $isSingle := and (eq (int (len ($earlier.claims | default list) | default $earlier.members)) 1) (le (int .Values.replicaCount) 1) -}}
{{- $cutsOff := and $default.peer (eq $earlier.peerStep "plain") (not $isSingle) -}}
{{- $demands := and $default.peerCA (not $earlier.peerCA) -}}
{{- if and $earlier.isUnknown (or $default.root $cutsOff $demands) -}}
{{- $no = append $no (printf "the claims %s may contain a store, whose clients and members could be locked out by the default password and TLS: set auth.enabled=false if the store had neither, or else the values under auth that it had; if the claims are empty, set auth.rbac.create=true and auth.peer.secureTransport=true" (join ", " $earlier.claims)) -}}
{{- else -}}
{{- if and $default.root (not $earlier.root) -}}
{{- $no = append $no (printf "%s has no password for root, and the default password would lock its clients out: %s, or prepare the clients and set auth.rbac.create=true %s" $release $keep $steps) -}}
{{- else if and $default.root (ne $earlier.root .auth.root.secret) -}}
{{- $no = append $no (printf "%s has root's password in another Secret, and a generated password would not be root's: set auth.rbac.existingSecret=%s" $release $earlier.root) -}}
{{- end -}}
{{- if and $default.plainClients $earlier.clientTLS -}}
{{- $no = append $no (printf "%s serves TLS to its clients, which the default would lock out: set auth.client.secureTransport=true to leave that as it is, or set it to false" $release) -}}
{{- end -}}
{{- if $cutsOff -}}
{{- $no = append $no (printf "%s has no TLS between its members, and the default TLS would cut them off: %s, or set auth.peer.migration=listen to begin the move to TLS %s" $release $keep $steps) -}}
{{- else if $demands -}}
{{- $no = append $no (printf "%s requires no certificate from its members, and the default could cut them off: set auth.peer.enableAuthentication=false to leave that as it is, or set it to true if the Secret %s contains their CA in ca.crt" $release .auth.peer.secret) -}}
{{- end -}}
{{- end -}}
{{- else if and (or $default.root $default.peer $default.peerCA) (not (include "metastore.seesCluster" .)) -}}
{{- $because := "Helm has no cluster here (`helm template`, Argo CD), so the chart cannot know" -}}
{{- $page := "(docs/operations/chart-security.md#argo-cd-and-helm-template)" -}}
{{- if $default.root -}}
{{- $no = append $no (printf "%s whether a password would lock clients out: set auth.rbac.existingSecret to a Secret with root's password, or set auth.rbac.create=false to run without users %s" $because $page) -}}
{{- end -}}
{{- if $default.peer -}}
{{- $no = append $no (printf "%s whether TLS would cut members off: set auth.peer.secureTransport=true with auth.certManager.enabled, or with auth.peer.existingSecret and auth.peer.enableAuthentication; or set auth.peer.secureTransport=false to run without TLS between members %s" $because $page) -}}
{{- else if $default.peerCA -}}
{{- $no = append $no (printf "%s whether the members have a CA: set auth.peer.enableAuthentication=true if the Secret %s contains it in ca.crt, or set it to false to accept every caller as a member %s" $because .auth.peer.secret $page) -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* Members have stored each other's URLs with their scheme. Without a record, the chart's own CA shows whether they had TLS from it. */}}
{{- define "metastore.refuseKeptPeers" -}}
{{- $no := list -}}
{{- with .auth.earlier }}{{ if and .claims (gt (int .members) 1) -}}
{{- $step := .peerStep }}{{ $wanted := include "metastore.peerStep" $ -}}
{{- if .isUnknown -}}
{{- $hasCA := include "metastore.installedSecret" (list $ (print (include "metastore.fullname" $) "-peer-ca")) | fromJson -}}
{{- $step = ternary "complete" (ternary "plain" $wanted (eq (toString $.auth.peer.source) "chart")) (not (empty $hasCA)) -}}
{{- end -}}
{{- $claims := join ", " .claims -}}
{{- if and (eq $wanted "complete") (has $step (list "plain" "listen")) -}}
{{- $no = append $no (printf "auth.peer: no Secret shows that the members on the claims %s use TLS, which would cut them off: install with auth.peer.migration=advertise, wait until all pods are ready, and then remove that value" $claims) -}}
{{- else if and (eq $wanted "plain") (has $step (list "advertise" "complete")) -}}
{{- $no = append $no (printf "auth.peer: the members on the claims %s have used TLS, and would be cut off without it: set auth.peer.secureTransport=true; to leave TLS, also set auth.peer.migration=listen, wait until all pods are ready, and then turn it off" $claims) -}}
{{- end -}}
{{- end }}{{ end -}}
{{- toYaml $no -}}
{{- end }}
