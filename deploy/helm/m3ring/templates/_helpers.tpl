{{- /*
Names, labels and addresses. `helm upgrade --reuse-values` renders with the values of the installed chart, so in all templates
a value that an earlier chart lacked may be missing.

A role is storage (also a standalone node), coordinator, aggregator or etcd. Templates for a role take {root, role}.
*/ -}}

{{- /* The name of everything that the release has. */ -}}
{{- define "m3ring.name" -}}
{{- $chart := .Values.nameOverride | default "m3ring" }}
{{- .Values.fullnameOverride | default (ternary .Release.Name (printf "%s-%s" .Release.Name $chart) (contains $chart .Release.Name)) }}
{{- end }}

{{- define "m3ring.roleName" -}}
{{ include "m3ring.name" .root }}{{ if ne .role "storage" }}-{{ .role }}{{ end }}
{{- end }}

{{- define "m3ring.selector" -}}
app.kubernetes.io/name: m3ring
app.kubernetes.io/instance: {{ toYaml .Release.Name }}
{{- end }}

{{- define "m3ring.labels" -}}
{{ include "m3ring.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." }}
{{- with omit (.Values.commonLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance" "app.kubernetes.io/version" "app.kubernetes.io/managed-by" "helm.sh/chart" }}
{{ include "m3ring.strings" . }}
{{- end }}
{{- end }}

{{- /* The user's labels for the pod of a job. */ -}}
{{- define "m3ring.jobPodLabels" -}}
{{ merge dict (.Values.podLabels | default dict) (.Values.commonLabels | default dict) | include "m3ring.strings" }}
{{- end }}

{{- /* Roles differ in the name, because the selector of the storage nodes has no other label and cannot be changed. */ -}}
{{- define "m3ring.roleSelector" -}}
app.kubernetes.io/name: m3ring{{ if ne .role "storage" }}-{{ .role }}{{ end }}
app.kubernetes.io/instance: {{ toYaml .root.Release.Name }}
{{- end }}

{{- define "m3ring.roleLabels" -}}
{{ merge (include "m3ring.roleSelector" . | fromYaml) (include "m3ring.labels" .root | fromYaml) | toYaml }}
{{- end }}

{{- /* A selector of the pods that run a node, in any role. */ -}}
{{- define "m3ring.nodes" -}}
matchLabels: {app.kubernetes.io/instance: {{ quote .Release.Name }}}
matchExpressions:
  - {key: app.kubernetes.io/name, operator: In, values: [m3ring, m3ring-coordinator, m3ring-aggregator]}
{{- end }}

{{- define "m3ring.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (ternary (include "m3ring.name" $) "" (default false .create)) }}{{ end }}
{{- end }}

{{- /* A scalar as text. toString would print a large number as 2e+07. */ -}}
{{- define "m3ring.string" -}}
{{ ternary . (toJson .) (kindIs "string" .) }}
{{- end }}

{{- /* A map as YAML with its numbers and booleans quoted, for where Kubernetes takes only strings. */ -}}
{{- define "m3ring.strings" -}}
{{- $strings := deepCopy (. | default dict) }}
{{- range $key, $value := . }}
  {{- if or (kindIs "map" $value) (kindIs "slice" $value) }}
    {{- fail (printf "the value of %s must be a string, not %s: quote it, or with --set write a dot in a key as \\." $key (toJson $value)) }}
  {{- else if not (kindIs "invalid" $value) }}
    {{- $_ := set $strings $key (include "m3ring.string" $value) }}
  {{- end }}
{{- end }}
{{- toYaml $strings }}
{{- end }}

{{- /* The same for a container's variables. */ -}}
{{- define "m3ring.env" -}}
{{- $env := list }}
{{- range . }}
  {{- /* toYaml drops the last line break, which may be the value's. */}}
  {{- $env = append $env (merge (include "m3ring.strings" (pick . "value") | printf "%s\n" | fromYaml) (omit . "value")) }}
{{- end }}
{{- toYaml $env }}
{{- end }}

{{- /* A quantity of CPUs, such as 500m, as a number. */ -}}
{{- define "m3ring.cpus" -}}
{{ divf (trimSuffix "m" (toString .)) (ternary 1000 1 (hasSuffix "m" (toString .))) }}
{{- end }}

{{- define "m3ring.image" -}}
{{ include "m3ring.imageOf" (merge (deepCopy .Values.image) (dict "tag" .Chart.AppVersion)) }}
{{- end }}

{{- define "m3ring.imageOf" -}}
"{{ .repository }}{{ with .tag }}:{{ include "m3ring.string" . }}{{ end }}{{ with .digest }}@{{ . }}{{ end }}"
{{- end }}

{{- /* The values as JSON, with those of the role's own section in place of the nodes'. */ -}}
{{- define "m3ring.roleValues" -}}
{{- $values := .root.Values }}
{{- if ne .role "storage" }}
  {{- $values = omit $values "initContainers" "extraContainers" "updateStrategy" "podDisruptionBudget" }}
  {{- range $key, $value := get .root.Values .role }}{{ $_ := set $values $key $value }}{{ end }}
{{- end }}
{{- toJson $values }}
{{- end }}

{{- /* Labels the text of a pod template with its hash, by which the upgrade checks and the rollout job tell old pods from new. */ -}}
{{- define "m3ring.withRevision" -}}
{{- $pod := fromYaml . }}
{{- with $pod.Error }}{{ fail . }}{{ end }}
{{- $_ := set $pod.metadata.labels "m3ring/revision" (toJson $pod | sha256sum | trunc 12 | print "r") }}
{{- toYaml $pod }}
{{- end }}

{{- define "m3ring.revision" -}}
{{- $pod := include (ternary "m3ring.etcdPod" "m3ring.pod" (eq .role "etcd")) . | fromYaml }}
{{- get $pod.metadata.labels "m3ring/revision" }}
{{- end }}

{{- /* Not empty if the rollout job restarts the storage nodes. */ -}}
{{- define "m3ring.hasRollout" -}}
{{- $enabled := toString ((.Values.cluster).rollout).enabled }}
{{- $isDefault := and (eq $enabled "auto") .Values.cluster.zones (not .Values.updateStrategy) }}
{{- if and (.Values.cluster).enabled (or (eq $enabled "true") $isDefault) }}true{{ end }}
{{- end }}

{{- /* The update strategy of a role's StatefulSets, as JSON. */ -}}
{{- define "m3ring.updateStrategy" -}}
{{- $strategy := (include "m3ring.roleValues" . | fromJson).updateStrategy | default dict }}
{{- $cluster := .root.Values.cluster }}
{{- /* Kubernetes would update the sets of all zones at once, and so stop several replicas of a shard. */}}
{{- $isHeld := and (eq .role "storage") ($cluster).enabled (or $cluster.zones (include "m3ring.hasRollout" .root)) }}
{{- if or $isHeld (eq ($strategy.type | default "") "OnDelete") }}
  {{- dict "type" "OnDelete" | toJson }}
{{- else }}
  {{- merge $strategy (dict "type" "RollingUpdate" "rollingUpdate" (dict "partition" 0)) | toJson }}
{{- end }}
{{- end }}

{{- /* The StatefulSets, as a JSON list of {name, replicas, zone}. */ -}}
{{- define "m3ring.sets" -}}
{{- $name := include "m3ring.name" . }}
{{- $sets := list (dict "name" $name "replicas" 1) }}
{{- if (.Values.cluster).enabled }}
  {{- $sets = list }}
  {{- range $zone, $replicas := .Values.cluster.zones }}
    {{- $sets = append $sets (dict "name" (printf "%s-%s" $name $zone) "replicas" $replicas "zone" $zone) }}
  {{- else }}
    {{- $sets = list (dict "name" $name "replicas" .Values.cluster.replicas) }}
  {{- end }}
{{- end }}
{{- toJson $sets }}
{{- end }}

{{- /* The DNS name of all pods of a cluster, and the domain of each. */ -}}
{{- define "m3ring.peers" -}}
{{ include "m3ring.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- /* The pods as `m3ring placement` takes them, as a JSON list. Without a zone a pod is its own isolation group. */ -}}
{{- define "m3ring.instances" -}}
{{- $instances := list }}
{{- range $set := include "m3ring.sets" . | fromJsonArray }}
  {{- range until (int $set.replicas) }}
    {{- $pod := printf "%s-%d" $set.name . }}
    {{- $address := printf "%s=%s.%s:9000" $pod $pod (include "m3ring.peers" $) }}
    {{- $instances = append $instances (list $address $set.zone | compact | join "@") }}
  {{- end }}
{{- end }}
{{- toJson $instances }}
{{- end }}

{{- /* The same for the aggregators. */ -}}
{{- define "m3ring.aggregators" -}}
{{- $name := printf "%s-aggregator" (include "m3ring.name" .) }}
{{- $instances := list }}
{{- range until (int (.Values.aggregator).replicas) }}
  {{- $instances = append $instances (printf "%s-%d=%s-%d.%s.%s.svc:9000" $name . $name . $name $.Release.Namespace) }}
{{- end }}
{{- toJson $instances }}
{{- end }}

{{- /* The hosts of the chart's own etcd by member, as a JSON object. It is empty if the chart runs none. */ -}}
{{- define "m3ring.etcdMembers" -}}
{{- $members := dict }}
{{- if and (.Values.cluster).enabled (not .Values.cluster.etcd.endpoints) }}
  {{- $name := printf "%s-etcd" (include "m3ring.name" .) }}
  {{- range until 3 }}
    {{- $_ := set $members (printf "%s-%d" $name .) (printf "%s-%d.%s.%s.svc" $name . $name $.Release.Namespace) }}
  {{- end }}
{{- end }}
{{- toJson $members }}
{{- end }}

{{- define "m3ring.disruptionBudget" -}}
{{- $budget := (include "m3ring.roleValues" . | fromJson).podDisruptionBudget | default dict }}
{{- if dig "enabled" (.root.Values.cluster).enabled $budget -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "m3ring.roleName" . }}
  labels:
    {{- include "m3ring.roleLabels" . | nindent 4 }}
spec:
  {{- if not (pick $budget "minAvailable" "maxUnavailable") }}{{ $_ := set $budget "maxUnavailable" 1 }}{{ end }}
  {{- omit $budget "enabled" | toYaml | nindent 2 }}
  selector:
    matchLabels:
      {{- include "m3ring.roleSelector" . | nindent 6 }}
{{- end }}
{{- end }}
