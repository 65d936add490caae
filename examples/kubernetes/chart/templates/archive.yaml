{{- /* With --reuse-values, a release of an earlier chart has none of the defaults. */}}
{{- $archive := .Values.archive | default dict }}
{{- if $archive.location }}
{{- /* Its own labels keep it out of the Services and the disruption budget of the nodes. */}}
{{- $labels := dict "app.kubernetes.io/name" "tidal-archive" "app.kubernetes.io/instance" .Release.Name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-archive
  namespace: {{ quote .Release.Namespace }}
  labels: {{ toJson $labels }}
spec:
  {{- if $archive.claimName }}
  strategy: {type: Recreate} # a second pod may not get the volume
  {{- else }}
  # The old pod stays until the new one has stored its base, so that no moment lies between their runs.
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  {{- end }}
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ toJson $labels }}
    spec:
      {{- range $key, $value := merge (pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName") (pick $archive "serviceAccountName") }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false # they would add TIDAL_* variables
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: archive
          image: {{ .Values.image.repository }}:{{ .Values.image.tag }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - backup
            - run
            - {{ quote $archive.location }}
            - --recipient={{ required "set archive.recipient to the key that `tidal backup keygen` prints" $archive.recipient }}
            - --keep={{ $archive.keep | default "14d" }}
            - --endpoint=https://{{ include "tidal.service" . }}:8433
            - --dir=/tls
            - --metrics-listen=:9434
            {{- range $archive.args }}
            - {{ quote . }}
            {{- end }}
          {{- with $archive.bucketSecretName }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports: [{name: metrics, containerPort: 9434}]
          readinessProbe: {httpGet: {path: /health, port: metrics}, periodSeconds: 5}
          resources: {{ toJson ($archive.resources | default dict) }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tls, mountPath: /tls, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if $archive.claimName }}
            - {name: archive, mountPath: /archive}
            {{- end }}
      volumes:
        - name: tls
          secret: {secretName: {{ $archive.tlsSecretName | default (print .Release.Name "-archive") }}, defaultMode: 288} # 0440
        - {name: tmp, emptyDir: {}}
        {{- with $archive.claimName }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
{{- if .Values.metrics.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}-archive
  namespace: {{ quote .Release.Namespace }}
  labels: {{ toJson (merge (deepCopy $labels) (.Values.metrics.podMonitorLabels | default dict)) }}
spec:
  selector:
    matchLabels: {{ toJson $labels }}
  podMetricsEndpoints:
    - port: metrics
      relabelings:
        - {targetLabel: job, replacement: archive/{{ .Release.Namespace }}/{{ .Release.Name }}}
{{- end }}
{{- end }}
