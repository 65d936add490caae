{{/*
Refuses an upgrade that endangers a quorum. It takes the root context, the live StatefulSet and the checksum of the new
pod template. Without a connection to the cluster, as in `helm template`, it finds no pods and refuses nothing.
*/}}
{{- define "tidal.check" -}}
{{- $root := .root }}
{{- $name := $root.Release.Name }}
{{- $replicas := int $root.Values.replicas }}
{{- $count := int (dig "spec" "replicas" 0 .live) }}
{{- $ready := list }}
{{- $retired := list }}
{{- range (lookup "v1" "Pod" $root.Release.Namespace "").items }}
  {{- if and (regexMatch (printf "^%s-[0-9]+$" $name) .metadata.name) (not .metadata.deletionTimestamp) }}
    {{- $pod := .metadata.name }}
    {{- $count = int (max $count (add1 (trimPrefix (print $name "-") $pod | atoi))) }}
    {{- range .status.conditions }}
      {{- if and (eq .type "Ready") (eq .status "True") }}{{ $ready = append $ready $pod }}{{ end }}
    {{- end }}
    {{- /* A removed node exits with 0, and names the removal at each later start. */}}
    {{- range .status.containerStatuses }}
      {{- $exit := .state.terminated | default .lastState.terminated }}
      {{- if and (eq .name "tidal") $exit }}
        {{- if or (contains "was removed from cluster" (toString $exit.message)) (and (not .state.running) (eq (int $exit.exitCode) 0)) }}
          {{- $retired = append $retired $pod }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- $members := list }}
{{- $down := list }}
{{- $exposed := "" }}
{{- range until $count }}
  {{- $pod := printf "%s-%d" $name . }}
  {{- if ge . $replicas }}
    {{- if or (has $pod $ready) (not (has $pod (concat $retired ($root.Values.removed | default list)))) }}
      {{- $members = append $members $pod }}
    {{- end }}
  {{- else if not (has $pod $ready) }}
    {{- $down = append $down $pod }}
  {{- else if $down }}
    {{- /* Kubernetes replaces pods from the highest number down, and does not look at lower ones. */}}
    {{- $exposed = join ", " $down }}
  {{- end }}
{{- end }}

{{- if $members }}
  {{- fail (printf "replicas=%d would stop members of the cluster, and tables could lose their quorum: run `tidal node remove %s` first and let those pods exit, or set replicas=%d. See \"Scale down\" in docs/deploy/kubernetes.md" $replicas (join " " $members) $count) }}
{{- end }}
{{- $unchanged := and (eq (dig "metadata" "annotations" "checksum/pod" "" .live) .checksum) (eq (dig "spec" "updateStrategy" "type" "" .live) "RollingUpdate") }}
{{- if and $exposed (eq $root.Values.updateStrategy "RollingUpdate") (not $unchanged) }}
  {{- fail (printf "this upgrade would stop a ready pod while %s is not ready, and tables could lose their quorum: wait for `tidal wait ready`. If the upgrade is the repair, see \"A pod is down\" in docs/deploy/kubernetes.md" $exposed) }}
{{- end }}
{{- end }}
