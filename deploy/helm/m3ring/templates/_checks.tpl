{{- /* What values.schema.json cannot say, or not clearly. */ -}}
{{- define "m3ring.check" -}}
{{- if (.Values.cluster).enabled }}
  {{- include "m3ring.checkCluster" . }}
  {{- if ne (toString .Values.cluster.upgradeChecks) "false" }}{{ include "m3ring.checkUpgrade" . }}{{ end }}
{{- else }}
  {{- if ne (toString (.Values.cluster).upgradeChecks) "false" }}{{ include "m3ring.checkStandalone" . }}{{ end }}
  {{- range $name, $value := dict "coordinator.replicas" (.Values.coordinator).replicas "aggregator.replicas" (.Values.aggregator).replicas "tls.clusterSecretName" (.Values.tls).clusterSecretName }}
    {{- if $value }}{{ fail (printf "%s needs cluster.enabled" $name) }}{{ end }}
  {{- end }}
  {{- /* Labels have at most 63 characters, and that of a pod's revision appends up to 11. */}}
  {{- $name := include "m3ring.name" . }}
  {{- if and .Release.IsInstall (gt (len $name) 52) }}
    {{- fail (printf "the name %s is over 52 characters long: choose a shorter name for the release, or set fullnameOverride" $name) }}
  {{- end }}
{{- end }}
{{- include "m3ring.checkService" . }}
{{- include "m3ring.checkDiscovery" . }}
{{- if and .Values.persistence.existingClaim (not (dig "enabled" true .Values.persistence)) }}
  {{- fail "persistence.existingClaim needs persistence.enabled" }}
{{- end }}
{{- include "m3ring.checkCpus" . }}
{{- include "m3ring.checkOverrides" . }}
{{- include "m3ring.checkBucket" . }}
{{- include "m3ring.checkDurations" . }}
{{- range $zone, $_ := .Values.persistence.zoneStorageClasses }}
  {{- if not (hasKey (($.Values.cluster).zones | default dict) $zone) }}
    {{- fail (printf "persistence.zoneStorageClasses has %s, which is not in cluster.zones" $zone) }}
  {{- end }}
{{- end }}
{{- if and (.Values.auth).adminTokenSecret (not .Values.auth.users) }}
  {{- fail "auth.adminTokenSecret needs auth.users, with the hash of that token" }}
{{- end }}
{{- range $key, $value := pick (.Values.tenants | default dict) "defaults" "overrides" }}
  {{- if and $value (not $.Values.tenants.label) }}
    {{- fail (printf "tenants.%s needs tenants.label, the label whose values are the tenants" $key) }}
  {{- end }}
{{- end }}
{{- $credentials := pick (.Values.serviceMonitor.endpoint | default dict) "authorization" "basicAuth" "bearerTokenSecret" "bearerTokenFile" }}
{{- if and (.Values.auth).users .Values.serviceMonitor.enabled (not $credentials) }}
  {{- fail "with auth.users, the metrics need a user with the right read: set serviceMonitor.endpoint.authorization or basicAuth" }}
{{- end }}
{{- if and (.Values.ingress).enabled (not .Values.ingress.hosts) }}
  {{- fail "ingress.hosts is empty: name a host, as in --set 'ingress.hosts[0].host=m3ring.example.com'" }}
{{- end }}
{{- if and (.Values.serviceAccount).annotations (not .Values.serviceAccount.create) }}
  {{- fail "serviceAccount.annotations needs serviceAccount.create: the chart does not change an existing account" }}
{{- end }}
{{- end }}

{{- define "m3ring.checkService" -}}
{{- $name := include "m3ring.name" . }}
{{- if contains "." $name }}
  {{- fail (printf "the name %s has a dot, which a Service's name cannot have: choose another name for the release, or set fullnameOverride" $name) }}
{{- end }}
{{- range $key, $types := dict "nodePort" "NodePort or LoadBalancer" "externalTrafficPolicy" "NodePort or LoadBalancer" "loadBalancerSourceRanges" "LoadBalancer" "loadBalancerIP" "LoadBalancer" "loadBalancerClass" "LoadBalancer" }}
  {{- if and (get $.Values.service $key) (not (has $.Values.service.type (splitList " or " $types))) }}
    {{- fail (printf "service.%s needs service.type %s" $key $types) }}
  {{- end }}
{{- end }}
{{- $ports := dict "api" (int (.Values.service.port | default 7201)) "metrics" 7203 }}
{{- if eq $ports.api $ports.metrics }}{{ fail "service.port is 7203, which the port metrics already uses: choose another" }}{{ end }}
{{- range .Values.service.extraPorts }}
  {{- if eq (.protocol | default "TCP") "TCP" }}{{ $_ := set $ports .name (int .port) }}{{ end }}
{{- end }}
{{- range $other, $port := $ports }}
  {{- if eq $port (int $.Values.service.otlpPort) }}
    {{- fail (printf "service.otlpPort is %d, which the port %s already uses: choose another, or 0, since %d takes OTLP too" $port $other $ports.api) }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* A limit alone can be below the default request, and Kubernetes creates no such pod. */ -}}
{{- define "m3ring.checkCpus" -}}
{{- $sections := dict "resources" .Values.resources }}
{{- range $role, $values := pick .Values "coordinator" "aggregator" }}
  {{- if ($values).replicas }}{{ $_ := set $sections (print $role ".resources") $values.resources }}{{ end }}
{{- end }}
{{- range $name, $resources := $sections }}
  {{- $request := (($resources).requests).cpu }}
  {{- $limit := (($resources).limits).cpu }}
  {{- if and $request $limit (gt (include "m3ring.cpus" $request | float64) (include "m3ring.cpus" $limit | float64)) }}
    {{- fail (printf "%s.requests.cpu is %v, over the limit of %v: lower the request, too" $name $request $limit) }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* `config` and `args` would override these values without a word. */ -}}
{{- define "m3ring.checkOverrides" -}}
{{- $values := dict "retention" "retention" "retentionSize" "retentionSize" "scrape_config_files" "scrapeConfigs or kubernetes.discovery" "operator" "operator" "web" "auth or tls" "relabel" "relabeling" "backup" "backup" "blocks" "bucket" "ha" "ha" "ruler" "ruler" "tenants" "tenants" "retentionRules" "retentionRules" }}
{{- $flags := dict "web.configFile" "web.config.file" "relabel.configFile" "relabel.config.file" "ruler.files" "rules" "ruler.alertmanagers" "alertmanager" "blocks.bucket" "(bucket|blocks.bucket.[a-zA-Z]+)" }}
{{- range $section, $settings := include "m3ring.features" . | fromYaml }}
  {{- $own := get ($.Values.config | default dict) $section }}
  {{- $given := dict $section $own }}
  {{- if kindIs "map" $settings }}
    {{- $given = dict }}
    {{- range $key, $_ := $settings }}{{ $_ := set $given (printf "%s.%s" $section $key) (get ($own | default dict) $key) }}{{ end }}
  {{- end }}
  {{- range $key, $value := $given }}
    {{- $flag := printf "--%s" (get $flags $key | default $key) }}
    {{- if or (toString $value) (regexMatch (printf "%s[= ]" $flag) (join " " $.Values.args)) }}
      {{- fail (printf "remove %s from config and args: the value %s sets it" $key (get $values $section)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* The longest durations that m3ring takes, for the values in use. 292y is what 64 bits of nanoseconds hold. */ -}}
{{- define "m3ring.checkDurations" -}}
{{- $limits := dict }}
{{- if not (.Values.cluster).enabled }}
  {{- $_ := set $limits "retention" (list .Values.retention "100y") }}
{{- else if .Values.cluster.init.enabled }}
  {{- $name := ternary "cluster.init.retention" "retention" (empty .Values.retention) }}
  {{- $_ := set $limits $name (list (.Values.retention | default .Values.cluster.init.retention) "292y") }}
{{- end }}
{{- range $at, $rule := .Values.retentionRules }}
  {{- $_ := set $limits (printf "retentionRules[%d].keep" $at) (list $rule.keep "100y") }}
{{- end }}
{{- if (.Values.bucket).url }}
  {{- range list "after" "deleteAfter" }}{{ $_ := set $limits (print "bucket." .) (list (get $.Values.bucket .) "100y") }}{{ end }}
{{- end }}
{{- if (.Values.backup).to }}
  {{- range list "every" "keepFor" }}{{ $_ := set $limits (print "backup." .) (list (get $.Values.backup .) "292y") }}{{ end }}
{{- end }}
{{- if (.Values.ha).enabled }}{{ $_ := set $limits "ha.failoverTimeout" (list .Values.ha.failoverTimeout "24h") }}{{ end }}
{{- range $name, $pair := $limits }}
  {{- $value := first $pair | default "" }}
  {{- $limit := last $pair }}
  {{- if regexMatch `\.[0-9]*\.` $value }}{{ fail (printf "%s: %s is not a duration, as in 30d" $name $value) }}{{ end }}
  {{- if gt (include "m3ring.seconds" $value | float64) (include "m3ring.seconds" $limit | float64) }}
    {{- fail (printf "%s is %s, expected at most %s" $name $value $limit) }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "m3ring.seconds" -}}
{{- $units := dict "ms" 0.001 "s" 1 "m" 60 "h" 3600 "d" 86400 "w" 604800 "y" 31536000 }}
{{- $seconds := 0 }}
{{- range regexFindAll "[0-9.]+[a-z]+" . -1 }}
  {{- $seconds = addf $seconds (mulf (regexFind "[0-9.]+" .) (get $units (regexFind "[a-z]+" .))) }}
{{- end }}
{{- $seconds }}
{{- end }}

{{- define "m3ring.checkBucket" -}}
{{- $bucket := .Values.bucket | default dict }}
{{- range $key, $value := pick $bucket "endpoint" "region" "credentialsSecret" }}
  {{- if and $value (not $bucket.url) }}{{ fail (printf "bucket.%s needs bucket.url" $key) }}{{ end }}
{{- end }}
{{- $secret := and (.Values.backup).to .Values.backup.credentialsSecret }}
{{- if and $secret $bucket.credentialsSecret (ne $secret $bucket.credentialsSecret) }}
  {{- fail "bucket.credentialsSecret and backup.credentialsSecret differ: a node has one set of credentials for both" }}
{{- end }}
{{- $variables := include "m3ring.bucketVariables" . | fromYaml }}
{{- range .Values.env }}
  {{- if hasKey $variables .name }}{{ fail (printf "remove %s from env: the value bucket sets it" .name) }}{{ end }}
{{- end }}
{{- end }}

{{- define "m3ring.checkCluster" -}}
{{- $etcd := .Values.cluster.etcd }}
{{- if not $etcd.endpoints }}
  {{- if or $etcd.caSecret $etcd.clientSecret $etcd.username $etcd.passwordSecret }}
    {{- fail "the secrets and the user in cluster.etcd are for an external etcd: name it in cluster.etcd.endpoints" }}
  {{- end }}
  {{- if not ((.Values.etcd).image).repository }}
    {{- fail "etcd.image.repository is empty: a cluster needs an etcd, either the chart's or one in cluster.etcd.endpoints" }}
  {{- end }}
{{- end }}
{{- if and $etcd.clientSecret (not $etcd.caSecret) }}
  {{- fail "cluster.etcd.clientSecret needs cluster.etcd.caSecret, the secret with the ca.crt that verifies etcd" }}
{{- end }}
{{- if ne (empty $etcd.username) (empty $etcd.passwordSecret) }}
  {{- fail "set both cluster.etcd.username and cluster.etcd.passwordSecret, or neither" }}
{{- end }}
{{- range list "hostID" "listenAddress" "discovery" }}
  {{- if hasKey (($.Values.config).db | default dict) . }}
    {{- fail (printf "remove config.db.%s: with cluster.enabled the chart sets it" .) }}
  {{- end }}
{{- end }}
{{- $hasRollout := include "m3ring.hasRollout" . }}
{{- if and (or .Values.cluster.zones $hasRollout) .Values.updateStrategy (ne (toString .Values.updateStrategy.type) "OnDelete") }}
  {{- fail "with cluster.zones or cluster.rollout, updateStrategy must be OnDelete: a rolling update would stop several replicas" }}
{{- end }}
{{- if and $hasRollout (not (.Values.cluster.rollout.image).repository) }}
  {{- fail "cluster.rollout.image.repository is empty: name an image of kubectl, or upgrade with --reset-then-reuse-values" }}
{{- end }}
{{- $groups := len .Values.cluster.zones | default (int .Values.cluster.replicas) }}
{{- $factor := int .Values.cluster.init.replicationFactor }}
{{- if and .Values.cluster.init.enabled (lt $groups $factor) }}
  {{- $kind := ternary "pods (cluster.replicas)" "zones (cluster.zones)" (empty .Values.cluster.zones) }}
  {{- fail (printf "cluster.init.replicationFactor %d needs at least as many %s, not %d" $factor $kind $groups) }}
{{- end }}
{{- /* A node takes 0 and "none" as no limit. */}}
{{- if regexMatch "[1-9]" (print .Values.retentionSize " " (.Values.config).retentionSize) }}
  {{- fail "retentionSize is for one node, since replicas would delete different blocks: set retention, or a bucket" }}
{{- end }}
{{- $retention := regexFind "--retention[= ][^ ]+" (join " " .Values.args) | default (toString ((.Values.config).retention | default 0)) }}
{{- if regexMatch "[1-9]" $retention }}
  {{- fail "a cluster's nodes do not start with config.retention or --retention: set the value retention instead" }}
{{- end }}
{{- if (.Values.persistence).existingClaim }}
  {{- fail "persistence.existingClaim is for one node: each pod of a cluster has its own claim, data-POD" }}
{{- end }}
{{- if and (.Values.auth).users (not .Values.auth.adminTokenSecret) }}
  {{- fail "a cluster with auth.users needs auth.adminTokenSecret, with which its placement is created and changed" }}
{{- end }}
{{- $names := list }}
{{- range include "m3ring.sets" . | fromJsonArray }}{{ $names = append $names .name }}{{ end }}
{{- if not $etcd.endpoints }}{{ $names = append $names (printf "%s-etcd" (include "m3ring.name" .)) }}{{ end }}
{{- range $role := list "coordinator" "aggregator" }}
  {{- if (get $.Values $role | default dict).replicas }}{{ $names = append $names (printf "%s-%s" (include "m3ring.name" $) $role) }}{{ end }}
{{- end }}
{{- range $names }}
  {{- /* Labels have at most 63 characters. The job's name, which becomes one, appends 14. */}}
  {{- if gt (len .) 49 }}
    {{- fail (printf "the name %s is over 49 characters long: choose a shorter name for the release, or set fullnameOverride" .) }}
  {{- end }}
{{- end }}
{{- with (.Values.aggregator).replicas }}
  {{- $members := int (required "aggregator.replicationFactor is empty" $.Values.aggregator.replicationFactor) }}
  {{- if mod (int .) $members }}
    {{- fail (printf "aggregator.replicas must be a multiple of aggregator.replicationFactor, %d, not %d" $members (int .)) }}
  {{- end }}
{{- end }}
{{- end }}
