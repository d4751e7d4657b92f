{{- /* The pod of a node. It takes {root, role, zone}. */ -}}
{{- define "m3ring.pod" -}}
{{- $root := .root }}
{{- $values := $root.Values }}
{{- if ne .role "storage" }}
  {{- $values = omit $values "initContainers" "extraContainers" }}
  {{- range $key, $value := get $root.Values .role }}{{ $_ := set $values $key $value }}{{ end }}
{{- end }}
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
    {{- with $values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- with include "m3ring.serviceAccount" $root }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  automountServiceAccountToken: {{ ($values.serviceAccount).automountServiceAccountToken | default false }}
  terminationGracePeriodSeconds: {{ $values.stopSeconds }}
  {{- with $values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- $context := include "m3ring.podSecurityContext" $values | fromYaml }}
    {{- if not $context.seccompProfile }}{{ $_ := set $context "seccompProfile" $values.seccompProfile }}{{ end }}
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
{{- $args := concat (list "-f" "/etc/m3dbnode/m3dbnode.yml") ($values.args | default list) | toStrings }}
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
{{- /* The image has no shell, so a command in `kubectl exec` has only the container's variables. */}}
{{- if and (ne .role "coordinator") ($values.auth).adminTokenSecret }}
  {{- $env = append $env (dict "name" "M3RING_TOKEN" "valueFrom" (dict "secretKeyRef" (dict "name" $values.auth.adminTokenSecret "key" "token"))) }}
{{- end }}
{{- range $values.env }}
  {{- $name := .name }}
  {{- range $env }}{{ if eq .name $name }}{{ $env = without $env . }}{{ end }}{{ end }}
{{- end -}}
- name: m3ring
  image: {{ include "m3ring.image" .root }}
  imagePullPolicy: {{ $values.image.pullPolicy }}
  args:
    {{- toYaml $args | nindent 4 }}
  {{- with concat $env ($values.env | default list) }}
  env:
    {{- toYaml . | nindent 4 }}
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
    {{- include "m3ring.securityContext" $values | nindent 4 }}
  {{- /* A probe has the node's arguments, and so finds its address and its certificate. */}}
  {{- $health := dict "command" (concat (list "/m3ring" "health") $args) }}
  {{- /* This fails while the node is not in the placement, bootstraps, or reaches too few replicas. */}}
  {{- $ready := dict "command" (concat (list "/m3ring" "health" "--ready") $args) }}
  {{- range $name, $probe := dict
    "startupProbe" (dict "exec" $health "periodSeconds" 5 "timeoutSeconds" 5 "failureThreshold" (div $values.startSeconds 5))
    "livenessProbe" (dict "exec" $health "periodSeconds" 15 "timeoutSeconds" 5 "failureThreshold" 8)
    "readinessProbe" (dict "exec" (ternary $health $ready (empty $cluster)) "periodSeconds" 10 "timeoutSeconds" 5) }}
  {{- range $key, $value := get $values $name | default dict }}
    {{- if has $key (list "httpGet" "tcpSocket" "grpc") }}{{ $_ := unset $probe "exec" }}{{ end }}
    {{- $_ := set $probe $key $value }}
  {{- end }}
  {{ $name }}: {{ toJson $probe }}
  {{- end }}
  resources:
    {{- toYaml $values.resources | nindent 4 }}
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
    {{- end }}
    {{- with $values.extraVolumeMounts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

{{- define "m3ring.volumes" -}}
{{- $values := .values }}
{{- $cluster := ternary $values.cluster nil (default false ($values.cluster).enabled) -}}
- name: config
  configMap: {name: {{ include "m3ring.roleName" . }}}
{{- if eq .role "coordinator" }}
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
{{- end }}
{{- with $values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "m3ring.scheduling" -}}
{{- $values := .values }}
{{- $cluster := .root.Values.cluster }}
{{- $selector := dict "matchLabels" (include "m3ring.roleSelector" . | fromYaml) }}
{{- with $values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- $nodeSelector := deepCopy ($values.nodeSelector | default dict) }}
{{- with .zone }}{{ $_ := set $nodeSelector $cluster.zoneLabel . }}{{ end }}
{{- with $nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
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
{{- if and (not $constraints) (ne .role "storage") $cluster.zones }}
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
- metadata:
    name: data
    {{- with .root.Values.persistence.annotations }}
    annotations:
      {{- toYaml . | nindent 6 }}
    {{- end }}
  spec:
    accessModes: [ReadWriteOnce]
    {{- with .class | default .root.Values.persistence.storageClass }}
    storageClassName: {{ quote . }}
    {{- end }}
    resources:
      requests:
        storage: {{ .size }}
{{- end }}
