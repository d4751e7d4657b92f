{{- $discovery := (.Values.kubernetes).discovery | default dict }}
{{- if and (include "m3ring.discovers" .) (dig "createRoles" true $discovery) }}
{{- /* The jobs of the operator and of `scrapeConfigs` may scrape the control plane in place of the default ones. */}}
{{- $jobs := include "m3ring.defaultJobNames" . | fromJsonArray }}
{{- $hasOtherJobs := or (.Values.operator).prometheus (contains "kubernetes_sd_configs" (toJson .Values.scrapeConfigs)) }}
{{- $reading := list "list" "watch" }}
{{- $rules := list
  (dict "apiGroups" (list "") "resources" (list "pods" "services" "endpoints") "verbs" $reading)
  (dict "apiGroups" (list "discovery.k8s.io") "resources" (list "endpointslices") "verbs" $reading)
  (dict "apiGroups" (list "networking.k8s.io") "resources" (list "ingresses") "verbs" $reading) }}

{{- $clusterRules := list }}
{{- if not $discovery.namespaces }}
  {{- $clusterRules = append $rules (dict "apiGroups" (list "") "resources" (list "nodes" "namespaces") "verbs" $reading) }}
  {{- /* Never nodes/proxy, which also allows commands in any pod. */}}
  {{- if or $hasOtherJobs (has "kubelet" $jobs) (has "cadvisor" $jobs) }}
    {{- $clusterRules = append $clusterRules (dict "apiGroups" (list "") "resources" (list "nodes/metrics") "verbs" (list "get")) }}
  {{- end }}
  {{- if or $hasOtherJobs (has "apiServer" $jobs) }}
    {{- $clusterRules = append $clusterRules (dict "nonResourceURLs" (list "/metrics" "/metrics/slis") "verbs" (list "get")) }}
  {{- end }}
{{- end }}

{{- $roles := list }}
{{- $namespaces := $discovery.namespaces | default list }}
{{- /* The operator's Alertmanagers are usually there. */}}
{{- if and $namespaces (.Values.operator).prometheus }}{{ $namespaces = append $namespaces .Release.Namespace | uniq }}{{ end }}
{{- range $namespaces }}{{ $roles = append $roles (dict "kind" "Role" "namespace" . "rules" $rules) }}{{ end }}
{{- with concat $clusterRules ($discovery.extraRules | default list) }}
  {{- $roles = append $roles (dict "kind" "ClusterRole" "rules" .) }}
{{- end }}

{{- /* Releases in other namespaces may have the same name. */}}
{{- $name := printf "%s-discovery-%s" (include "m3ring.name" .) .Release.Namespace }}
{{- range $roles }}
{{- $metadata := merge (dict "name" $name "labels" (include "m3ring.labels" $ | fromYaml)) (pick . "namespace") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ .kind }}
metadata:
  {{- toYaml $metadata | nindent 2 }}
rules:
  {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ .kind }}Binding
metadata:
  {{- toYaml $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ .kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "m3ring.discoveryAccount" $ | quote }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
{{- end }}
