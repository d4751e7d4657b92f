{{- if (.Values.cluster).enabled }}
{{- include "m3ring.checkCluster" . }}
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
  # No port is called metrics, or the ServiceMonitor would scrape each pod twice.
  ports:
    - {name: peer, port: 9000, targetPort: peer}
    - {name: api, port: {{ .Values.containerPorts.api }}, targetPort: api}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "m3ring.name" . }}
  labels:
    {{- include "m3ring.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "m3ring.selector" . | nindent 6 }}
{{- if .Values.cluster.init.enabled }}
{{- $pod := include "m3ring.initPod" . }}
---
# Not a hook: with --wait, Helm runs those after the pods are ready, and the pods need this job to become ready.
apiVersion: batch/v1
kind: Job
metadata:
  # A job cannot be changed, so a changed one gets a new name.
  name: {{ include "m3ring.name" . }}-init-{{ sha256sum $pod | trunc 8 }}
  labels:
    {{- include "m3ring.labels" . | nindent 4 }}
spec:
  # With Kubernetes' backoff this gives etcd and the pods over an hour to start.
  backoffLimit: 20
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
