{{- if and (.Values.cluster).enabled (.Values.aggregator).replicas }}
{{- $role := dict "root" . "role" "aggregator" }}
{{- $name := include "m3ring.roleName" $role }}
{{ include "m3ring.configMap" $role }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  # The ServiceMonitor selects these, and takes the job's name from them.
  labels:
    {{- include "m3ring.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "m3ring.roleSelector" $role | nindent 4 }}
  ports:
    - {name: peer, port: 9000, targetPort: peer}
    - {name: metrics, port: {{ .Values.containerPorts.metrics }}, targetPort: metrics}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
spec:
  replicas: {{ .Values.aggregator.replicas }}
  serviceName: {{ $name }}
  # As for the storage nodes.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  updateStrategy: {{ include "m3ring.updateStrategy" $role }}
  selector:
    matchLabels:
      {{- include "m3ring.roleSelector" $role | nindent 6 }}
  template:
    {{- include "m3ring.pod" $role | nindent 4 }}
  volumeClaimTemplates:
    {{- $disk := .Values.aggregator.persistence | default dict }}
    {{- $size := required "aggregator.persistence.size is empty" $disk.size }}
    {{- include "m3ring.claim" (dict "root" . "size" $size "class" $disk.storageClass) | nindent 4 }}
---
{{ include "m3ring.disruptionBudget" $role }}
{{- if .Values.cluster.init.enabled }}
{{- $flags := list "--service" "m3aggregator" "--replicas" (int .Values.aggregator.replicationFactor) }}
---
{{ include "m3ring.job" (dict "root" . "name" "tier" "args" (concat (include "m3ring.aggregators" . | fromJsonArray) $flags)) }}
{{- end }}
{{- end }}
