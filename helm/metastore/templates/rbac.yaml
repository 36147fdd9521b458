{{- include "metastore.prepare" . -}}
{{- if .Values.rbac.create }}
{{- $name := include "metastore.fullname" . }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "metastore.metadata" (list . $name "member" dict dict) | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name | quote }}]
    verbs: [get, list, watch]
  {{- with include "metastore.clusterConfigMap" . }}
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ quote . }}]
    verbs: [get, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "metastore.metadata" (list . $name "member" dict dict) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ include "metastore.serviceAccount" . | quote }}
    namespace: {{ include "metastore.namespace" . | quote }}
{{- end }}
