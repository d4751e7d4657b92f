apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "m3ring.name" . }}
  labels:
    {{- include "m3ring.labels" . | nindent 4 }}
data:
  m3dbnode.yml: |
    {{- include "m3ring.config" . | nindent 4 }}
