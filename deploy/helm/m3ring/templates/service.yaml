apiVersion: v1
kind: Service
metadata:
  name: {{ include "m3ring.name" . }}
  labels:
    {{- merge (include "m3ring.labels" . | fromYaml) (.Values.service.labels | default dict) | toYaml | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- include "m3ring.strings" . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- range $key, $value := pick .Values.service "externalTrafficPolicy" "loadBalancerSourceRanges" "loadBalancerIP" "loadBalancerClass" }}
  {{- with $value }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  selector:
    {{- $role := ternary "storage" "coordinator" (empty (.Values.coordinator).replicas) }}
    {{- include "m3ring.roleSelector" (dict "root" . "role" $role) | nindent 4 }}
  ports:
    - {name: api, port: {{ .Values.service.port | default 7201 }}, targetPort: api{{ with .Values.service.nodePort }}, nodePort: {{ . }}{{ end }}}
    - {name: metrics, port: 7203, targetPort: metrics}
    {{- with .Values.service.otlpPort }}
    - {name: grpc-otlp, port: {{ . }}, targetPort: api, appProtocol: grpc}
    {{- end }}
    {{- range .Values.service.extraPorts }}
    - {{ toJson . }}
    {{- end }}
