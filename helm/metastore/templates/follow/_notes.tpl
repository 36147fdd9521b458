{{/* What NOTES.txt says about a standby and its promotion. */}}
{{- define "metastore.followNotes" -}}
{{- $name := include "metastore.fullname" . -}}
{{- $kubectl := printf "kubectl --namespace %s" (include "metastore.namespace" .) -}}
{{- with .Values.follow.urls }}

This release follows {{ join ", " . }}, unless it is a primary (docs/deploy/sites.md).
{{- if eq $.Values.initialClusterState "existing" }}
   initialClusterState is existing, so pods without data wait, and do not copy the source.
{{- else }}
   If no pod has data, {{ $name }}-0 copies the source, and the other pods join.
{{- end }}
   If the source has a NetworkPolicy, it must let these pods in: in a release of this chart, set networkPolicy.clients.
   See the lag, check whether a take-over would work, and take over with the id that the check prints:

     {{ $kubectl }} exec {{ $name }}-0 --container sidecar -- metastore-sidecar status
     {{ $kubectl }} exec {{ $name }}-0 --container core -- metastore-core take-over --check
     {{ $kubectl }} exec {{ $name }}-0 --container core -- metastore-core take-over --cluster-id ID

   If the source is etcd, add --save-to {{ trimSuffix "/" $.Values.persistence.mountPath }}/etcd
{{- if and $.auth.root (not (or $.Values.follow.user $.Values.follow.tls.certFilename)) }}

WARNING: a standby has its source's users, and follow.user is not set. If the source has no users, clients need no password here either, and a take-over requires auth.rbac.create=false.
{{- else if and $.Values.follow.user (not $.auth.root) (not $.auth.client.ca) }}

WARNING: a standby has its source's users, so `helm test` and step 3 need root's password. Set auth.rbac.existingSecret.
{{- end }}
{{- end }}
{{- with .Values.follow.promote }}

WARNING: follow.promote is set. If {{ $name }}-0 has the data of the cluster {{ . }}, it restores that data as a writable cluster.
   The other pods can join only with new claims (docs/deploy/sites.md#promote-after-a-lost-site).
   Remove the value when all pods are ready: --set follow.promote=
{{- end }}
{{- end }}
