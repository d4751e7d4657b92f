# The web configuration of each node in cluster.yaml. Its service `certificate` creates these files.
tls_cluster_config:
  cert_file: /etc/cluster/cluster.pem
  key_file: /etc/cluster/cluster.key
  client_ca_file: /etc/cluster/cluster.pem
