{{- /* The key is absent after --reuse-values from an earlier chart. */}}
{{- if and (ne (toString .Values.admissionPolicy) "false") (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
{{- $name := printf "tidal.%s.%s" .Release.Namespace .Release.Name -}}
# Refuses changes of the StatefulSet that endanger a quorum, also from helm rollback and kubectl.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{ include "tidal.labels" . }}
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets], resourceNames: [{{ quote .Release.Name }}]}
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
  name: {{ $name }}
  labels: {{ include "tidal.labels" . }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
