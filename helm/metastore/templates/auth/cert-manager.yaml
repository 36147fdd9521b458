{{- include "metastore.prepare" . -}}
{{- $name := include "metastore.fullname" . }}
{{- if and .Values.auth.certManager.enabled (or .auth.client.ownCA .auth.peer.ownCA) }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "metastore.metadata" (list . (print $name "-self-signed") "member" dict dict) | nindent 2 }}
spec:
  selfSigned: {}
{{- end }}
{{- range $port := list "client" "peer" }}
{{- $plan := get $.auth $port }}
{{- if eq (toString $plan.source) "cert-manager" }}
{{- $issuer := (get $.Values.auth $port).issuerRef }}
{{- if $plan.ownCA }}
{{- $ca := printf "%s-%s-issuer" $name $port }}
{{- $issuer = dict "kind" "Issuer" "name" $ca }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "metastore.metadata" (list $ $ca "member" dict dict) | nindent 2 }}
spec:
  secretName: {{ $ca }}
  commonName: {{ $name }}-{{ $port }}-ca
  isCA: true
  duration: 87600h
  # The renewed CA has the same key, so certificates of both are good for both.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {kind: Issuer, name: {{ $name }}-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "metastore.metadata" (list $ $ca "member" dict dict) | nindent 2 }}
spec:
  ca:
    secretName: {{ $ca }}
{{- end }}
{{- range $secret, $leaf := include "metastore.leaves" (list $ $port) | fromJson }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "metastore.metadata" (list $ $secret "member" dict dict) | nindent 2 }}
spec:
  secretName: {{ $secret }}
  commonName: {{ $leaf.commonName }}
  {{- with $leaf.hosts }}
  dnsNames: {{ toJson . }}
  {{- end }}
  {{- with $leaf.addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  usages: {{ prepend $leaf.usages "digital signature" | toJson }}
  duration: {{ $.Values.auth.certManager.duration }}
  privateKey: {{ toJson $.Values.auth.certManager.privateKey }}
  issuerRef: {{ toJson $issuer }}
{{- end }}
{{- end }}
{{- end }}
