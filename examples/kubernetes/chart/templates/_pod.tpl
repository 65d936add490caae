{{- define "tidal.pod" -}}
metadata:
  labels: {{ include "tidal.labels" . }}
  annotations:
    checksum/config: {{ include (print .Template.BasePath "/configmap.yaml") . | sha256sum }}
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  terminationGracePeriodSeconds: 60
  automountServiceAccountToken: false
  enableServiceLinks: false # they would add TIDAL_* variables
  {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: {{ .Values.spread.zones }}
      labelSelector:
        matchLabels: {{ include "tidal.labels" . }}
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: {{ .Values.spread.machines }}
      labelSelector:
        matchLabels: {{ include "tidal.labels" . }}
  # The scheduler skips both constraints on machines without a zone label.
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{ include "tidal.labels" . }}
  containers:
    - name: tidal
      image: {{ required "set image.repository to where you have pushed the image" .Values.image.repository }}:{{ required "set image.tag" .Values.image.tag }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [serve, --config, /etc/tidal/tidal.toml, --log-format, json]
      terminationMessagePolicy: FallbackToLogsOnError
      env:
        - name: TIDAL_NODE_ID
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        - name: TIDAL_NODE_ADVERTISE
          value: https://$(TIDAL_NODE_ID).{{ include "tidal.peers" . }}:8433
        {{- if not .Values.env.TIDAL_NODE_ZONE }}
        - name: TIDAL_NODE_ZONE
          valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
        {{- end }}
        {{- range $name, $value := .Values.env }}
        - {name: {{ $name }}, value: {{ quote $value }}}
        {{- end }}
      ports:
        - {name: https, containerPort: 8433}
        {{- if .Values.metrics.enabled }}
        - {name: metrics, containerPort: 9433}
        {{- end }}
      # The Service must drop a stopping node within node.drain_delay, 5 s.
      readinessProbe:
        httpGet: {path: /health, port: https, scheme: HTTPS}
        periodSeconds: 1
        timeoutSeconds: 3
        failureThreshold: 2
      # A node is live while its storage opens, so it needs no startup probe.
      livenessProbe:
        httpGet: {path: /health/live, port: https, scheme: HTTPS}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/tidal}
        - {name: config, mountPath: /etc/tidal, readOnly: true}
        - {name: tls, mountPath: /tls, readOnly: true}
        - {name: data, mountPath: /tmp, subPath: tmp} # kubectl drain refuses a pod with an emptyDir
  volumes:
    - name: config
      configMap: {name: {{ .Release.Name }}}
    - name: tls
      secret: {secretName: {{ include "tidal.secret" . }}, defaultMode: 288} # 0440
{{- end }}
