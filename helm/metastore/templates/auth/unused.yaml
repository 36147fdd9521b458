{{- include "metastore.prepare" . -}}
{{- /* A kept Secret that these values do not use still gets the record, or a reinstallation would believe an outdated one. */}}
{{- range $name := include "metastore.recordingSecrets" . | fromJsonArray }}
{{- $isUsed := or (eq $name (toString $.auth.root.secret)) (and (hasSuffix "-peer-ca" $name) (eq (toString $.auth.peer.source) "chart")) }}
{{- if not $isUsed }}
{{- $kept := include "metastore.installedSecret" (list $ $name) | fromJson }}
{{- $annotations := dig "metadata" "annotations" dict $kept }}
{{- if and (hasKey $annotations "metastore/access") (eq (get $annotations "meta.helm.sh/release-name") $.Release.Name) }}
{{- include "metastore.secret" (list $ $name $kept.type dict $kept.data) }}
{{- end }}
{{- end }}
{{- end }}
