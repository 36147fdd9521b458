{{- include "metastore.prepare" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "metastore.metadata" (list . (include "metastore.fullname" .) "member" dict dict) | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "metastore.headless" . | quote }}
  # Members need each other to become ready, so they start in parallel.
  podManagementPolicy: Parallel
  minReadySeconds: {{ include "metastore.text" .Values.minReadySeconds }}
  updateStrategy:
    type: {{ .Values.updateStrategy.type }}
  persistentVolumeClaimRetentionPolicy:
    {{- pick .Values.persistentVolumeClaimRetentionPolicy "whenDeleted" "whenScaled" | toYaml | nindent 4 }}
  selector:
    matchLabels:
      {{- include "metastore.selector" . | nindent 6 }}
  # Nothing in the template may depend on replicaCount: scaling must not restart a pod.
  template:
    metadata:
      labels:
        {{- merge (include "metastore.selector" . | fromYaml) (include "metastore.identityLabels" . | fromYaml) .Values.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      {{- /* The next upgrade reads the step and the restore from the pods. */}}
      {{- $own := ternary (dict "metastore/peer-tls" (include "metastore.peerStep" .)) dict (not (empty .auth.peer)) }}
      {{- with include "metastore.restoreDigest" . }}{{ $_ := set $own "metastore/restore" . }}{{ end }}
      {{- with merge $own .Values.podAnnotations .Values.commonAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "metastore.serviceAccount" . | quote }}
      automountServiceAccountToken: false
      # Kubernetes would set METASTORE_ variables for a Service named metastore.
      enableServiceLinks: false
      {{- with include "metastore.pullSecrets" . }}{{ nindent 6 . }}{{ end }}
      terminationGracePeriodSeconds: {{ include "metastore.text" .Values.terminationGracePeriodSeconds }}
      {{- if .Values.podSecurityContext.enabled }}
      securityContext:
        {{- omit .Values.podSecurityContext "enabled" | toYaml | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.schedulerName }}
      schedulerName: {{ . | quote }}
      {{- end }}
      {{- with .Values.runtimeClassName }}
      runtimeClassName: {{ . | quote }}
      {{- end }}
      affinity:
        {{- include "metastore.affinity" . | nindent 8 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- include "metastore.spread" . | nindent 8 }}
      {{- $native := include "metastore.native" . }}
      {{- if or $native .Values.initContainers }}
      initContainers:
        {{- if $native }}
        - {{ include "metastore.sidecar" . | nindent 10 | trim }}
        {{- end }}
        {{- with .Values.initContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - {{ include "metastore.core" . | nindent 10 | trim }}
        {{- if not $native }}
        - {{ include "metastore.sidecar" . | nindent 10 | trim }}
        {{- end }}
        {{- with .Values.sidecars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: admin
          emptyDir:
            medium: Memory
            sizeLimit: 1Mi
        - name: run
          configMap:
            name: {{ include "metastore.fullname" . }}-run
        - name: tmp
          emptyDir:
            sizeLimit: 16Mi
        {{- if .Values.rbac.create }}
        - name: sidecar-token
          projected:
            sources:
              - serviceAccountToken:
                  path: token
                  expirationSeconds: 3600
              - configMap:
                  name: kube-root-ca.crt
                  items:
                    - key: ca.crt
                      path: ca.crt
              - downwardAPI:
                  items:
                    - path: namespace
                      fieldRef:
                        fieldPath: metadata.namespace
        {{- end }}
        {{- if not .Values.persistence.enabled }}
        - name: data
          emptyDir: {}
        {{- else if .Values.persistence.existingClaim }}
        - name: data
          persistentVolumeClaim:
            claimName: {{ .Values.persistence.existingClaim | quote }}
        {{- end }}
        {{- with include "metastore.coreSecrets" . | fromYaml }}
        {{- include "metastore.secretVolumes" (list $ .) | trim | nindent 8 }}
        {{- end }}
        {{- $ofCore := include "metastore.storeAccess" (list . "core") | fromYaml }}
        {{- with concat $ofCore.volumes (include "metastore.storeAccess" (list . "sidecar") | fromYaml).volumes | uniq }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  {{- if and .Values.persistence.enabled (not .Values.persistence.existingClaim) }}
  volumeClaimTemplates:
    # Kubernetes refuses any change below, so there are no labels with the chart's version.
    - metadata:
        name: data
        labels:
          {{- merge (include "metastore.selector" . | fromYaml) .Values.persistence.labels | toYaml | nindent 10 }}
        {{- with .Values.persistence.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes:
          {{- toYaml .Values.persistence.accessModes | nindent 10 }}
        {{- with coalesce .Values.persistence.storageClass .Values.global.storageClass .Values.global.defaultStorageClass }}
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ coalesce .Values.persistence.claimTemplateSize .Values.persistence.size | include "metastore.text" | quote }}
        {{- with .Values.persistence.selector }}
        selector:
          {{- toYaml . | nindent 10 }}
        {{- end }}
  {{- end }}
