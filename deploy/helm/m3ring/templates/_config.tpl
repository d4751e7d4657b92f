{{- /* The configuration of a role. It does not depend on the number of pods, so that scaling restarts none. */ -}}
{{- define "m3ring.config" -}}
{{- $values := .root.Values }}
{{- $config := include "m3ring.features" .root | fromYaml }}
{{- if ne .role "storage" }}{{ $config = omit $config "blocks" }}{{ end }}
{{- if ($values.cluster).enabled }}
  {{- $config = merge $config (include "m3ring.memberConfig" .root | fromYaml) }}
{{- end }}
{{- $config = mustMergeOverwrite (include "m3ring.defaults" . | fromYaml) $config (deepCopy ($values.config | default dict)) }}
{{- if ne .role "storage" }}
  {{- $config = mustMergeOverwrite (omit $config "backup" "ruler" "scrape_config_files" "operator") (deepCopy ((get $values .role).config | default dict)) (dict "role" .role) }}
{{- end }}
{{- toYaml $config }}
{{- end }}

{{- /* The settings of a role that apply unless `config` or `args` have them. */ -}}
{{- define "m3ring.defaults" -}}
{{- $values := include "m3ring.roleValues" . | fromJson }}
{{- $given := include "m3ring.given" . | fromYaml }}
{{- $request := (($values.resources).requests).cpu }}
{{- /* A node finds a CPU limit by itself. Without one, it would start a thread for each CPU of the machine. */}}
{{- if and $request (not (($values.resources).limits).cpu) (not $given.threads) }}
io: {workers: {{ include "m3ring.cpus" $request | ceil | int | max 1 }}}
{{- end }}
{{- if ($values.cluster).enabled }}
{{- /* Without the key, a cluster would keep the rules that it has. */}}
retentionRules: []
{{- if not $given.metrics }}
db: {metrics: {prometheus: {listenAddress: "{{ include "m3ring.listenHost" .root }}:7203"}}}
{{- end }}
{{- end }}
{{- end }}

{{- /*
The listen addresses that are flags of the node alone, as a JSON list. Probes and commands then connect to 127.0.0.1, since a pod
may lack ::1. A standalone node's file may be in the form of M3's coordinator, which allows no section for the metrics' address.
*/ -}}
{{- define "m3ring.listenFlags" -}}
{{- $given := include "m3ring.given" . | fromYaml }}
{{- $host := include "m3ring.listenHost" .root }}
{{- $flags := list }}
{{- if not (or $given.files $given.api) }}{{ $flags = append $flags (printf "--http.listen=%s:7201" $host) }}{{ end }}
{{- if not (or $given.files $given.metrics (.root.Values.cluster).enabled) }}
  {{- $flags = append $flags (printf "--metrics.listen=%s:7203" $host) }}
{{- end }}
{{- toJson $flags }}
{{- end }}

{{- define "m3ring.listenHost" -}}
{{ ternary "0.0.0.0" "[::]" (eq (toString .Values.ipv6) "false") }}
{{- end }}

{{- /* Which subjects a role's `config` and `args` decide. `files` are further configuration files, which may have any setting. */ -}}
{{- define "m3ring.given" -}}
{{- $values := include "m3ring.roleValues" . | fromJson }}
{{- $words := join " " $values.args }}
{{- range list .root.Values.config $values.config }}{{ $words = print $words (include "m3ring.keys" (list "" .)) }}{{ end }}
{{- range $subject, $names := dict
  "api" "--http.listen|(coordinator.)?listenAddress|(--)?role|db.discovery"
  "metrics" "--metrics.listen|(coordinator.|db.)?metrics.prometheus.listenAddress"
  "threads" "--cores|--io.workers|io.cores|io.workers"
  "web" "--web.config.file|web.configFile"
  "files" "-f|--config.file" }}
{{ $subject }}: {{ regexMatch (printf "(^| )(%s)([ =]|$)" $names) $words }}
{{- end }}
{{- end }}

{{- /* The dotted keys of a map at all depths, each after a space. It takes [prefix, map]. */ -}}
{{- define "m3ring.keys" -}}
{{- range $key, $value := last . }}
  {{- print " " (first $) $key }}
  {{- if kindIs "map" $value }}{{ include "m3ring.keys" (list (print (first $) $key ".") $value) }}{{ end }}
{{- end }}
{{- end }}

{{- /* The settings that have values of their own. */ -}}
{{- define "m3ring.features" -}}
{{- $cluster := (.Values.cluster).enabled }}
{{- if and .Values.retention (not $cluster) }}
retention: {{ .Values.retention }}
{{- end }}
{{- with .Values.retentionSize }}
retentionSize: {{ quote . }}
{{- end }}
{{- /* Files of their own, so that editing the jobs restarts no pod. */}}
{{- $jobFiles := list }}
{{- if .Values.scrapeConfigs }}{{ $jobFiles = list "/etc/m3dbnode/scrape.yml" }}{{ end }}
{{- if include "m3ring.defaultJobNames" . | fromJsonArray }}{{ $jobFiles = append $jobFiles "/etc/m3dbnode/kubernetes.yml" }}{{ end }}
{{- with $jobFiles }}
scrape_config_files: {{ toJson . }}
{{- end }}
{{- if (.Values.operator).prometheus }}
operator:
  configFile: /etc/prometheus/config/prometheus.yaml.gz
  trustedNamespaces: {{ prepend (.Values.operator.trustedNamespaces | default list) .Release.Namespace | uniq | toJson }}
{{- end }}
{{- with .Values.retentionRules }}
retentionRules: {{ toJson . }}
{{- end }}
{{- /* The file exists without limits too, so that the first limit does not change the configuration. */}}
{{- if (.Values.tenants).label }}
tenants: {{ set (omit .Values.tenants "defaults" "overrides") "file" "/etc/m3dbnode/tenants.yml" | toJson }}
{{- end }}
{{- if include "m3ring.web" . }}
web: {configFile: /etc/m3ring-web/web.yml}
{{- end }}
{{- if .Values.relabeling }}
relabel: {configFile: /etc/m3dbnode/relabel.yml}
{{- end }}
{{- $ruler := dict }}
{{- /* A pattern, so that a new file does not change the configuration. */}}
{{- if include "m3ring.ruleConfigMaps" . | fromJsonArray }}{{ $_ := set $ruler "files" "/etc/m3ring-rules/*/*" }}{{ end }}
{{- with (.Values.ruler).alertmanagers }}{{ $_ := set $ruler "alertmanagers" (join "," .) }}{{ end }}
{{- with (.Values.ruler).externalUrl }}{{ $_ := set $ruler "externalUrl" . }}{{ end }}
{{- with $ruler }}
ruler: {{ toJson . }}
{{- end }}
{{- with (.Values.backup).to }}
backup:
  {{- /* Only one process at a time can change a destination. */}}
  to: {{ if $cluster }}{{ printf "%s/${POD_NAME}" (trimSuffix "/" .) | quote }}{{ else }}{{ quote . }}{{ end }}
  {{- range $key, $value := pick $.Values.backup "every" "keep" "keepFor" }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
{{- end }}
{{- if (.Values.bucket).url }}
blocks:
  bucket: {{ omit .Values.bucket "endpoint" "region" "credentialsSecret" | toJson }}
{{- end }}
{{- if (.Values.ha).enabled }}
ha:
  {{- range $key, $value := .Values.ha }}
  {{ $key }}: {{ ternary (join "," $value) $value (kindIs "slice" $value) | toJson }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* The variables for the bucket, by name. AWS_ENDPOINT_URL would also redirect the token service of a role. */ -}}
{{- define "m3ring.bucketVariables" -}}
{{- with (.Values.bucket).endpoint }}
AWS_ENDPOINT_URL_S3: {{ quote . }}
{{- end }}
{{- with (.Values.bucket).region }}
AWS_REGION: {{ quote . }}
{{- end }}
{{- end }}

{{- /* The names of the ConfigMaps with rule files. Each gets a directory, since their keys may be the same. */ -}}
{{- define "m3ring.ruleConfigMaps" -}}
{{- $names := (.Values.ruler).existingConfigMaps | default list }}
{{- if (.Values.ruler).files }}{{ $names = append $names (printf "%s-inline-rules" (include "m3ring.name" .)) }}{{ end }}
{{- toJson $names }}
{{- end }}

{{- define "m3ring.memberConfig" -}}
{{- $etcd := .Values.cluster.etcd }}
{{- $endpoints := $etcd.endpoints | default list }}
{{- range include "m3ring.etcdMembers" . | fromJson }}{{ $endpoints = append $endpoints (printf "%s:2379" .) }}{{ end -}}
role: all
{{- if (.Values.tls).allowPlaintext }}
peers: {allowPlaintext: true}
{{- end }}
db:
  hostID: {resolver: hostname}
  listenAddress: "{{ include "m3ring.listenHost" . }}:9000"
  discovery:
    type: m3db_cluster
    m3dbCluster:
      env: {{ $etcd.env | default (printf "%s.%s" .Release.Namespace (include "m3ring.name" .)) | quote }}
      endpoints: {{ toJson $endpoints }}
      {{- if $etcd.caSecret }}
      tls:
        caCrtPath: /etc/m3ring-etcd/ca.crt
        {{- if $etcd.clientSecret }}
        crtPath: /etc/m3ring-etcd/tls.crt
        keyPath: /etc/m3ring-etcd/tls.key
        {{- end }}
      {{- end }}
      {{- with $etcd.username }}
      auth: {username: {{ quote . }}, passwordFile: /etc/m3ring-etcd/password}
      {{- end }}
{{- end }}

{{- /* Whether the chart creates the certificate for TLS between nodes. It cannot add one to a user's own web configuration. */ -}}
{{- define "m3ring.createsCertificate" -}}
{{- if and (.Values.cluster).enabled (not (.Values.tls).clusterSecretName) }}
  {{- if not (include "m3ring.given" (dict "root" . "role" "storage") | fromYaml).web }}true{{ end }}
{{- end }}
{{- end }}

{{- /* The web configuration, or nothing if there are neither users nor TLS. secret.yaml fills in a certificate that it creates. */ -}}
{{- define "m3ring.web" -}}
{{- $web := dict }}
{{- range $name, $user := (.Values.auth).users }}
  {{- $web = merge $web (dict "users" (dict $name (omit $user "passwordHash"))) }}
  {{- with $user.passwordHash }}{{ $web = merge $web (dict "basic_auth_users" (dict $name .)) }}{{ end }}
{{- end }}
{{- if (.Values.tls).secretName }}
  {{- $_ := set $web "tls_server_config" (dict "cert_file" "api/tls.crt" "key_file" "api/tls.key") }}
{{- end }}
{{- if (.Values.tls).clusterSecretName }}
  {{- $_ := set $web "tls_cluster_config" (dict "cert_file" "cluster/tls.crt" "key_file" "cluster/tls.key" "client_ca_file" "cluster/ca.crt") }}
{{- else if include "m3ring.createsCertificate" . }}
  {{- $_ := set $web "tls_cluster_config" dict }}
{{- end }}
{{- with $web }}{{ toYaml . }}{{ end }}
{{- end }}

{{- /*
A new configuration is a new object, so running pods keep theirs. The files that a node reloads change in place.
A standalone node keeps one name: an upgrade replaces its pod at once, and if that fails, Kubernetes replaces it again only after a
corrected file has made it ready.
*/ -}}
{{- define "m3ring.configMapName" -}}
{{ include "m3ring.roleName" . }}
{{- $strategy := include "m3ring.updateStrategy" . | fromJson }}
{{- if or (.root.Values.cluster).enabled (eq $strategy.type "OnDelete") ($strategy.rollingUpdate).partition -}}
-{{ include "m3ring.config" . | sha256sum | trunc 8 }}
{{- end }}
{{- end }}

{{- define "m3ring.configMap" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "m3ring.configMapName" . }}
  labels:
    {{- include "m3ring.roleLabels" . | nindent 4 }}
data:
  {{- if and .root.Values.scrapeConfigs (eq .role "storage") }}
  scrape.yml: |
    {{- dict "scrape_configs" .root.Values.scrapeConfigs | toYaml | nindent 4 }}
  {{- end }}
  {{- if and (include "m3ring.defaultJobNames" .root | fromJsonArray) (eq .role "storage") }}
  kubernetes.yml: |
    {{- include "m3ring.defaultJobs" .root | nindent 4 }}
  {{- end }}
  {{- with .root.Values.relabeling }}
  relabel.yml: |
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- if (.root.Values.tenants).label }}
  tenants.yml: |
    {{- pick .root.Values.tenants "defaults" "overrides" | toYaml | nindent 4 }}
  {{- end }}
  m3dbnode.yml: |
    {{- include "m3ring.config" . | nindent 4 }}
{{- include "m3ring.mountedConfigMaps" . }}
{{- end }}
