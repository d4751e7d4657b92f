{{- if or (.Values.serviceAccount).create (and (include "m3ring.discovers" .) (not (.Values.serviceAccount).name)) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "m3ring.discoveryAccount" . }}
  labels:
    {{- include "m3ring.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
