# Runs one command inside the cluster. It needs the chart's operatorAccount and the Secret tidal-admin:
# see docs/deploy/kubernetes.md. Set the image, and the command in args.
apiVersion: v1
kind: ConfigMap
metadata: {name: tidal-operator, namespace: tidal}
data:
  config.toml: |
    version = 1
    current = "tidal"

    [clusters.tidal]
    endpoints = ["https://tidal.tidal.svc:8433"]
    ca   = "/tls/ca.crt"
    cert = "/tls/tls.crt"
    key  = "/tls/tls.key"
---
apiVersion: v1
kind: Pod
metadata: {name: tidal-operator, namespace: tidal}
spec:
  restartPolicy: Never
  serviceAccountName: tidal-operator
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: tidal
      image: registry.example.com/tidal:VERSION
      args: [roll, --driver, kubernetes, --yes]
      env: [{name: TIDAL_CONFIG, value: /etc/tidal/config.toml}]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: config, mountPath: /etc/tidal}
        - {name: tls, mountPath: /tls}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - name: config
      configMap: {name: tidal-operator}
    - name: tls
      secret: {secretName: tidal-admin, defaultMode: 288} # 0440
    - {name: tmp, emptyDir: {}}
