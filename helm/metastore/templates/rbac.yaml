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
  {{- if include "metastore.replacesFirstPod" . }}
  # Pod 0 has no peer port, so the sidecar of a new pod replaces it, once. The next upgrade removes this rule.
  - apiGroups: [""]
    resources: [pods]
    resourceNames: ["{{ $name }}-0"]
    verbs: [get, delete]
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
