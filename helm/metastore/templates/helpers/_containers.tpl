{{/* The two containers. A probe restarts the container in which it is defined. The probes of core ask the sidecar's port. */}}

{{- define "metastore.core" -}}
{{- $probes := include "metastore.text" .Values.containerPorts.sidecar -}}
name: core
image: {{ include "metastore.image" (list . .Values.core.image (default .Chart.AppVersion .Values.image.tag)) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- with include "metastore.containerSecurity" . }}{{ nindent 0 . }}{{ end }}
{{ include "metastore.env" (list . "core") }}
ports:
  - name: client
    containerPort: {{ .Values.containerPorts.client }}
  - name: peer
    containerPort: {{ .Values.containerPorts.peer }}
startupProbe:
  httpGet:
    path: /startup
    port: {{ $probes }}
  periodSeconds: {{ include "metastore.text" .Values.core.startupProbe.periodSeconds }}
  timeoutSeconds: {{ include "metastore.text" .Values.core.startupProbe.timeoutSeconds }}
  failureThreshold: {{ include "metastore.startupFailures" . }}
readinessProbe:
  httpGet:
    path: /readiness
    port: {{ $probes }}
  {{- toYaml .Values.core.readinessProbe | nindent 2 }}
{{- if ne .Values.core.liveness "disabled" }}
livenessProbe:
  {{- if eq .Values.core.liveness "exec" }}
  exec:
    command: [/usr/local/bin/metastore-core, probe, live]
  {{- else }}
  httpGet:
    path: /liveness
    port: {{ $probes }}
  {{- end }}
  {{- toYaml .Values.core.livenessProbe | nindent 2 }}
{{- end }}
{{- if .Values.core.preStopSeconds }}
lifecycle:
  preStop:
    exec:
      command: [/usr/local/bin/metastore-core, prestop, {{ include "metastore.text" .Values.core.preStopSeconds | quote }}]
{{- end }}
{{- with .Values.core.resources }}
resources:
  {{- toYaml . | nindent 2 }}
{{- end }}
volumeMounts:
  - name: data
    mountPath: {{ .Values.persistence.mountPath }}
  - name: admin
    mountPath: {{ dir .Values.adminSocket }}
  - name: tmp
    mountPath: /tmp
{{- with include "metastore.coreSecrets" . | fromYaml }}
  {{- include "metastore.secretMounts" . | trim | nindent 2 }}
{{- end }}
{{- with (include "metastore.storeAccess" (list . "core") | fromYaml).mounts }}
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.core.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The probes of the sidecar do not depend on core: a dead core must not restart the sidecar. */}}
{{- define "metastore.sidecar" -}}
{{- $port := include "metastore.text" .Values.containerPorts.sidecar -}}
name: sidecar
image: {{ include "metastore.image" (list . .Values.sidecar.image (default .Chart.AppVersion .Values.image.tag)) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- if include "metastore.native" . }}
restartPolicy: Always
{{- end }}
{{- with include "metastore.containerSecurity" . }}{{ nindent 0 . }}{{ end }}
{{ include "metastore.env" (list . "sidecar") }}
ports:
  - name: sidecar
    containerPort: {{ $port }}
startupProbe:
  httpGet:
    path: /sidecar/livez
    port: {{ $port }}
  {{- toYaml .Values.sidecar.startupProbe | nindent 2 }}
livenessProbe:
  httpGet:
    path: /sidecar/livez
    port: {{ $port }}
  {{- toYaml .Values.sidecar.livenessProbe | nindent 2 }}
{{- with .Values.sidecar.resources }}
resources:
  {{- toYaml . | nindent 2 }}
{{- end }}
volumeMounts:
  {{- /* At the same path as in core, which names the files of a backup by it. */}}
  - name: data
    mountPath: {{ .Values.persistence.mountPath }}
    readOnly: true
  - name: admin
    mountPath: {{ dir .Values.adminSocket }}
  - name: run
    mountPath: /etc/metastore
    readOnly: true
  - name: tmp
    mountPath: /tmp
{{- if .Values.rbac.create }}
  - name: sidecar-token
    mountPath: /var/run/secrets/kubernetes.io/serviceaccount
    readOnly: true
{{- end }}
{{- with (include "metastore.storeAccess" (list . "sidecar") | fromYaml).mounts }}
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "metastore.containerSecurity" -}}
{{- if .Values.containerSecurityContext.enabled -}}
securityContext:
  {{- omit .Values.containerSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- end }}
