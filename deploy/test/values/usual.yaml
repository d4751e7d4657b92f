# A cluster with the values that most charts have.
cluster: {enabled: true}
coordinator: {replicas: 1, updateStrategy: {rollingUpdate: {maxSurge: 2}}, podDisruptionBudget: {enabled: false}}
aggregator: {replicas: 2, lifecycle: {preStop: {httpGet: {path: /health, port: api}}}}
etcd: {updateStrategy: {type: OnDelete}}
image: {tag: a, digest: "sha256:0000000000000000000000000000000000000000000000000000000000000001"}
updateStrategy: {rollingUpdate: {partition: 2}}
podDisruptionBudget: {minAvailable: 2}
dnsConfig: {options: [{name: ndots, value: "3"}]}
stopDelaySeconds: 9
seccompProfile: {type: Localhost, localhostProfile: m3ring.json}
service: {ipFamilyPolicy: PreferDualStack, extraPorts: [{name: statsd, port: 8125, protocol: UDP}]}
networkPolicy: {enabled: true, apiFrom: [{podSelector: {matchLabels: {app: sender}}}]}
serviceMonitor: {enabled: true, labels: {release: prometheus}}
alerts: {enabled: true}
dashboards: {enabled: true}
ruler: {externalUrl: "https://example.com/m3ring/"}
extraObjects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: "{{ .Release.Name }}-map"}}
  - |
    apiVersion: v1
    kind: ConfigMap
    metadata:
      name: {{ .Release.Name }}-text
