{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "m3ring.name" . }}
  labels:
    {{- merge (include "m3ring.strings" .Values.serviceMonitor.labels | fromYaml) (include "m3ring.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  # The alerts expect this job name.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "m3ring.selector" . | nindent 6 }}
  endpoints:
    {{- /* Without honorLabels, the Kubernetes namespace would replace the label `namespace` of the node's metrics. */}}
    {{- $endpoint := dict "port" "metrics" "interval" .Values.serviceMonitor.interval "honorLabels" true }}
    {{- with (.Values.tls).secretName }}
      {{- $host := printf "%s.%s.svc" (include "m3ring.name" $) $.Release.Namespace }}
      {{- $_ := set $endpoint "scheme" "https" }}
      {{- $_ := set $endpoint "tlsConfig" (dict "serverName" $host "ca" (dict "secret" (dict "name" . "key" "ca.crt"))) }}
    {{- end }}
    {{- range $key, $value := .Values.serviceMonitor.endpoint }}{{ $_ := set $endpoint $key $value }}{{ end }}
    {{- list $endpoint | toYaml | nindent 4 }}
{{- end }}
{{- if and .Values.serviceMonitor.enabled (include "m3ring.etcdMembers" . | fromJson) }}
{{- $role := dict "root" . "role" "etcd" }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "m3ring.roleName" $role }}
  labels:
    {{- merge (include "m3ring.strings" .Values.serviceMonitor.labels | fromYaml) (include "m3ring.roleLabels" $role | fromYaml) | toYaml | nindent 4 }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "m3ring.roleSelector" $role | nindent 6 }}
  endpoints:
    - {port: metrics, interval: {{ quote .Values.serviceMonitor.interval }}}
{{- end }}
{{- if .Values.alerts.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "m3ring.name" . }}
  labels:
    {{- merge (include "m3ring.strings" .Values.alerts.labels | fromYaml) (include "m3ring.labels" . | fromYaml) | toYaml | nindent 4 }}
spec:
  {{- $url := (.Values.ruler).externalUrl | default ((.Values.config).ruler).externalUrl }}
  {{- if and (not $url) (.Values.ingress).enabled .Values.ingress.hosts }}
    {{- $host := (first .Values.ingress.hosts).host }}
    {{- if regexMatch "^[^*]" $host }}{{ $url = printf "%s://%s" (ternary "http" "https" (empty .Values.ingress.tls)) $host }}{{ end }}
  {{- end }}
  {{- $link := printf "runbook_url: %s/" ($url | default "http://localhost:7201" | trimSuffix "/") }}
  {{- .Files.Get "files/alerts.yml" | replace "runbook_url: http://localhost:7201/" $link | nindent 2 }}
{{- end }}
{{- if .Values.dashboards.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "m3ring.name" . }}-dashboards
  labels:
    {{- merge (include "m3ring.strings" .Values.dashboards.labels | fromYaml) (include "m3ring.labels" . | fromYaml) | toYaml | nindent 4 }}
  {{- with .Values.dashboards.annotations }}
  annotations:
    {{- include "m3ring.strings" . | nindent 4 }}
  {{- end }}
data:
  {{- range $path, $bytes := .Files.Glob "files/grafana/*.json" }}
  m3ring-{{ base $path }}: |
    {{- toString $bytes | nindent 4 }}
  {{- end }}
{{- end }}
