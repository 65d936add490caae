# Runs `tidal cluster recover` on the volume of a surviving pod: see docs/deploy/kubernetes.md. Set the image and the claim.
# With --dry-run it prints the report; with --yes in its place it recovers.
apiVersion: v1
kind: Pod
metadata: {name: tidal-recover, namespace: tidal}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: tidal
      image: registry.example.com/tidal:VERSION
      args: [cluster, recover, --data, /var/lib/tidal/data, --dry-run]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/tidal}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-tidal-0}
    - {name: tmp, emptyDir: {}}
