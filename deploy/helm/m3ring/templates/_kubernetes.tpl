{{- /* Kubernetes discovery, and the files of the Prometheus operator. Only the storage nodes have either. */ -}}

{{- /* Not empty if the nodes use the Kubernetes API. */ -}}
{{- define "m3ring.discovers" -}}
{{- if or ((.Values.kubernetes).discovery).enabled (.Values.operator).prometheus }}true{{ end }}
{{- end }}

{{- /* The account that gets the permissions. It is never `default`, which other pods have too. */ -}}
{{- define "m3ring.discoveryAccount" -}}
{{ include "m3ring.serviceAccount" . | default (include "m3ring.name" .) }}
{{- end }}

{{- /* The default jobs that are on, as a JSON list. Those of the control plane need permissions for the whole cluster.
A job in `scrapeConfigs` replaces the default job with its name. */ -}}
{{- define "m3ring.defaultJobNames" -}}
{{- $discovery := (.Values.kubernetes).discovery | default dict }}
{{- $jobNames := dict "apiServer" "apiservers" "kubelet" "nodes" "cadvisor" "nodes-cadvisor" "pods" "pods" "services" "service-endpoints" }}
{{- $own := list }}
{{- range .Values.scrapeConfigs }}{{ $own = append $own .job_name }}{{ end }}
{{- $names := list }}
{{- range concat (ternary (list "apiServer" "kubelet" "cadvisor") list (empty $discovery.namespaces)) (list "pods" "services") }}
  {{- if and $discovery.enabled (dig "jobs" . true $discovery) (not (has (print "kubernetes-" (get $jobNames .)) $own)) }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{- define "m3ring.defaultJobs" -}}
{{- $discovery := .Values.kubernetes.discovery }}
{{- $names := include "m3ring.defaultJobNames" . | fromJsonArray }}
{{- $account := "/var/run/secrets/kubernetes.io/serviceaccount" -}}
scrape_configs:
{{- if has "apiServer" $names }}
  - job_name: kubernetes-apiservers
    scheme: https
    tls_config: {ca_file: {{ $account }}/ca.crt, server_name: kubernetes}
    authorization: {credentials_file: {{ $account }}/token}
    kubernetes_sd_configs: [{role: endpointslice}]
    relabel_configs:
      - {source_labels: [__meta_kubernetes_namespace, __meta_kubernetes_service_name], regex: default;kubernetes, action: keep}
      - {source_labels: [__meta_kubernetes_endpointslice_port_name], regex: https, action: keep}
{{- end }}
{{- range $key, $job := dict "kubelet" (list "kubernetes-nodes" "/metrics") "cadvisor" (list "kubernetes-nodes-cadvisor" "/metrics/cadvisor") }}
{{- if has $key $names }}
  - job_name: {{ first $job }}
    scheme: https
    metrics_path: {{ last $job }}
    tls_config: {ca_file: {{ $account }}/ca.crt, insecure_skip_verify: {{ not $discovery.verifyKubelets }}}
    authorization: {credentials_file: {{ $account }}/token}
    kubernetes_sd_configs: [{role: node}]
    relabel_configs:
      - {source_labels: [__meta_kubernetes_node_name], target_label: node}
{{- end }}
{{- end }}
{{- range $key, $job := dict "pods" (list "kubernetes-pods" "pod" "pod") "services" (list "kubernetes-service-endpoints" "endpointslice" "service") }}
{{- if has $key $names }}
{{- $annotation := printf "__meta_kubernetes_%s_annotation_prometheus_io_" (last $job) }}
  - job_name: {{ first $job }}
    honor_labels: true
    kubernetes_sd_configs: [{role: {{ index $job 1 }}, namespaces: {names: {{ $discovery.namespaces | default list | toJson }}}}]
    relabel_configs:
      - {source_labels: [{{ $annotation }}scrape], regex: "true", action: keep}
      # Another pod may have the address of a finished one.
      - {source_labels: [__meta_kubernetes_pod_phase], regex: Pending|Succeeded|Failed, action: drop}
      - {source_labels: [{{ $annotation }}scheme], regex: "(https?)", target_label: __scheme__}
      - {source_labels: [{{ $annotation }}path], regex: (.+), target_label: __metrics_path__}
      - {source_labels: [__address__], regex: '([^\[]*:.*:.*)', replacement: '[$1]', target_label: __address__}
      - source_labels: [__address__, {{ $annotation }}port]
        regex: '(\[.+\]|[^:]+)(?::\d+)?;(\d+)'
        replacement: $1:$2
        target_label: __address__
      - {action: labelmap, regex: __meta_kubernetes_{{ last $job }}_label_(.+)}
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
      - {source_labels: [__meta_kubernetes_{{ last $job }}_name], target_label: {{ last $job }}}
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
{{- end }}
{{- end }}
{{- end }}

{{- /* The operator's secrets and ConfigMaps as a JSON list of {name, path, source}. Its file names these paths. */ -}}
{{- define "m3ring.operatorVolumes" -}}
{{- $volumes := list }}
{{- with (.Values.operator).prometheus }}
  {{- $name := printf "prometheus-%s" . }}
  {{- /* The operator begins another secret for each megabyte of certificates. */}}
  {{- $assets := list }}
  {{- range until 4 }}{{ $assets = append $assets (dict "secret" (dict "name" (printf "%s-tls-assets-%d" $name .) "optional" true)) }}{{ end }}
  {{- $volumes = list
    (dict "name" "config" "path" "config" "source" (dict "secret" (dict "secretName" $name)))
    (dict "name" "certs" "path" "certs" "source" (dict "projected" (dict "sources" $assets))) }}
  {{- range until (int ($.Values.operator.ruleConfigMaps | default 3)) }}
    {{- $map := printf "%s-rulefiles-%d" $name . }}
    {{- $source := dict "configMap" (dict "name" $map "optional" true) }}
    {{- $volumes = append $volumes (dict "name" (printf "rules-%d" .) "path" (print "rules/" $map) "source" $source) }}
  {{- end }}
{{- end }}
{{- toJson $volumes }}
{{- end }}

{{- define "m3ring.checkDiscovery" -}}
{{- if not (or (include "m3ring.discovers" .) (.Values.serviceAccount).automountServiceAccountToken) }}
  {{- range $job := .Values.scrapeConfigs }}
    {{- range .kubernetes_sd_configs }}
      {{- if not (or .api_server .kubeconfig_file) }}
        {{- fail (printf "the job %s has kubernetes_sd_configs: set kubernetes.discovery.enabled, which gives the nodes a token and permissions. It also adds default jobs, which kubernetes.discovery.jobs turns off" $job.job_name) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and (include "m3ring.discovers" .) (eq (include "m3ring.discoveryAccount" .) "default") }}
  {{- fail "serviceAccount.name is default, so other pods would get the permissions of discovery too: choose another, or leave it empty" }}
{{- end }}
{{- end }}
