{{- include "metastore.prepare" . -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "metastore.metadata" (list . (include "metastore.headless" .) "headless" .Values.service.headless.annotations dict) | nindent 2 }}
spec:
  clusterIP: None
  # Members and operators must find a pod that is not ready: it may need them to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "metastore.selector" . | nindent 4 }}
  ports:
    - name: client
      port: {{ .Values.containerPorts.client }}
      targetPort: client
    - name: peer
      port: {{ .Values.containerPorts.peer }}
      targetPort: {{ .Values.containerPorts.peer }}
    - name: sidecar
      port: {{ .Values.containerPorts.sidecar }}
      targetPort: {{ .Values.containerPorts.sidecar }}
