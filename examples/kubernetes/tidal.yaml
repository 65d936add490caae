# Rendered from the chart by `make generate`. Set the image, and see docs/deploy/kubernetes.md for the certificates.
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tidal
  namespace: "tidal"
  labels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}

---
apiVersion: v1
kind: ConfigMap
metadata:
  name: tidal
  namespace: "tidal"
  labels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
data:
  tidal.toml: |
    [node]
    data   = "/var/lib/tidal/data"
    listen = ":8433"

    [cluster]
    name = "tidal"

    # The founders. Further pods ask them for admission.
    [cluster.members]
    tidal-0 = "https://tidal-0.tidal-peers.tidal.svc.cluster.local:8433"
    tidal-1 = "https://tidal-1.tidal-peers.tidal.svc.cluster.local:8433"
    tidal-2 = "https://tidal-2.tidal-peers.tidal.svc.cluster.local:8433"

    [tls]
    ca   = "/tls/bundle.crt"
    cert = "/tls/tls.crt"
    key  = "/tls/tls.key"

---
# Nodes must resolve each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: tidal-peers
  namespace: "tidal"
  labels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
  ports: [{name: https, port: 8433}]
---
# Clients reach the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: tidal
  namespace: "tidal"
  labels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
spec:
  selector: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
  ports: [{name: https, port: 8433}]

---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tidal
  namespace: "tidal"
  labels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
  annotations:
    checksum/pod: 8345bc2384a7b1aac9bf747c0eaf96e7db1f878fe7bcbf2891caf3cfaa38a380
spec:
  # Before you lower this, run `tidal node remove` for the pods with the highest numbers.
  replicas: 3
  serviceName: tidal-peers
  podManagementPolicy: Parallel # no founder is ready without the others
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
  template:
    metadata:
      labels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
      annotations:
        checksum/config: 9e21e75565c1ebef2ffdff61ada64313d087cf69ab1cba985b790373b1697005
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false # they would add TIDAL_* variables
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
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
      # The scheduler skips both constraints on machines without a zone label.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
      containers:
        - name: tidal
          image: registry.example.com/tidal:VERSION
          imagePullPolicy: IfNotPresent
          args: [serve, --config, /etc/tidal/tidal.toml, --log-format, json]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: TIDAL_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: TIDAL_NODE_ADVERTISE
              value: https://$(TIDAL_NODE_ID).tidal-peers.tidal.svc.cluster.local:8433
            - name: TIDAL_NODE_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          ports:
            - {name: https, containerPort: 8433}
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
            limits:
              memory: 4Gi
            requests:
              cpu: 250m
              memory: 1Gi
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
          configMap: {name: tidal}
        - name: tls
          secret: {secretName: tidal-tls, defaultMode: 288} # 0440
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}

---
# Refuses changes of the StatefulSet that endanger a quorum, also from helm rollback and kubectl.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: tidal.tidal.tidal
  labels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: "tidal"}
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets], resourceNames: ["tidal"]}
  variables:
    # helm upgrade has looked at the pods of this generation, which tell more than the counts below.
    - name: mark
      expression: object.metadata.?annotations[?'tidal/checked'].orValue('')
    - name: checked
      expression: >-
        variables.mark.startsWith(oldObject.metadata.uid + '/' + string(oldObject.metadata.generation) + '/') &&
        variables.mark != oldObject.metadata.?annotations[?'tidal/checked'].orValue('')
    - name: replacesPods
      expression: >-
        object.spec.updateStrategy.type == 'RollingUpdate' &&
        (object.spec.template != oldObject.spec.template || oldObject.spec.updateStrategy.type != 'RollingUpdate')
    - name: ready
      expression: oldObject.status.?readyReplicas.orValue(0)
    # An update is stuck at its first pod, which is also the first that the next update replaces.
    - name: stuckAtFirst
      expression: >-
        oldObject.spec.updateStrategy.type == 'RollingUpdate' &&
        oldObject.status.?updatedReplicas.orValue(0) == 1 && variables.ready == oldObject.spec.replicas - 1
  validations:
    - expression: variables.checked || object.spec.replicas >= oldObject.spec.replicas
      message: >-
        fewer replicas would stop members of the cluster, and tables could lose their quorum: keep the number,
        or run `tidal node remove` and follow "Scale down" in docs/deploy/kubernetes.md
    - expression: >-
        variables.checked || !variables.replacesPods ||
        variables.ready == 0 || variables.ready >= oldObject.spec.replicas || variables.stuckAtFirst
      message: >-
        this change would stop a ready pod while another is not ready, and tables could lose their quorum:
        wait for `tidal wait ready`, or see "A pod is down" in docs/deploy/kubernetes.md
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: tidal.tidal.tidal
  labels: {app.kubernetes.io/name: tidal, app.kubernetes.io/instance: "tidal"}
spec:
  policyName: tidal.tidal.tidal
  validationActions: [Deny]
