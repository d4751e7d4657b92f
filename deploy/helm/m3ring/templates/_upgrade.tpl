{{- /* What depends on the pods that run. `helm template` sees none, so there these templates do nothing. */ -}}

{{- /* The pods of a role by name, as JSON: {ready, revision, configMap, hasPeers, hasCreatedCertificate}. */ -}}
{{- define "m3ring.livePods" -}}
{{- $selector := include "m3ring.roleSelector" . | fromYaml }}
{{- $pods := dict }}
{{- range (lookup "v1" "Pod" .root.Release.Namespace "").items }}
  {{- $labels := .metadata.labels | default dict }}
  {{- if deepEqual $selector (pick $labels "app.kubernetes.io/name" "app.kubernetes.io/instance") }}
    {{- $pod := dict "ready" false "revision" (get $labels "m3ring/revision") }}
    {{- $_ := set $pod "hasCreatedCertificate" (hasKey (.metadata.annotations | default dict) "m3ring/certificate") }}
    {{- range (.status).conditions }}{{ if eq .type "Ready" }}{{ $_ := set $pod "ready" (eq .status "True") }}{{ end }}{{ end }}
    {{- if .metadata.deletionTimestamp }}{{ $_ := set $pod "ready" false }}{{ end }}
    {{- range .spec.volumes }}{{ if eq .name "config" }}{{ $_ := set $pod "configMap" (.configMap).name }}{{ end }}{{ end }}
    {{- range .spec.containers }}
      {{- if eq .name "m3ring" }}{{ range .ports }}{{ if eq .name "peer" }}{{ $_ := set $pod "hasPeers" true }}{{ end }}{{ end }}{{ end }}
    {{- end }}
    {{- $_ := set $pods .metadata.name $pod }}
  {{- end }}
{{- end }}
{{- toJson $pods }}
{{- end }}

{{- /* Earlier ConfigMaps stay in the release while a pod mounts them. Without its own, it could not start after a reboot. */ -}}
{{- define "m3ring.mountedConfigMaps" -}}
{{- $names := list }}
{{- range include "m3ring.livePods" . | fromJson }}{{ $names = append $names .configMap }}{{ end }}
{{- range $name := without (compact $names | uniq) (include "m3ring.configMapName" .) }}
{{- with lookup "v1" "ConfigMap" $.root.Release.Namespace $name }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.roleLabels" $ | nindent 4 }}
data:
  {{- range $key, $text := .data }}
  {{ $key }}: {{ toJson $text }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- /* An upgrade that omits the release's values renders one node, and Helm would delete the StatefulSets of all zones. */ -}}
{{- define "m3ring.checkStandalone" -}}
{{- range include "m3ring.livePods" (dict "root" . "role" "storage") | fromJson }}
  {{- if and .ready .hasPeers }}
    {{- fail "this upgrade would replace a running cluster with one node, since cluster.enabled is false: pass your values with -f, or add --reset-then-reuse-values. cluster.upgradeChecks=false skips this check" }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "m3ring.checkUpgrade" -}}
{{- $wanted := dict "storage" (include "m3ring.instances" . | fromJsonArray) "aggregator" (include "m3ring.aggregators" . | fromJsonArray) }}
{{- with include "m3ring.etcdMembers" . | fromJson }}{{ $_ := set $wanted "etcd" (keys . | sortAlpha) }}{{ end }}
{{- range $name, $instances := $wanted }}
  {{- $names := list }}
  {{- range $instances }}{{ $names = append $names (splitList "=" . | first) }}{{ end }}
  {{- $role := dict "root" $ "role" $name "names" $names }}
  {{- with include "m3ring.livePods" $role | fromJson }}
    {{- $_ := set $role "pods" . }}
    {{- include "m3ring.checkRemovals" $role }}
    {{- include "m3ring.checkCertificates" $role }}
    {{- if $names }}{{ include "m3ring.checkRestarts" $role }}{{ end }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* These three take {root, role, pods, names}, with the names of the pods after the upgrade, by ordinal. */ -}}
{{- define "m3ring.checkRemovals" -}}
{{- range $name, $pod := .pods }}
  {{- if and $pod.ready (not (has $name $.names)) }}
    {{- fail (printf "this upgrade would remove %s, which is ready and so still in the placement: run m3ring placement remove first, and wait until the pod is unready. cluster.upgradeChecks=false skips this check" $name) }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "m3ring.checkCertificates" -}}
{{- if and (include "m3ring.createsCertificate" .root) (not (.root.Values.tls).allowPlaintext) }}
  {{- range $name, $pod := .pods }}
    {{- if and $pod.ready $pod.hasPeers (not $pod.hasCreatedCertificate) }}
      {{- fail (printf "this upgrade would require TLS between nodes, and %s lacks the chart's certificate: set tls.allowPlaintext=true, and remove that with another upgrade once all pods have restarted. cluster.upgradeChecks=false skips this check" $name) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* A rolling update waits for the pods with higher ordinals, but not for those with lower ones. */ -}}
{{- define "m3ring.checkRestarts" -}}
{{- $strategy := include "m3ring.updateStrategy" . | fromJson }}
{{- if eq $strategy.type "RollingUpdate" }}
  {{- $revision := include "m3ring.revision" . }}
  {{- $down := "" }}
  {{- range $ordinal, $name := .names }}
    {{- $pod := get $.pods $name | default dict }}
    {{- if not $pod.ready }}
      {{- $down = $name }}
    {{- else if and $down (ne $pod.revision $revision) (ge $ordinal (int $strategy.rollingUpdate.partition)) }}
      {{- $section := ternary "" (print $.role ".") (eq $.role "storage") }}
      {{- fail (printf "this upgrade would restart %s while %s is not ready. Wait for that pod, or if it needs the upgrade, set %supdateStrategy.type=OnDelete and delete it. cluster.upgradeChecks=false skips this check" $name $down $section) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}
