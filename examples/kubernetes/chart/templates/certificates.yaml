{{- if .Values.tls.certManager.enabled }}
{{- $issuer := .Values.tls.certManager.issuerRef | default (dict "name" (print .Release.Name "-ca")) }}
{{- if not .Values.tls.certManager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "tidal.metadata" (list . "-self-signed") }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "tidal.metadata" (list . "-ca") }}
spec:
  secretName: {{ .Release.Name }}-ca
  issuerRef: {name: {{ .Release.Name }}-self-signed}
  isCA: true
  commonName: {{ .Release.Name }}-ca
  duration: 87600h
  privateKey: {algorithm: ECDSA, rotationPolicy: Never} # a new key would invalidate all certificates at once
---
apiVersion: cert-manager.io/v1
kind: Issuer
{{ include "tidal.metadata" (list . "-ca") }}
spec:
  ca: {secretName: {{ .Release.Name }}-ca}
---
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "tidal.metadata" (list . "") }}
spec:
  secretName: {{ include "tidal.secret" . }}
  issuerRef: {{ toJson $issuer }}
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  uris: ["spiffe://{{ .Release.Name }}/node/*"]
  dnsNames:
    - "*.{{ include "tidal.peers" . }}"
    - {{ include "tidal.service" . }}
    - {{ include "tidal.service" . }}.{{ .Values.clusterDomain }}
    - localhost
  ipAddresses: [127.0.0.1]
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "tidal.metadata" (list . "-admin") }}
spec:
  secretName: {{ .Release.Name }}-admin
  issuerRef: {{ toJson $issuer }}
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  usages: [digital signature, client auth]
  uris: ["spiffe://{{ .Release.Name }}/role/admin/admin"]
{{- if and (.Values.archive).location (not .Values.archive.tlsSecretName) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
{{ include "tidal.metadata" (list . "-archive") }}
spec:
  secretName: {{ .Release.Name }}-archive
  issuerRef: {{ toJson $issuer }}
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  usages: [digital signature, client auth]
  uris: ["spiffe://{{ .Release.Name }}/role/reader/archive"]
{{- end }}
{{- end }}
