{{- $pod := include "tidal.pod" . }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- include "tidal.check" (dict "root" . "live" $live "checksum" (sha256sum $pod)) -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "tidal.metadata" (list . "") }}
  annotations:
    checksum/pod: {{ sha256sum $pod }}
    {{- with $live.metadata }}
    tidal/checked: {{ .uid }}/{{ .generation }}/{{ $.Release.Revision }} # for the admission policy
    {{- end }}
spec:
  # Before you lower this, run `tidal node remove` for the pods with the highest numbers.
  replicas: {{ .Values.replicas }}
  serviceName: {{ .Release.Name }}-peers
  podManagementPolicy: Parallel # no founder is ready without the others
  updateStrategy: {type: {{ .Values.updateStrategy }}}
  selector:
    matchLabels: {{ include "tidal.labels" . }}
  template:
    {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
