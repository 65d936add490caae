# The name of the release is the name of the cluster, the StatefulSet and the client Service.

image:
  repository: "" # where you have pushed the image of `make package`
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Before you lower this, run `tidal node remove` for the pods with the highest numbers.
replicas: 3
# Removed nodes whose pods cannot start to report it, as in [tidal-4]. Clear the list after scaling down.
removed: []
# The first pods, which form the cluster; later pods join them. Do not change it afterwards.
founders: 3
# With OnDelete, `tidal roll --driver kubernetes` replaces the pods after an upgrade.
updateStrategy: RollingUpdate
# From Kubernetes 1.30: refuse a rollback or a kubectl command that endangers a quorum. Installing it needs the right to
# create a ValidatingAdmissionPolicy and its binding, which belong to no namespace.
admissionPolicy: true
clusterDomain: cluster.local

tls:
  secretName: "" # RELEASE-tls by default
  certManager:
    enabled: false # false: the Secret comes from `tidal certs export k8s`
    issuerRef: {} # an issuer that fills in ca.crt; empty: the chart creates a private authority

storage:
  size: 10Gi # to change it, see "Grow the volumes" in docs/deploy/kubernetes.md
  className: "" # the default class

resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 4Gi}

# Pods spread over zones and machines. DoNotSchedule makes that a requirement.
spread:
  zones: ScheduleAnyway
  machines: ScheduleAnyway
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

# Further configuration keys, as in {TIDAL_DISK_RESERVE: 1GiB}.
env: {}

metrics:
  enabled: false # /metrics on port 9433, over HTTP and without a certificate
  podMonitor: false # for the Prometheus operator
  podMonitorLabels: {} # kube-prometheus-stack selects {release: ITS-RELEASE}

# A Deployment that runs `tidal backup run`; see docs/deploy/kubernetes.md.
archive:
  location: "" # s3://BUCKET/PREFIX, or with claimName a folder below /archive; empty: there is no archive
  recipient: "" # from `tidal backup keygen`
  keep: 14d
  tlsSecretName: "" # of a reader with a grant on '*'; RELEASE-archive by default
  bucketSecretName: "" # its keys become variables: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL
  serviceAccountName: "" # for a web identity token
  claimName: "" # of a volume that is mounted at /archive
  args: [] # further flags, as in [--base-every=6h]
  resources:
    requests: {cpu: 50m, memory: 256Mi}
    limits: {memory: 1Gi}

# The service account RELEASE-operator, for a pod that runs `tidal roll --driver kubernetes`.
# It may get and delete all pods of the namespace.
operatorAccount: false
