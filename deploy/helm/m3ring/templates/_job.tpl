{{- /* A job that runs `m3ring placement init`. It takes {root, name, args}. */ -}}
{{- define "m3ring.job" -}}
{{- $pod := include "m3ring.initPod" . -}}
# Not a hook: with --wait, Helm runs those after the pods are ready, and the pods need this job to become ready.
apiVersion: batch/v1
kind: Job
metadata:
  # A job cannot be changed, so a changed one gets a new name.
  name: {{ include "m3ring.name" .root }}-{{ .name }}-{{ sha256sum $pod | trunc 8 }}
  labels:
    {{- include "m3ring.labels" .root | nindent 4 }}
spec:
  # With Kubernetes' backoff this gives etcd and the pods over an hour to start.
  backoffLimit: 20
  template:
    {{- $pod | nindent 4 }}
{{- end }}

{{- define "m3ring.initPod" -}}
{{- $args := .args }}
{{- with .root }}
{{- $init := .Values.cluster.init }}
{{- $certificate := (.Values.tls).secretName }}
{{- $volumes := $init.volumes }}
{{- $mounts := $init.volumeMounts }}
{{- if $certificate }}
  {{- $secret := dict "secretName" $certificate "items" (list (dict "key" "ca.crt" "path" "ca.crt")) }}
  {{- $volumes = append ($volumes | default list) (dict "name" "api-ca" "secret" $secret) }}
  {{- $mounts = append ($mounts | default list) (dict "name" "api-ca" "mountPath" "/etc/m3ring-web/api" "readOnly" true) }}
{{- end -}}
metadata:
  # Not the nodes' labels, which the services and the disruption budget select.
  labels:
    app.kubernetes.io/name: m3ring-init
    app.kubernetes.io/instance: {{ toYaml .Release.Name }}
    {{- with omit (include "m3ring.jobPodLabels" . | fromYaml) "app.kubernetes.io/name" "app.kubernetes.io/instance" }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with $init.podAnnotations }}
  annotations: {{ include "m3ring.strings" . | fromYaml | toJson }}
  {{- end }}
spec:
  restartPolicy: OnFailure
  automountServiceAccountToken: false
  imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
  securityContext:
    {{- $context := include "m3ring.podSecurityContext" .Values | fromYaml }}
    {{- range list "runAsNonRoot" "runAsUser" "runAsGroup" }}
    {{- if hasKey $context . }}
    {{ . }}: {{ get $context . | toJson }}
    {{- end }}
    {{- end }}
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: init
      image: {{ include "m3ring.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args:
        {{- concat (list "placement" "init") $args | toStrings | toYaml | nindent 8 }}
      env:
        # The other service has no endpoints before the placement exists.
        - {name: M3RING_URL, value: "{{ if $certificate }}https{{ else }}{{ $init.scheme }}{{ end }}://{{ include "m3ring.peers" . }}:{{ .Values.containerPorts.api }}"}
        {{- if $certificate }}
        - {name: M3RING_CA_FILE, value: /etc/m3ring-web/api/ca.crt}
        {{- end }}
        {{- with (.Values.auth).adminTokenSecret }}
        - {name: M3RING_TOKEN, valueFrom: {secretKeyRef: {name: {{ quote . }}, key: token}}}
        {{- end }}
        {{- with $init.env }}
        {{- include "m3ring.env" . | nindent 8 }}
        {{- end }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources:
        requests: {cpu: 10m, memory: 64Mi}
        limits: {memory: 256Mi}
      volumeMounts: {{ toJson $mounts }}
  volumes: {{ toJson $volumes }}
  nodeSelector: {{ include "m3ring.strings" .Values.nodeSelector | fromYaml | toJson }}
  tolerations: {{ toJson .Values.tolerations }}
  {{- range $key, $value := pick .Values "dnsPolicy" "dnsConfig" }}
  {{- with $value }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}
