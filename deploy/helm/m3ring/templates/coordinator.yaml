{{- if and (.Values.cluster).enabled (.Values.coordinator).replicas }}
{{- $role := dict "root" . "role" "coordinator" }}
{{ include "m3ring.configMap" $role }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "m3ring.roleName" $role }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
spec:
  replicas: {{ .Values.coordinator.replicas }}
  {{- with .Values.coordinator.updateStrategy }}
  strategy: {{ toJson . }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "m3ring.roleSelector" $role | nindent 6 }}
  template:
    {{- include "m3ring.pod" $role | nindent 4 }}
---
{{ include "m3ring.disruptionBudget" $role }}
{{- end }}
