# The configuration of each node in cluster.yaml. ID comes from there.
coordinator: {}
db:
  filesystem:
    filePathPrefix: /var/lib/m3db
  hostID: {resolver: environment, envVarName: ID}
  listenAddress: 0.0.0.0:9000
  discovery:
    type: m3db_cluster
    m3dbCluster:
      env: default_env
      endpoints: ["etcd:2379"]
      tls:
        caCrtPath: /etc/cluster/cluster.pem
        crtPath: /etc/cluster/cluster.pem
        keyPath: /etc/cluster/cluster.key
web: {configFile: /etc/m3dbnode/web.yml}
