# One node with every value that a cluster does not cover.
fullnameOverride: metrics
retention: 90d
retentionSize: 80%
scrapeConfigs: [{job_name: own, static_configs: [{targets: ["localhost:7203"]}]}]
auth:
  users:
    alice: {rights: [read, rules], labels: {team: a}, passwordHash: "$2y$04$abcdefghijklmnopqrstuuinwY/tkBVrn3xrxQI/TgnMHhkvl85RW"}
backup: {to: "s3://backups/m3ring", keep: 3, credentialsSecret: s3}
persistence: {existingClaim: restored}
serviceAccount: {name: backups}
priorityClassName: system-cluster-critical
podSecurityContext: {runAsUser: null, fsGroup: 1000}
securityContext: {seccompProfile: {type: Localhost, localhostProfile: m3ring.json}}
livenessProbe: {timeoutSeconds: 9}
readinessProbe: {httpGet: {path: /ready, port: api}}
initContainers: [{name: first, image: first}]
extraContainers: [{name: beside, image: beside}]
ruler: {alertmanagers: ["http://a:9093", "https://b/prefix"]}
