{{/* Values that are valid alone, but cannot work together or in this cluster. The programs check their settings again when they start. */}}

{{- define "metastore.refuse" -}}
{{- $_ := set .notes "choices" (include "metastore.missingChoices" . | fromYamlArray) -}}
{{/* These would only describe the consequences of a default that is refused. */}}
{{- $needless := ternary (list "NewKeys" "PeerJump" "KeptPeers") list (not (empty .notes.choices)) -}}
{{/* The check has removed a wrong auth.enabled, which is a choice once it is corrected. */}}
{{- if regexMatch `"auth(\.enabled)? is ` (toJson .notes.reasons) }}{{ $_ := set .notes "choices" list }}{{ end -}}
{{- range list "Members" "OldMembers" "Pod" "Times" "Sizes" "Limits" "Quotas" "Variables" "Ports" "Users" "NewKeys" "PeerJump" "KeptPeers"
  "Backup" "Restore" "Source" "SourceAccess" "Promotion" "StatefulSet" "ClaimTemplate" "EtcdClaims" -}}
{{- if has . $needless }}{{ continue }}{{ end -}}
{{- range include (print "metastore.refuse" .) $ | fromYamlArray }}{{ include "metastore.note" (list $ "reasons" .) }}{{ end -}}
{{- end -}}
{{- end }}

{{/* Objects and ports that exclude each other, and the time that the pod has to stop. */}}
{{- define "metastore.refusePod" -}}
{{- $values := .Values -}}
{{- $no := list -}}
{{- if eq $values.persistentVolumeClaimRetentionPolicy.whenScaled "Delete" -}}
{{- $no = append $no "persistentVolumeClaimRetentionPolicy.whenScaled is Delete: scaling to 0, as for a repair, would delete the data; set it to Retain" -}}
{{- end -}}
{{- if and (eq (toString $values.sidecar.native) "true") (semverCompare "<1.29-0" .Capabilities.KubeVersion.Version) -}}
{{- $no = append $no (printf "sidecar.native is true: Kubernetes %s has no native sidecars; set it to auto" .Capabilities.KubeVersion.Version) -}}
{{- end -}}
{{- if and $values.metrics.podMonitor.enabled $values.metrics.serviceMonitor.enabled -}}
{{- $no = append $no "metrics.podMonitor and metrics.serviceMonitor are both enabled: Prometheus would store each series twice; disable one" -}}
{{- end -}}
{{- if and $values.persistence.existingClaim (not $values.persistence.enabled) -}}
{{- $no = append $no (printf "persistence.existingClaim is %s, but persistence.enabled is false: the claim would not be used; enable it" $values.persistence.existingClaim) -}}
{{- end -}}
{{- if hasPrefix (printf "%s/" (trimSuffix "/" $values.persistence.mountPath)) $values.adminSocket -}}
{{- $no = append $no (printf "adminSocket is %s, inside persistence.mountPath: its volume would hide the data; set another directory" $values.adminSocket) -}}
{{- end -}}
{{- with $values.containerPorts -}}
{{- if lt (list (int .client) (int .peer) (int .sidecar) | uniq | len) 3 -}}
{{- $no = append $no (printf "containerPorts has client %d, peer %d and sidecar %d: the containers share their ports; choose three different ones" (int .client) (int .peer) (int .sidecar)) -}}
{{- end -}}
{{- end -}}
{{- if and $values.nodeAffinityPreset.type (not (and $values.nodeAffinityPreset.key $values.nodeAffinityPreset.values)) -}}
{{- $no = append $no "nodeAffinityPreset.type is set, but selects no nodes: set nodeAffinityPreset.key and nodeAffinityPreset.values" -}}
{{- end -}}
{{- if has $values.service.clientPortNameOverride (list "peer" "sidecar") -}}
{{- $no = append $no (printf "service.clientPortNameOverride is %s, the name of another port of the headless Service: choose a different name" $values.service.clientPortNameOverride) -}}
{{- end -}}
{{- if and (gt (len $values.service.ipFamilies) 1) (not (hasSuffix "DualStack" $values.service.ipFamilyPolicy)) -}}
{{- $no = append $no "service.ipFamilies lists two families: set service.ipFamilyPolicy to PreferDualStack or RequireDualStack" -}}
{{- end -}}
{{- if and (eq $values.dnsPolicy "None") (not $values.dnsConfig.nameservers) -}}
{{- $no = append $no "dnsPolicy is None, so the pods have no name server: set dnsConfig.nameservers" -}}
{{- end -}}
{{- $grace := int64 $values.terminationGracePeriodSeconds -}}
{{- $stop := include "metastore.stopSeconds" . | int64 -}}
{{- if gt $stop $grace -}}
{{- $no = append $no (printf "terminationGracePeriodSeconds is %d: core.preStopSeconds, core.shutdownGrace and 5 s for the last sync take %d; set it to that or more" $grace $stop) -}}
{{- end -}}
{{- if ge (include "metastore.text" $values.sidecar.shutdownGrace | default "25s" | include "metastore.seconds" | int64) $grace -}}
{{- $no = append $no (printf "sidecar.shutdownGrace is not below terminationGracePeriodSeconds, which is %d: the sidecar would be killed; write less" $grace) -}}
{{- end -}}
{{- $budget := mul $values.core.livenessProbe.periodSeconds $values.core.livenessProbe.failureThreshold -}}
{{- if and (eq $values.core.liveness "sidecar") (lt $budget 90) -}}
{{- $no = append $no (printf "core.liveness is sidecar and core.livenessProbe allows %d s: core would be killed when the sidecar restarts a few times, which takes 90 s; allow more" $budget) -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* Durations that must be longer than another one. */}}
{{- define "metastore.refuseTimes" -}}
{{- $no := list -}}
{{- range list
  (list "core.electionTimeout" "1000ms" 5 "core.heartbeatInterval" "100ms")
  (list "sidecar.observationMaxAge" "2500ms" 2 "sidecar.observeInterval" "1s") -}}
{{- $long := include "metastore.value" (list $ (index . 0)) | trim | default (index . 1) -}}
{{- $short := include "metastore.value" (list $ (index . 3)) | trim | default (index . 4) -}}
{{- if lt (include "metastore.number" (list $long "milliseconds") | int64) (mul (index . 2) (include "metastore.number" (list $short "milliseconds"))) -}}
{{- $no = append $no (printf "%s is %s: write at least %d times %s, which is %s" (index . 0) $long (index . 2) (index . 3) $short) -}}
{{- end -}}
{{- end -}}
{{- $window := include "metastore.text" .Values.sidecar.livenessWindow | trim | default "60s" -}}
{{- $age := include "metastore.text" .Values.sidecar.observationMaxAge | trim | default "2500ms" -}}
{{- if le (include "metastore.number" (list $window "duration") | int64) (include "metastore.number" (list $age "duration") | int64) -}}
{{- $no = append $no (printf "sidecar.livenessWindow is %s: write more than sidecar.observationMaxAge, which is %s" $window $age) -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* Memory and the ballast. */}}
{{- define "metastore.refuseSizes" -}}
{{- $no := list -}}
{{/* Core warns below its cache and 256 MiB (core/src/server/limits.rs), and so does NOTES.txt. Only less than its cache and
192 MiB is refused. To Kubernetes 0 is no limit. */}}
{{- $limit := dig "limits" "memory" "" .Values.core.resources | include "metastore.text" -}}
{{- $memory := include "metastore.bytes" $limit | int64 -}}
{{- $cache := include "metastore.bytes" (include "metastore.text" .Values.core.blockCacheBytes | default "64MiB") | int64 -}}
{{- if and (gt $memory 0) (lt (sub $memory 201326592) $cache) -}}
{{- $no = append $no (printf "core.resources.limits.memory is %s: core may need core.blockCacheBytes and 256 MiB, together %d MiB; set it to that or more" $limit (add (div $cache 1048576) 256)) -}}
{{- end -}}
{{- if or .Values.persistence.sharedFilesystem (not .Values.persistence.enabled) -}}
{{- $ballast := include "metastore.text" .Values.core.ballastBytes | trim | default "128MiB" -}}
{{- if ge (include "metastore.number" (list $ballast "bytes") | float64) (include "metastore.bytes" .Values.persistence.size | float64) -}}
{{- $no = append $no (printf "core.ballastBytes is %s, and persistence.size is only %s: no space is left for data; write a smaller ballast or a larger size" $ballast (include "metastore.text" .Values.persistence.size)) -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* Limits that say too little or too much, or that the programs refuse. A rate or a burst of 0 is removed, because it means none. */}}
{{- define "metastore.refuseLimits" -}}
{{- $no := list -}}
{{- range $name, $limits := dict "rateLimits" .Values.rateLimits "rateLimitsTrial" .Values.rateLimitsTrial -}}
{{- if gt (len $limits) 64 }}{{ $no = append $no (printf "%s has %d limits: write at most 64" $name (len $limits)) }}{{ end -}}
{{- $seen := dict }}{{ $fields := dict -}}
{{- if $limits }}{{ $fields = ($.Files.Get "files/schema.json" | fromJson).properties.rateLimits.items.properties }}{{ end -}}
{{- range $at, $limit := $limits -}}
{{- range list "qps" "bytesPerSecond" "burst" -}}
{{- if has (include "metastore.number" (list (get $limit .) "bytes")) (list "" "0") }}{{ $_ := unset $limit . }}{{ end -}}
{{- end -}}
{{- $rate := ternary "bytesPerSecond" "qps" (empty .qps) -}}
{{- if and .burst (get $limit $rate) -}}
{{- $_ := include "metastore.checkValue" (list $ (get $fields $rate) .burst (printf "%s[%d].burst" $name $at)) -}}
{{- end -}}
{{- $calls := .method | default .class | default "" | splitList "/" | last -}}
{{- if and .bytesPerSecond (eq (lower $calls) "watch") -}}
{{- $no = append $no (printf "%s[%d].bytesPerSecond is set, but the bytes of watches are never limited: set qps instead" $name $at) -}}
{{- end -}}
{{- $subject := list $calls $rate (empty .perClient) | toJson -}}
{{- if and $calls (get $limit $rate) (not (and .method .class)) -}}
{{- with get $seen $subject }}{{ $no = append $no (printf "%s: limits %d and %d both set %s for %s: remove one of them" $name . (add $at 1) $rate $calls) }}{{ end -}}
{{- $_ := set $seen $subject (add $at 1) -}}
{{- end -}}
{{- range $pair := list (list "method" "class" "its calls") (list "qps" "bytesPerSecond" "its rate") -}}
{{- $one := not (empty (get $limit (index $pair 0))) -}}
{{- if eq $one (not (empty (get $limit (index $pair 1)))) -}}
{{- $no = append $no (printf "%s: limit %d has %s: set one of them for %s" $name (add $at 1) (printf (ternary "%s and %s" "neither %s nor %s" $one) (index $pair 0) (index $pair 1)) (index $pair 2)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* Quotas without a limit, and repeated prefixes. Only the programs notice a repetition that an escape hides. */}}
{{- define "metastore.refuseQuotas" -}}
{{- $no := list -}}
{{- range $name, $quotas := dict "prefixQuotas" .Values.prefixQuotas "prefixQuotasTrial" .Values.prefixQuotasTrial -}}
{{- if gt (len $quotas) 256 }}{{ $no = append $no (printf "%s has %d quotas: write at most 256" $name (len $quotas)) }}{{ end -}}
{{- range $at, $quota := $quotas -}}
{{- if hasSuffix "=" (include "metastore.quota" $quota) -}}
{{- $no = append $no (printf "%s: quota %d has neither bytes nor keys: set at least one of them" $name (add $at 1)) -}}
{{- end -}}
{{- range slice $quotas 0 $at -}}
{{- if eq .prefix $quota.prefix -}}
{{- $no = append $no (printf "%s: the prefix %s has two quotas: write bytes and keys in one of them, and remove the other" $name .prefix) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}

{{/* Variables that the chart sets itself: in extraEnvVars they would override it. An unknown variable stops the programs, but the chart
can recognize one only if it begins with METASTORE_DISK_, because they accept the names of etcd's other flags. */}}
{{- define "metastore.refuseVariables" -}}
{{- $no := list -}}
{{- $rows := (include "metastore.variables" . | fromYaml).variables -}}
{{- range $where, $variables := dict "extraEnvVars" .Values.extraEnvVars
  "core.extraEnvVars" .Values.core.extraEnvVars "sidecar.extraEnvVars" .Values.sidecar.extraEnvVars
  "backup.extraEnvVars" .Values.backup.extraEnvVars -}}
{{- range $variables -}}
{{- $row := index $rows .name -}}
{{- if and $row (not $row.extra) -}}
{{- $no = append $no (printf "%s: %s is set by the chart: %s" $where .name (ternary (printf "set %s instead" $row.value) (default "" $row.chart) (hasKey $row "value"))) -}}
{{- else if and (not $row) (hasPrefix "METASTORE_DISK_" .name) -}}
{{- $no = append $no (printf "%s: metastore has no variable %s, so the pods would not start: remove it; to stop writes before the disk is full, set core.quotaBackendBytes" $where .name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $no -}}
{{- end }}
