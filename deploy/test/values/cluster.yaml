# A cluster with every role and feature. pods.sh runs it, and creates the secrets. The tokens are "sesame" and "writer".
cluster: {enabled: true, init: {shards: 63}}
coordinator: {replicas: 1, resources: {limits: {memory: 1Gi}}}
aggregator: {replicas: 2, nodeSelector: {disk: small}}
retention: 90d
auth:
  users:
    admin: {rights: [read, admin], tokens: ["sha256:d0c04f4b1951e4aeaaec8223ed2039e542f3aae805a6fa7f6d794e5afff5d272"]}
    prometheus: {rights: [write], tokens: ["sha256:b93006774cbdd4b299389a03ac3d88c3a76b460d538795bc12718011a909fba5"]}
  adminTokenSecret: admin
tls: {secretName: api-tls, clusterSecretName: node-tls}
backup: {to: /var/backups/m3ring}
extraVolumes: [{name: backups, emptyDir: {}}]
extraVolumeMounts: [{name: backups, mountPath: /var/backups}]
ha: {enabled: true}
relabeling:
  - {source_labels: ["n"], regex: "(.+)", target_label: copy, replacement: "${1}x"}
ruler:
  files:
    rules.yml:
      groups:
        - name: inline
          interval: 2s
          query_offset: 0s
          rules: [{alert: Inline, expr: "count(last_over_time(moved[1h]))", annotations: {summary: "{{ $value }} at {{ $externalURL }}"}}]
  existingConfigMaps: [team-rules]
  alertmanagers: ["http://localhost:9093"]
  externalUrl: https://m3ring.example.com
serviceAccount: {create: true, annotations: {role: backups}}
ingress: {enabled: true, hosts: [{host: m3ring.example.com}]}
networkPolicy: {enabled: true, apiFrom: [{podSelector: {matchLabels: {app: prometheus}}}]}
serviceMonitor: {enabled: true, endpoint: {authorization: {credentials: {name: admin, key: token}}}}
nodeSelector: {disk: ssd}
podLabels: {team: a}
topologySpreadConstraints: [{maxSkew: 1, topologyKey: rack, whenUnsatisfiable: ScheduleAnyway}]
tenants:
  label: team
  header: true
  defaults: {max_global_series_per_user: 20000000}
  overrides:
    "007": {max_query_memory_bytes: 68719476737, query_weight: 0.5, max_total_query_length: 30d, enforce: false}
retentionRules:
  - {selector: '{env=~"dev\\.[0-9]+$"}', keep: 7d}
