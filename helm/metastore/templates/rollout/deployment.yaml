{{- include "metastore.prepare" . -}}
{{- /* The controller must start when the members cannot, so it uses none of their variables, volumes, init containers and affinity. */}}
{{- if include "metastore.hasRollout" . }}
{{- $name := include "metastore.rolloutName" . }}
{{- $port := include "metastore.text" .Values.containerPorts.sidecar }}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "metastore.metadata" (list . $name "rollout" dict dict) | nindent 2 }}
spec:
  replicas: 1
  strategy:
    type: Recreate
  progressDeadlineSeconds: {{ include "metastore.rolloutDeadline" . }}
  revisionHistoryLimit: 2
  selector:
    matchLabels:
      {{- include "metastore.rolloutSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "metastore.rolloutSelector" . | fromYaml) .Values.rollout.podLabels .Values.commonLabels | toYaml | nindent 8 }}
      annotations:
        {{- /* Scaling replaces this pod, so that `helm upgrade --wait` also waits for new members. */}}
        {{- $own := dict "metastore/replicas" (include "metastore.text" .Values.replicaCount) }}
        {{- merge $own .Values.rollout.podAnnotations .Values.commonAnnotations | toYaml | nindent 8 }}
    spec:
      serviceAccountName: {{ $name | quote }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with include "metastore.pullSecrets" . }}{{ nindent 6 . }}{{ end }}
      terminationGracePeriodSeconds: 5
      {{- if .Values.podSecurityContext.enabled }}
      securityContext:
        {{- omit .Values.podSecurityContext "enabled" | toYaml | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations:
        # The pod has no state, so it leaves a failed node early. The first toleration that matches a taint applies.
        {{- range list "not-ready" "unreachable" }}
        - key: node.kubernetes.io/{{ . }}
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 20
        {{- end }}
        {{- with .Values.tolerations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      containers:
        - name: rollout
          image: {{ include "metastore.image" (list . .Values.sidecar.image (default .Chart.AppVersion .Values.image.tag)) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- with include "metastore.containerSecurity" . }}{{ nindent 10 . }}{{ end }}
          args:
            - rollout
            - --stateful-set
            - {{ include "metastore.fullname" . | quote }}
            - --port
            - {{ $port | quote }}
            - --template
            - {{ include "metastore.templateHash" . | quote }}
          {{- $level := .Values.sidecar.logLevel | default .Values.logLevel }}
          {{- if or $level .Values.logFormat }}
          env:
            {{- range $variable, $text := dict "METASTORE_LOG_LEVEL" $level "METASTORE_LOG_FORMAT" .Values.logFormat }}
            {{- if $text }}
            - name: {{ $variable }}
              value: {{ $text | quote }}
            {{- end }}
            {{- end }}
          {{- end }}
          ports:
            - name: rollout
              containerPort: {{ $port }}
              protocol: TCP
          readinessProbe:
            httpGet:
              path: /readyz
              port: {{ $port }}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet:
              path: /livez
              port: {{ $port }}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          {{- /* A quota or a LimitRange that admits the sidecar also admits the controller. */}}
          {{- with .Values.rollout.resources | default .Values.sidecar.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: token
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      volumes:
        - name: token
          {{- include "metastore.tokenVolume" . | nindent 10 }}
{{- end }}
