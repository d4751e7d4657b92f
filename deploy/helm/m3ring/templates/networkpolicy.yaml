{{- $enabled := (.Values.networkPolicy).enabled }}
{{- if ternary (.Values.cluster).enabled $enabled (eq (toString $enabled) "auto") }}
{{- $policy := .Values.networkPolicy }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "m3ring.name" . }}
  labels:
    {{- include "m3ring.labels" . | nindent 4 }}
spec:
  podSelector:
    {{- include "m3ring.nodes" . | nindent 4 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: {{ .Values.containerPorts.api }}}]
      {{- with $policy.apiFrom }}
      from:
        {{- toYaml . | nindent 8 }}
        - podSelector:
            matchLabels:
              {{- include "m3ring.roleSelector" (dict "root" $ "role" "init") | nindent 14 }}
      {{- end }}
    - ports: [{port: {{ .Values.containerPorts.metrics }}}]
      {{- with $policy.metricsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if (.Values.cluster).enabled }}
    - ports: [{port: 9000}]
      from:
        - podSelector:
            {{- include "m3ring.nodes" . | nindent 12 }}
    {{- end }}
    {{- range .Values.service.extraPorts }}
    - ports: [{port: {{ .targetPort | default .port }}, protocol: {{ .protocol | default "TCP" }}}]
      {{- with $policy.apiFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- with $policy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
