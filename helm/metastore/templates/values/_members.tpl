{{/* Refuses a number of members that cannot work, and values that would cost the quorum. */}}
{{- define "metastore.refuseMembers" -}}
{{- $values := .Values -}}
{{- $count := int $values.replicaCount -}}
{{- $no := list -}}
{{- if gt $count 7 -}}
{{- $no = append $no (printf "replicaCount is %d: more than 7 members slow every write down, and pods do not look for that many peers; set it to 1, 3, 5 or 7" $count) -}}
{{- else if and (has $count (list 2 4 6)) (not $values.allowEvenReplicaCount) -}}
{{- $no = append $no (printf "replicaCount is %d: an even number of members tolerates no more failures than %d, and has one more member that can fail; set it to %d or %d, or set allowEvenReplicaCount" $count (sub $count 1) (sub $count 1) (add $count 1)) -}}
{{- end -}}
{{- if and (gt $count 1) $values.persistence.existingClaim -}}
{{- $no = append $no (printf "persistence.existingClaim is %s, and replicaCount is %d: each member needs a volume of its own; remove it, or set replicaCount to 1" $values.persistence.existingClaim $count) -}}
{{- end -}}
{{- with $values.recoverFrom -}}
{{- $pods := list -}}
{{- range until (min 7 ($count | default 7) | int) }}{{ $pods = append $pods (printf "%s-%d" (include "metastore.fullname" $) .) }}{{ end -}}
{{- if not (has (regexReplaceAll ":[1-9][0-9]{0,8}$" . "") $pods) -}}
{{- $no = append $no (printf "recoverFrom is %s, which is no pod of this release: write one of %s, or remove it after a recovery" . (join ", " $pods)) -}}
{{- end -}}
{{- end -}}
{{- $named := dict -}}
{{- range include "metastore.text" $values.core.leaderPriority | splitList "," -}}
{{- $pod := splitList "=" . | first | trim -}}
{{- if hasKey $named $pod }}{{ $no = append $no (printf "core.leaderPriority contains %s twice: list each pod once" $pod) }}{{ end -}}
{{- $_ := set $named $pod true -}}
{{- end -}}
{{- toYaml (concat $no (include "metastore.refuseBudget" . | fromYamlArray) (include "metastore.refusePeerUrl" . | fromYamlArray)) -}}
{{- end }}

{{/* Core refuses peers that are older than 0.4.0, so a new pod could not join them. The tag of an image may be any text, so the version
of the installed chart decides. */}}
{{- define "metastore.refuseOldMembers" -}}
{{- $no := list -}}
{{- with include "metastore.installed" . | fromJson -}}
{{- $chart := dig "metadata" "labels" "helm.sh/chart" "" . -}}
{{- $meet := and (gt (min .spec.replicas $.Values.replicaCount) 0) (gt (max .spec.replicas $.Values.replicaCount) 1) -}}
{{- if and $meet (regexMatch `-0\.[1-3]\.0(_.*)?$` $chart) -}}
{{- $no = append $no (printf "the StatefulSet %s is from the chart %s, and new pods cannot join members that are older than 0.4.0: first upgrade the chart and its images to 0.4.0, or stop all members (scale the StatefulSet to 0) and upgrade then (docs/operations/upgrade-notes.md#from-an-earlier-release)" .metadata.name $chart) -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{- define "metastore.refuseBudget" -}}
{{- $no := list -}}
{{- if include "metastore.hasBudget" . -}}
{{- $count := int .Values.replicaCount -}}
{{- $quorum := add (div $count 2) 1 -}}
{{- $least := include "metastore.text" .Values.pdb.minAvailable -}}
{{- $most := include "metastore.text" .Values.pdb.maxUnavailable -}}
{{- $given := $least | default $most | default "1" -}}
{{- $pods := trimSuffix "%" $given | int64 -}}
{{/* Kubernetes rounds both percentages up. */}}
{{- if hasSuffix "%" $given }}{{ $pods = div (add (mul $pods $count) 99) 100 }}{{ end -}}
{{- if and $least $most -}}
{{- $no = append $no "pdb.minAvailable and pdb.maxUnavailable are both set: a PodDisruptionBudget has one of them; remove the other" -}}
{{- else if and $least (lt $pods $quorum) -}}
{{- $no = append $no (printf "pdb.minAvailable is %s: evictions could leave fewer than the %d of %d members that a quorum needs; set it to %d or more, or remove it" $least $quorum $count $quorum) -}}
{{- else if and $most (lt (sub $count $pods) $quorum) -}}
{{- $no = append $no (printf "pdb.maxUnavailable is %s: evictions could leave fewer than the %d of %d members that a quorum needs; set it to %d or less, or remove it" $most $quorum $count (sub $count $quorum)) -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* Members store each other's peer URLs. A single member never uses its own. The scheme may change.

With a wrong clusterDomain no second member can join, so at most one pod is ready. The upgrade that corrects it must pass. A
release that is scaled to 0 shows nothing about its members, and is treated as a working one. */}}
{{- define "metastore.refusePeerUrl" -}}
{{- $no := list -}}
{{- $url := include "metastore.peerUrl" . | replace "https://" "http://" -}}
{{- with include "metastore.installed" . | fromJson -}}
{{- $hasPeers := or (gt (int (dig "status" "readyReplicas" 0 .)) 1) (not .spec.replicas) -}}
{{- if gt (max .spec.replicas $.Values.replicaCount) 1 -}}
{{- range (first .spec.template.spec.containers).env -}}
{{- if eq .name "METASTORE_INITIAL_ADVERTISE_PEER_URLS" -}}
{{- $was := toString .value | replace "https://" "http://" -}}
{{- if ne (regexFind ":[0-9]+$" $was) (regexFind ":[0-9]+$" $url) -}}
{{- $no = append $no (printf "containerPorts.peer has changed: the members know each other as %s; set it to the port of that URL" .value) -}}
{{- else if and $hasPeers (ne $was $url) -}}
{{- $no = append $no (printf "clusterDomain has changed: the members know each other as %s; set it to the domain of that URL" .value) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}
