{{- /* The name of everything that the release has. */ -}}
{{- define "m3ring.name" -}}
{{- if contains "m3ring" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-m3ring{{ end -}}
{{- end }}

{{- define "m3ring.selector" -}}
app.kubernetes.io/name: m3ring
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "m3ring.labels" -}}
{{ include "m3ring.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{- define "m3ring.image" -}}
"{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
{{- end }}

{{- /* The StatefulSets, as a JSON list of {name, replicas, zone}. With --reuse-values, `cluster` may be missing. */ -}}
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

{{- /* The node's configuration. It does not depend on the number of pods, so that scaling restarts none. */ -}}
{{- define "m3ring.config" -}}
{{- if (.Values.cluster).enabled }}
  {{- mustMergeOverwrite (include "m3ring.memberConfig" . | fromYaml) (.Values.config | default dict) | toYaml }}
{{- else }}
  {{- toYaml .Values.config }}
{{- end }}
{{- end }}

{{- define "m3ring.memberConfig" -}}
{{- $etcd := .Values.cluster.etcd -}}
role: all
db:
  hostID: {resolver: hostname}
  listenAddress: 0.0.0.0:9000
  discovery:
    type: m3db_cluster
    m3dbCluster:
      env: {{ $etcd.env | default (printf "%s.%s" .Release.Namespace (include "m3ring.name" .)) | quote }}
      endpoints: {{ toJson $etcd.endpoints }}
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

{{- define "m3ring.antiAffinity" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "m3ring.selector" . | fromYaml)) }}
{{- if eq .Values.cluster.antiAffinity "required" }}
requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
{{- else }}
preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
{{- end }}
{{- end }}

{{- /* What values.schema.json cannot say, or not clearly. */ -}}
{{- define "m3ring.checkCluster" -}}
{{- $etcd := .Values.cluster.etcd }}
{{- if not $etcd.endpoints }}
  {{- fail "cluster.etcd.endpoints is empty: a cluster needs an etcd, as in --set 'cluster.etcd.endpoints={etcd:2379}'" }}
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
{{- $groups := len .Values.cluster.zones | default (int .Values.cluster.replicas) }}
{{- $factor := int .Values.cluster.init.replicationFactor }}
{{- if and .Values.cluster.init.enabled (lt $groups $factor) }}
  {{- $kind := ternary "pods (cluster.replicas)" "zones (cluster.zones)" (empty .Values.cluster.zones) }}
  {{- fail (printf "cluster.init.replicationFactor %d needs at least as many %s, not %d" $factor $kind $groups) }}
{{- end }}
{{- range include "m3ring.sets" . | fromJsonArray }}
  {{- /* Labels have at most 63 characters. The job's name, which becomes one, appends 14. */}}
  {{- if gt (len .name) 49 }}
    {{- fail (printf "the name %s is over 49 characters long: choose a shorter name for the release" .name) }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "m3ring.initPod" -}}
{{- $init := .Values.cluster.init -}}
metadata:
  # Not the nodes' labels, which the services and the disruption budget select.
  labels:
    app.kubernetes.io/name: m3ring-init
    app.kubernetes.io/instance: {{ .Release.Name }}
spec:
  restartPolicy: OnFailure
  automountServiceAccountToken: false
  imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: init
      image: {{ include "m3ring.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        {{- $flags := list "--replicas" (int $init.replicationFactor) "--retention" $init.retention }}
        {{- with $init.shards }}{{ $flags = concat $flags (list "--shards" (int .)) }}{{ end }}
        {{- concat (list "placement" "init") (include "m3ring.instances" . | fromJsonArray) $flags | toStrings | toYaml | nindent 8 }}
      env:
        # The other service has no endpoints before the placement exists.
        - {name: M3RING_URL, value: "{{ $init.scheme }}://{{ include "m3ring.peers" . }}:{{ .Values.containerPorts.api }}"}
        {{- with $init.env }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources:
        requests: {cpu: 10m, memory: 64Mi}
        limits: {memory: 256Mi}
      volumeMounts: {{ toJson $init.volumeMounts }}
  volumes: {{ toJson $init.volumes }}
  nodeSelector: {{ toJson .Values.nodeSelector }}
  tolerations: {{ toJson .Values.tolerations }}
{{- end }}
