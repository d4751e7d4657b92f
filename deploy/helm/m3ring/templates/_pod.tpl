{{- /* The pod of a node. It takes {root, role, zone}. */ -}}
{{- define "m3ring.pod" -}}
{{ include "m3ring.podText" . | include "m3ring.withRevision" }}
{{- end }}

{{- define "m3ring.podText" -}}
{{- $root := .root }}
{{- $values := include "m3ring.roleValues" . | fromJson }}
{{- $pod := dict "root" $root "role" .role "zone" .zone "values" $values -}}
metadata:
  labels:
    {{- include "m3ring.podLabels" $pod | nindent 4 }}
  annotations:
    checksum/config: {{ include "m3ring.config" . | sha256sum }}
    {{- with include "m3ring.web" $root }}
    # A node reloads its users and certificates, but only a restart turns a protection off.
    checksum/web: {{ omit (fromYaml .) "basic_auth_users" | keys | sortAlpha | join "," | sha256sum }}
    {{- end }}
    {{- if include "m3ring.createsCertificate" $root }}
    m3ring/certificate: created
    {{- end }}
    {{- with $values.podAnnotations }}
    {{- include "m3ring.strings" . | nindent 4 }}
    {{- end }}
spec:
  {{- $discovers := and (eq .role "storage") (not (empty (include "m3ring.discovers" $root))) }}
  {{- with include (ternary "m3ring.discoveryAccount" "m3ring.serviceAccount" $discovers) $root }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  automountServiceAccountToken: {{ ($values.serviceAccount).automountServiceAccountToken | default $discovers }}
  terminationGracePeriodSeconds: {{ add ($values.stopSeconds | default 30) (((include "m3ring.lifecycle" $pod | fromJson).preStop).sleep).seconds }}
  {{- with $values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- $context := include "m3ring.podSecurityContext" $values | fromYaml }}
    {{- if not $context.seccompProfile }}{{ $_ := set $context "seccompProfile" (dict "type" "RuntimeDefault") }}{{ end }}
    {{- toYaml $context | nindent 4 }}
  {{- with $values.initContainers }}
  initContainers:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    {{- include "m3ring.container" $pod | nindent 4 }}
    {{- with $values.extraContainers }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  volumes:
    {{- include "m3ring.volumes" $pod | nindent 4 }}
  {{- with include "m3ring.scheduling" $pod | trim }}
  {{- nindent 2 . }}
  {{- end }}
{{- end }}

{{- /* These two take the values. The defaults are those of values.yaml, for --reuse-values. */ -}}
{{- define "m3ring.podSecurityContext" -}}
{{- $default := dict "runAsNonRoot" true "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 "fsGroupChangePolicy" "OnRootMismatch" }}
{{- .podSecurityContext | default $default | toYaml }}
{{- end }}

{{- define "m3ring.securityContext" -}}
{{- $default := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
{{- .securityContext | default $default | toYaml }}
{{- end }}

{{- /* The parts of a pod take {root, role, zone, values}, with the values of that role. */ -}}
{{- define "m3ring.podLabels" -}}
{{- $labels := include "m3ring.roleLabels" . | fromYaml }}
{{- with .zone }}{{ $_ := set $labels "m3ring/zone" . }}{{ end }}
{{- merge $labels (.values.podLabels | default dict) | toYaml }}
{{- end }}

{{- define "m3ring.container" -}}
{{- $values := .values }}
{{- $cluster := ternary $values.cluster nil (default false ($values.cluster).enabled) }}
{{- $args := list "-f" "/etc/m3dbnode/m3dbnode.yml" }}
{{- range $values.args }}{{ $args = append $args (include "m3ring.string" .) }}{{ end }}
{{- $env := list }}
{{- $envFrom := list }}
{{- if and (eq .role "storage") ($values.backup).to }}
  {{- $env = append $env (dict "name" "POD_NAME" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name"))) }}
  {{- with $values.backup.credentialsSecret }}{{ $envFrom = list (dict "secretRef" (dict "name" .)) }}{{ end }}
{{- end }}
{{- if and (eq .role "storage") ($values.bucket).url }}
  {{- range $name, $value := include "m3ring.bucketVariables" .root | fromYaml }}
    {{- $env = append $env (dict "name" $name "value" $value) }}
  {{- end }}
  {{- /* If backups have a secret, it is the same. */}}
  {{- with $values.bucket.credentialsSecret }}{{ $envFrom = list (dict "secretRef" (dict "name" .)) }}{{ end }}
{{- end }}
{{- /* The image has no shell, so a command in `kubectl exec` has only the container's variables. The node needs no token. */}}
{{- if and (ne .role "coordinator") ($values.auth).adminTokenSecret }}
  {{- $env = append $env (dict "name" "M3RING_TOKEN" "valueFrom" (dict "secretKeyRef" (dict "name" $values.auth.adminTokenSecret "key" "token" "optional" true))) }}
{{- end }}
{{- range $values.env }}
  {{- $name := .name }}
  {{- range $env }}{{ if eq .name $name }}{{ $env = without $env . }}{{ end }}{{ end }}
{{- end -}}
- name: m3ring
  image: {{ include "m3ring.image" .root }}
  imagePullPolicy: {{ $values.image.pullPolicy }}
  args:
    {{- concat $args (include "m3ring.listenFlags" . | fromJsonArray) | toYaml | nindent 4 }}
  {{- with concat $env ($values.env | default list) }}
  env:
    {{- include "m3ring.env" . | nindent 4 }}
  {{- end }}
  {{- with concat $envFrom ($values.envFrom | default list) }}
  envFrom:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  ports:
    - {name: api, containerPort: {{ $values.containerPorts.api }}}
    - {name: metrics, containerPort: {{ $values.containerPorts.metrics }}}
    {{- if and $cluster (ne .role "coordinator") }}
    - {name: peer, containerPort: 9000}
    {{- end }}
  securityContext:
    {{- $context := include "m3ring.securityContext" $values | fromYaml }}
    {{- /* On the pod, a profile for the node would also bind the other containers. */}}
    {{- if and $values.seccompProfile (not (or $context.seccompProfile ($values.podSecurityContext).seccompProfile)) }}
      {{- $_ := set $context "seccompProfile" $values.seccompProfile }}
    {{- end }}
    {{- toYaml $context | nindent 4 }}
  {{- include "m3ring.probes" (dict "root" .root "role" .role "values" $values "args" $args) | nindent 2 }}
  {{- with include "m3ring.lifecycle" . | fromJson }}
  lifecycle: {{ toJson . }}
  {{- end }}
  resources:
    {{- $resources := $values.resources }}
    {{- /* The node sizes itself by the limit, and pods that use more than their request are evicted first. */}}
    {{- if and ($resources).requests (not (hasKey $resources.requests "memory")) }}
      {{- $_ := set $resources.requests "memory" (($resources.limits).memory | default "2Gi") }}
    {{- end }}
    {{- toYaml $resources | nindent 4 }}
  volumeMounts:
    - {name: data, mountPath: /var/lib/m3db}
    - {name: config, mountPath: /etc/m3dbnode, readOnly: true}
    {{- if and $cluster (or $cluster.etcd.caSecret $cluster.etcd.passwordSecret) }}
    - {name: etcd, mountPath: /etc/m3ring-etcd, readOnly: true}
    {{- end }}
    {{- if include "m3ring.web" .root }}
    - {name: m3ring-web, mountPath: /etc/m3ring-web, readOnly: true}
    {{- end }}
    {{- if eq .role "storage" }}
    {{- range $index, $name := include "m3ring.ruleConfigMaps" .root | fromJsonArray }}
    - {name: m3ring-rules-{{ $index }}, mountPath: /etc/m3ring-rules/{{ $name }}, readOnly: true}
    {{- end }}
    {{- range include "m3ring.operatorVolumes" .root | fromJsonArray }}
    - {name: operator-{{ .name }}, mountPath: /etc/prometheus/{{ .path }}, readOnly: true}
    {{- end }}
    {{- end }}
    {{- with $values.extraVolumeMounts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{- /* It also takes the node's arguments, from which `m3ring health` finds the address and the certificate. */ -}}
{{- define "m3ring.probes" -}}
{{- $values := .values }}
{{- $health := dict "command" (concat (list "/m3ring" "health") .args) }}
{{- $ready := dict "exec" $health }}
{{- if ($values.cluster).enabled }}
  {{- $given := include "m3ring.given" . | fromYaml }}
  {{- /* A pod that loses its quorum still answers queries. One that has never had it must stop an update. */}}
  {{- $scheme := ternary "HTTP" "HTTPS" (empty ($values.tls).secretName) }}
  {{- $ready = dict "httpGet" (dict "path" "/ready?writes=false&joined=true" "port" "api" "scheme" $scheme) }}
  {{- /* A web configuration that the chart cannot see may require a client certificate, which the kubelet lacks. */}}
  {{- if or $given.web $given.files }}
    {{- $ready = dict "exec" (dict "command" (concat (list "/m3ring" "health" "--ready") .args)) }}
  {{- end }}
  {{- /* Peers may have the pod's former address cached for this long. Some controllers ignore minReadySeconds in an update. */}}
  {{- if ne .role "coordinator" }}{{ $_ := set $ready "initialDelaySeconds" 30 }}{{ end }}
{{- end }}
{{- range $name, $probe := dict
  "startupProbe" (dict "exec" $health "periodSeconds" 5 "timeoutSeconds" 5 "failureThreshold" (div $values.startSeconds 5))
  "livenessProbe" (dict "exec" $health "periodSeconds" 15 "timeoutSeconds" 5 "failureThreshold" 8)
  "readinessProbe" (merge $ready (dict "periodSeconds" 10 "timeoutSeconds" 5)) }}
  {{- $own := get $values $name | default dict }}
  {{- if pick $own "exec" "httpGet" "tcpSocket" "grpc" }}{{ $probe = omit $probe "exec" "httpGet" }}{{ end }}
  {{- range $key, $value := $own }}{{ $_ := set $probe $key $value }}{{ end }}
{{ $name }}: {{ toJson $probe }}
{{- end }}
{{- end }}

{{- /* The image has no program that sleeps, and the kubelet can do so from Kubernetes 1.30 on. */ -}}
{{- define "m3ring.lifecycle" -}}
{{- $lifecycle := deepCopy (.values.lifecycle | default dict) }}
{{- $seconds := dig "stopDelaySeconds" 5 .values | int }}
{{- if and $seconds (not $lifecycle.preStop) (semverCompare ">=1.30-0" .root.Capabilities.KubeVersion.Version) }}
  {{- $_ := set $lifecycle "preStop" (dict "sleep" (dict "seconds" $seconds)) }}
{{- end }}
{{- toJson $lifecycle }}
{{- end }}

{{- define "m3ring.volumes" -}}
{{- $values := .values }}
{{- $cluster := ternary $values.cluster nil (default false ($values.cluster).enabled) -}}
- name: config
  configMap: {name: {{ include "m3ring.configMapName" . }}}
{{- if or (eq .role "coordinator") (and (eq .role "storage") (not (dig "enabled" true .root.Values.persistence))) }}
- {name: data, emptyDir: {}}
{{- else if .root.Values.persistence.existingClaim }}
- {name: data, persistentVolumeClaim: {claimName: {{ quote .root.Values.persistence.existingClaim }}}}
{{- end }}
{{- if and $cluster (or $cluster.etcd.caSecret $cluster.etcd.passwordSecret) }}
- name: etcd
  projected:
    sources:
      {{- with $cluster.etcd.caSecret }}
      - secret: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
      {{- end }}
      {{- with $cluster.etcd.clientSecret }}
      - secret: {name: {{ quote . }}, items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]}
      {{- end }}
      {{- with $cluster.etcd.passwordSecret }}
      - secret: {name: {{ quote . }}, items: [{key: {{ quote $cluster.etcd.passwordKey }}, path: password}]}
      {{- end }}
{{- end }}
{{- if include "m3ring.web" .root }}
- name: m3ring-web
  projected:
    sources:
      - secret: {name: {{ include "m3ring.name" .root }}-web, items: [{key: web.yml, path: web.yml}]}
      {{- with ($values.tls).secretName }}
      - secret: {name: {{ quote . }}, items: [{key: tls.crt, path: api/tls.crt}, {key: tls.key, path: api/tls.key}]}
      {{- end }}
      {{- with ($values.tls).clusterSecretName }}
      - secret:
          name: {{ quote . }}
          items: [{key: tls.crt, path: cluster/tls.crt}, {key: tls.key, path: cluster/tls.key}, {key: ca.crt, path: cluster/ca.crt}]
      {{- end }}
{{- end }}
{{- if eq .role "storage" }}
{{- range $index, $name := include "m3ring.ruleConfigMaps" .root | fromJsonArray }}
- {name: m3ring-rules-{{ $index }}, configMap: {name: {{ quote $name }}}}
{{- end }}
{{- range include "m3ring.operatorVolumes" .root | fromJsonArray }}
- {{ set .source "name" (print "operator-" .name) | toJson }}
{{- end }}
{{- end }}
{{- with $values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "m3ring.scheduling" -}}
{{- $values := .values }}
{{- $cluster := .root.Values.cluster }}
{{- $selector := dict "matchLabels" (include "m3ring.roleSelector" . | fromYaml) }}
{{- range $key, $value := pick $values "dnsPolicy" "dnsConfig" }}
{{- with $value }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with $values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- $nodeSelector := deepCopy ($values.nodeSelector | default dict) }}
{{- with .zone }}{{ $_ := set $nodeSelector $cluster.zoneLabel . }}{{ end }}
{{- with $nodeSelector }}
nodeSelector:
  {{- include "m3ring.strings" . | nindent 2 }}
{{- end }}
{{- with $values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- $affinity := deepCopy ($values.affinity | default dict) }}
{{- if and ($cluster).enabled (not $affinity.podAntiAffinity) }}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
  {{- $rule := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) }}
  {{- /* A rolling update of the coordinators starts a new pod before it stops an old one. */}}
  {{- if and (eq $cluster.antiAffinity "required") (ne .role "coordinator") }}
    {{- $rule = dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term) }}
  {{- end }}
  {{- $_ := set $affinity "podAntiAffinity" $rule }}
{{- end }}
{{- with $affinity }}
affinity:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- $constraints := $values.topologySpreadConstraints }}
{{- if and (not $constraints) ($cluster).enabled (not .zone) }}
  {{- $constraints = list (dict "maxSkew" 1 "topologyKey" $cluster.zoneLabel "whenUnsatisfiable" "ScheduleAnyway") }}
{{- end }}
{{- with $constraints }}
topologySpreadConstraints:
  {{- range . }}
  - {{ set (deepCopy .) "labelSelector" (.labelSelector | default $selector) | toJson }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* The claim of a StatefulSet's pod. It takes {root, size, class}. */ -}}
{{- define "m3ring.claim" -}}
{{- /* The schema would also reject the size of a volume that the release does not have. */ -}}
{{- if and (kindIs "string" .size) (not (regexMatch "^([0-9.]+([kMGTPE]|[KMGTPE]i|[eE][0-9]+)?)?$" .size)) -}}
  {{- fail (printf "persistence.size is %q, expected a quantity of Kubernetes such as 50Gi" .size) -}}
{{- end -}}
- apiVersion: v1
  kind: PersistentVolumeClaim
  metadata:
    name: data
    {{- with .root.Values.persistence.annotations }}
    annotations:
      {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .class | default .root.Values.persistence.storageClass }}
    storageClassName: {{ ternary "" . (eq . "-") | quote }}
    {{- end }}
    resources:
      requests:
        storage: {{ .size }}
{{- end }}
