{{- include "metastore.prepare" . -}}
{{- $name := include "metastore.fullname" . }}
apiVersion: v1
kind: Pod
metadata:
  {{- include "metastore.metadata" (list . (printf "%s-test" $name) "test" (dict
    "helm.sh/hook" "test"
    "helm.sh/hook-delete-policy" "before-hook-creation") dict) | nindent 2 }}
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 120
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with include "metastore.pullSecrets" . }}{{ nindent 2 . }}{{ end }}
  {{- if .Values.podSecurityContext.enabled }}
  securityContext:
    {{- omit .Values.podSecurityContext "enabled" | toYaml | nindent 4 }}
  {{- end }}
  containers:
    - name: client
      image: {{ include "metastore.image" (list . .Values.test.image .Values.test.image.tag) | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      {{- with include "metastore.containerSecurity" . }}{{ nindent 6 . }}{{ end }}
      env:
        - name: ETCDCTL_ENDPOINTS
          value: http://{{ include "metastore.serviceHost" . }}:{{ .Values.service.ports.client }}
        # A key of its own: the test reads and deletes nothing else.
        - name: KEY
          value: metastore-helm-test/{{ $name }}
        - name: VALUE
          value: written by helm test at revision {{ .Release.Revision }}
      command: [/bin/sh, -ceu]
      args:
        - |
          {{- .Files.Get "files/test.sh" | trim | nindent 10 }}
      resources:
        {{- toYaml .Values.test.resources | nindent 8 }}
