{{/* What a service mesh needs in a NetworkPolicy (docs/deploy/kubernetes.md#service-meshes). */}}

{{/* The port through which the mesh tunnels all connections between its pods. Empty: they keep their own ports. */}}
{{- define "metastore.meshTunnel" -}}
{{- get (dict "istio-ambient" 15008 "linkerd" 4143) .Values.networkPolicy.serviceMesh.type -}}
{{- end }}

{{/* Takes (list root direction peers): the rule for the tunnel `from` or `to` these peers. */}}
{{- define "metastore.meshTunnelRule" -}}
{{- with include "metastore.meshTunnel" (index . 0) -}}
{{- dict "ports" (list (dict "port" (int .) "protocol" "TCP")) (index $ 1) (index $ 2) | list | toYaml -}}
{{- end -}}
{{- end }}

{{/* A proxy inside the pod connects to the mesh's control plane. In ambient mode the proxy is outside the pod. */}}
{{- define "metastore.meshControlEgress" -}}
{{- $mesh := .Values.networkPolicy.serviceMesh -}}
{{- with get (dict "istio" (list 15012) "linkerd" (list 8080 8086 8090)) $mesh.type -}}
- ports:
    {{- range . }}
    - {port: {{ . }}, protocol: TCP}
    {{- end }}
  to:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: {{ $mesh.namespace | default (ternary "linkerd" "istio-system" (eq $mesh.type "linkerd")) | quote }}
{{- end -}}
{{- end }}

{{/* In ambient mode, kubelet's probes arrive from these link-local addresses instead of the node's. */}}
{{- define "metastore.meshProbeIngress" -}}
{{- if eq .Values.networkPolicy.serviceMesh.type "istio-ambient" -}}
- ports:
    - {port: {{ .Values.containerPorts.sidecar }}, protocol: TCP}
  from:
    - ipBlock: {cidr: 169.254.7.127/32}
    - ipBlock: {cidr: "fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128"}
{{- end -}}
{{- end }}
