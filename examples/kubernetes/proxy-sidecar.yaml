# An application with tidal proxy beside it, at 127.0.0.1:2379. It needs the Secret billing-tidal: see docs/develop/connect.md.
# Set the image, and replace the container app with your own.
apiVersion: v1
kind: Pod
metadata: {name: billing, namespace: tidal}
spec:
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  initContainers:
    - name: proxy
      image: registry.example.com/tidal:VERSION
      restartPolicy: Always # a sidecar: it starts before the application, and stops after it
      # Only this pod reaches its loopback address, so the proxy serves every user. With hostNetwork, name the user's id instead.
      args: [proxy, --dir, /tls, --endpoint, "https://tidal.tidal.svc:8433", --allow-user, "*"]
      startupProbe: # reads a table of the application: the kubelet cannot reach a loopback port itself
        exec: {command: [tidal, rows, list, invoices, --limit, "1", --endpoint, "http://127.0.0.1:2379"]}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 150
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: tls, mountPath: /tls}
  containers:
    - name: app
      image: registry.example.com/tidal:VERSION
      args: [rows, watch, invoices, --endpoint, "http://127.0.0.1:2379"]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
  volumes:
    - name: tls
      secret: {secretName: billing-tidal, defaultMode: 288} # 0440
