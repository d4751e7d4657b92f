{{- if (.Values.cluster).enabled }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "m3ring.name" . }}-peers
  labels:
    {{- include "m3ring.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must reach each other to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "m3ring.selector" . | nindent 4 }}
  ports:
    - {name: peer, port: 9000, targetPort: peer}
    - {name: api, port: {{ .Values.containerPorts.api }}, targetPort: api}
    {{- if (.Values.coordinator).replicas }}
    # The ServiceMonitor finds the pods by this port. Without coordinators, the other service has it.
    - {name: metrics, port: {{ .Values.containerPorts.metrics }}, targetPort: metrics}
    {{- end }}
{{- if .Values.cluster.init.enabled }}
{{- $init := .Values.cluster.init }}
{{- $flags := list "--replicas" (int $init.replicationFactor) "--retention" (.Values.retention | default $init.retention) }}
{{- with $init.shards }}{{ $flags = concat $flags (list "--shards" (int .)) }}{{ end }}
---
{{ include "m3ring.job" (dict "root" . "name" "init" "args" (concat (include "m3ring.instances" . | fromJsonArray) $flags)) }}
{{- end }}
{{- end }}
