{{- /*
The commands of the rollout job, as a JSON list of {name, args} for kubectl. It restarts one group after the other: a zone, or without
zones a pod. Only outdated pods are deleted, so the job can start over at any step.
*/ -}}
{{- define "m3ring.rolloutSteps" -}}
{{- $groups := list }}
{{- $all := list }}
{{- range $set := include "m3ring.sets" . | fromJsonArray }}
  {{- $pods := list }}
  {{- range until (int $set.replicas) }}{{ $pods = prepend $pods (printf "%s-%d" $set.name .) }}{{ end }}
  {{- $all = concat $all $pods }}
  {{- $revision := include "m3ring.revision" (dict "root" $ "role" "storage" "zone" $set.zone) }}
  {{- range chunk (ternary 1 (len $pods) (empty $set.zone)) $pods }}
    {{- $groups = append $groups (dict "name" ($set.zone | default (first .)) "set" $set.name "pods" . "revision" $revision) }}
  {{- end }}
{{- end }}

{{- $timeout := printf "--timeout=%ds" (int .Values.startSeconds) }}
{{- $ready := list "wait" "--for=condition=Ready" "pod" }}
{{- $steps := list }}
{{- range $group := $groups }}
  {{- $others := $all }}
  {{- range .pods }}{{ $others = without $others . }}{{ end }}
  {{- $commands := list }}
  {{- with $others }}
    {{- /* kubectl waits for one pod after the other, so an earlier one may have failed meanwhile. */}}
    {{- $commands = list (concat (list "wait") $ready . (list $timeout)) (concat (list "check") $ready . (list "--timeout=0")) }}
  {{- end }}
  {{- /* Helm can leave the job of a failed upgrade behind, which must not delete the pods of a later one. */}}
  {{- $isCurrent := printf "--for=jsonpath={.spec.template.metadata.labels.m3ring/revision}=%s" .revision }}
  {{- $outdated := printf "--selector=statefulset.kubernetes.io/pod-name in (%s),m3ring/revision!=%s" (join "," .pods) .revision }}
  {{- $commands = append $commands (list "current" "wait" $isCurrent "statefulset" .set "--timeout=0") }}
  {{- $commands = append $commands (list "restart" "delete" "pod" $outdated $timeout) }}
  {{- range $commands }}{{ $steps = append $steps (dict "name" (printf "%s-%s" (first .) $group.name) "args" (rest .)) }}{{ end }}
{{- end }}
{{- append $steps (dict "name" "finish" "args" (concat $ready $all (list $timeout))) | toJson }}
{{- end }}

{{- /* The image of kubectl has no shell, so each step is a container. */ -}}
{{- define "m3ring.rolloutPod" -}}
{{- $rollout := .Values.cluster.rollout }}
{{- $common := dict
  "image" (include "m3ring.imageOf" $rollout.image | trimAll "\"")
  "imagePullPolicy" $rollout.image.pullPolicy
  "command" (list "kubectl")
  "securityContext" (include "m3ring.securityContext" dict | fromYaml)
  "resources" (dict "requests" (dict "cpu" "10m" "memory" "64Mi") "limits" (dict "memory" "256Mi")) }}
{{- $containers := list }}
{{- range include "m3ring.rolloutSteps" . | fromJsonArray }}{{ $containers = append $containers (merge . $common) }}{{ end -}}
metadata:
  labels: {{ merge (include "m3ring.roleSelector" (dict "root" . "role" "rollout") | fromYaml) (include "m3ring.jobPodLabels" . | fromYaml) | toJson }}
  {{- with $rollout.podAnnotations }}
  annotations: {{ include "m3ring.strings" . | fromYaml | toJson }}
  {{- end }}
spec:
  # After a failure, the checks before a step must run again.
  restartPolicy: Never
  serviceAccountName: {{ include "m3ring.name" . }}-rollout
  imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
  {{- $context := pick (include "m3ring.podSecurityContext" .Values | fromYaml) "runAsNonRoot" "runAsUser" "runAsGroup" }}
  securityContext: {{ set $context "seccompProfile" (dict "type" "RuntimeDefault") | toJson }}
  initContainers:
    {{- initial $containers | toYaml | nindent 4 }}
  containers:
    {{- list (last $containers) | toYaml | nindent 4 }}
  nodeSelector: {{ include "m3ring.strings" .Values.nodeSelector | fromYaml | toJson }}
  tolerations: {{ toJson .Values.tolerations }}
{{- end }}
