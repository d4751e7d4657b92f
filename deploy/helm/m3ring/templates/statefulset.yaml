{{- include "m3ring.check" . }}
{{- $cluster := (.Values.cluster).enabled }}
{{- range $set := include "m3ring.sets" . | fromJsonArray }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set.name }}
  labels:
    {{- include "m3ring.labels" . | nindent 4 }}
spec:
  {{- if $cluster }}
  replicas: {{ $set.replicas }}
  serviceName: {{ include "m3ring.name" . }}-peers
  # No pod is ready before a majority runs, so none may wait for another.
  podManagementPolicy: Parallel
  {{- if not $set.zone }}
  # A pod that fails soon after it is ready stops the update, too.
  minReadySeconds: 10
  {{- end }}
  {{- else }}
  # The node is standalone: a second replica would be a separate database.
  replicas: 1
  serviceName: {{ include "m3ring.name" . }}
  {{- end }}
  updateStrategy: {{ include "m3ring.updateStrategy" (dict "root" . "role" "storage") }}
  selector:
    matchLabels:
      {{- include "m3ring.selector" . | nindent 6 }}
      {{- with $set.zone }}
      m3ring/zone: {{ quote . }}
      {{- end }}
  template:
    {{- include "m3ring.pod" (dict "root" . "role" "storage" "zone" $set.zone) | nindent 4 }}
  {{- if and (dig "enabled" true .Values.persistence) (not .Values.persistence.existingClaim) }}
  {{- $class := get (.Values.persistence.zoneStorageClasses | default dict) ($set.zone | default "") }}
  volumeClaimTemplates:
    {{- include "m3ring.claim" (dict "root" . "size" .Values.persistence.size "class" $class) | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
---
{{ include "m3ring.disruptionBudget" (dict "root" . "role" "storage") }}
