{{- /* The pod of a member of etcd. It takes {root}. */ -}}
{{- define "m3ring.etcdPod" -}}
{{ include "m3ring.etcdPodText" .root | include "m3ring.withRevision" }}
{{- end }}

{{- define "m3ring.etcdPodText" -}}
{{- $members := include "m3ring.etcdMembers" . | fromJson }}
{{- $etcd := .Values.etcd }}
{{- $values := pick .Values "nodeSelector" "tolerations" "priorityClassName" "podLabels" "dnsConfig" "dnsPolicy" }}
{{- range $key, $value := $etcd }}{{ $_ := set $values $key $value }}{{ end }}
{{- $role := dict "root" . "role" "etcd" "values" $values }}
{{- $name := include "m3ring.roleName" $role }}
{{- $host := printf "$(POD_NAME).%s.%s.svc" $name .Release.Namespace }}
{{- $peers := list }}
{{- range $member, $address := $members }}{{ $peers = append $peers (printf "%s=http://%s:2380" $member $address) }}{{ end }}
metadata:
  # Without the chart's version, so that an upgrade of the nodes does not restart etcd.
  labels:
    {{- omit (include "m3ring.podLabels" $role | fromYaml) "app.kubernetes.io/version" "helm.sh/chart" | toYaml | nindent 4 }}
  {{- with $etcd.podAnnotations }}
  annotations:
    {{- include "m3ring.strings" . | nindent 4 }}
  {{- end }}
spec:
  automountServiceAccountToken: false
  # etcd reads every variable that begins with ETCD_, as those of a service named etcd would.
  enableServiceLinks: false
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- set (include "m3ring.podSecurityContext" .Values | fromYaml) "seccompProfile" (dict "type" "RuntimeDefault") | toYaml | nindent 4 }}
  containers:
    - name: etcd
      image: {{ include "m3ring.imageOf" $etcd.image }}
      imagePullPolicy: {{ $etcd.image.pullPolicy }}
      command: [etcd]
      args:
        - --name=$(POD_NAME)
        - --data-dir=/var/lib/etcd/data
        - --listen-client-urls=http://0.0.0.0:2379
        - --listen-peer-urls=http://0.0.0.0:2380
        - --listen-metrics-urls=http://0.0.0.0:2381
        - --advertise-client-urls=http://{{ $host }}:2379
        - --initial-advertise-peer-urls=http://{{ $host }}:2380
        - --initial-cluster={{ join "," $peers }}
        - --initial-cluster-token={{ .Release.Namespace }}.{{ $name }}
        - --auto-compaction-retention=1h
      env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
      envFrom:
        - configMapRef: {name: {{ $name }}}
      ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
      securityContext:
        {{- include "m3ring.securityContext" dict | nindent 8 }}
      # It fails without a quorum, which a restart would not bring back. So there is no liveness probe.
      readinessProbe:
        httpGet: {path: /health, port: metrics}
        periodSeconds: 10
        timeoutSeconds: 5
      resources:
        {{- toYaml $etcd.resources | nindent 8 }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/etcd}
  {{- include "m3ring.scheduling" $role | trim | nindent 2 }}
{{- end }}
