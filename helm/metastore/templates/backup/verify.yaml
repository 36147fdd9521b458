{{- include "metastore.prepare" . -}}
{{- if and .Values.backup.url .Values.backup.verify.enabled }}
{{- $name := include "metastore.verifyName" . }}
{{- $verify := .Values.backup.verify }}
{{- $access := include "metastore.storeAccess" (list . "verify") | fromYaml }}
{{- $members := include "metastore.selector" . | fromYaml }}
{{- $selector := merge (dict "app.kubernetes.io/component" "verify") $members }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "metastore.metadata" (list . $name "verify" dict dict) | nindent 2 }}
spec:
  schedule: {{ $verify.schedule | quote }}
  concurrencyPolicy: Forbid
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 2
  jobTemplate:
    spec:
      backoffLimit: 1
      activeDeadlineSeconds: {{ include "metastore.text" $verify.activeDeadlineSeconds }}
      template:
        metadata:
          labels:
            {{- merge dict $selector (include "metastore.identityLabels" . | fromYaml) .Values.podLabels .Values.commonLabels | toYaml | nindent 12 }}
          {{- with merge dict .Values.podAnnotations .Values.commonAnnotations }}
          annotations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          restartPolicy: Never
          # For its workload identity.
          serviceAccountName: {{ include "metastore.serviceAccount" . | quote }}
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- with include "metastore.pullSecrets" . }}{{ nindent 10 . }}{{ end }}
          {{- if .Values.podSecurityContext.enabled }}
          securityContext:
            {{- omit .Values.podSecurityContext "enabled" | toYaml | nindent 12 }}
          {{- end }}
          {{- range $field, $value := pick .Values "nodeSelector" "tolerations" "runtimeClassName" "dnsPolicy" "dnsConfig" }}
          {{- if $value }}{{ dict $field $value | toYaml | nindent 10 }}{{ end }}
          {{- end }}
          {{- if .Values.backup.existingClaim }}
          # A ReadWriteOnce volume is attached to a member's node.
          affinity:
            podAffinity:
              preferredDuringSchedulingIgnoredDuringExecution:
                - weight: 100
                  podAffinityTerm:
                    topologyKey: kubernetes.io/hostname
                    labelSelector:
                      matchLabels:
                        {{- toYaml $members | nindent 24 }}
          {{- end }}
          containers:
            - name: verify
              image: {{ include "metastore.image" (list . .Values.core.image (default .Chart.AppVersion .Values.image.tag)) | quote }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              {{- with include "metastore.containerSecurity" . }}{{ nindent 14 . }}{{ end }}
              args: [verify, --scratch, /scratch]
              terminationMessagePolicy: FallbackToLogsOnError
              env:
                - name: METASTORE_BACKUP_URL
                  value: {{ replace "$" "$$" .Values.backup.url | quote }}
                {{- with $access.env }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              {{- with $access.envFrom }}
              envFrom:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              resources:
                {{- toYaml $verify.resources | nindent 16 }}
              volumeMounts:
                - name: scratch
                  mountPath: /scratch
                {{- with $access.mounts }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
          volumes:
            - name: scratch
              {{- include "metastore.scratchVolume" . | nindent 14 }}
            {{- with $access.volumes }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "metastore.metadata" (list . $name "verify" dict dict) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
    {{- include "metastore.dnsEgress" . | nindent 4 }}
    {{- with include "metastore.meshControlEgress" . }}{{ nindent 4 . }}{{ end }}
    {{- with concat (include "metastore.storeEgress" . | fromYamlArray) .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
