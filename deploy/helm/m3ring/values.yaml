# The values of the chart: one node with a disk of its own, or with `cluster` several.
#   helm install m3ring deploy/helm/m3ring --set image.repository=REGISTRY/m3ring

image:
  repository: m3ring
  # The chart's appVersion, if it is empty.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Several nodes that replicate each other. docs/install.md says how to add, remove and restart them.
cluster:
  # This cannot be changed by an upgrade.
  enabled: false
  # The number of pods. A new pod stores nothing before `m3ring placement add`. Run `m3ring placement remove` before you lower it.
  replicas: 3
  # Instead of `replicas`: the number of pods by zone, as in {eu-1a: 1, eu-1b: 1, eu-1c: 1}. A shard's replicas are then in
  # different zones. Each zone is a StatefulSet, and an upgrade leaves it to you to restart one zone after the other.
  zones: {}
  zoneLabel: topology.kubernetes.io/zone
  # Whether each pod must have a machine to itself (required), or shares one if it has to (preferred).
  antiAffinity: required
  # The chart does not run etcd.
  etcd:
    # Hosts and ports, as in [etcd-0.etcd:2379, etcd-1.etcd:2379, etcd-2.etcd:2379].
    endpoints: []
    # Clusters with different environments can share an etcd. Empty is NAMESPACE.NAME of the release.
    env: ""
    # For TLS, a secret with the key ca.crt. For a client certificate, also one with tls.crt and tls.key; it may be the same.
    caSecret: ""
    clientSecret: ""
    # For authentication, a user and the secret with its password.
    username: ""
    passwordSecret: ""
    passwordKey: password
  # The job that creates the placement and the namespace `default`. It changes neither once they exist.
  init:
    enabled: true
    replicationFactor: 3
    # 0 is the default of `m3ring placement init`. The number cannot be changed later.
    shards: 0
    retention: 30d
    # If the API has TLS or users: https, and variables such as M3RING_CA_FILE and M3RING_TOKEN, with the files that they name.
    # The job connects to the headless service, so the API's certificate must name NAME-peers.NAMESPACE.svc.
    scheme: http
    env: []
    volumes: []
    volumeMounts: []

# The node's configuration, as `m3ring config` prints it with every key. A change restarts the node.
config:
  dataDir: /var/lib/m3db
# Flags that override it, such as --retention=30d. The probes get them too. In a probe Kubernetes expands $(NAME) only for a
# variable with a literal value, so refer to the others as ${NAME} in `config`.
args: []
# Variables of the container, as in a pod's spec: for ${NAME} in `config`, and for the credentials of backups.
env: []
envFrom: []
# Where the service sends requests. Change these if `config` or `args` change the node's ports.
containerPorts: {api: 7201, metrics: 7203}
# Secrets and other files that the configuration names.
extraVolumes: []
extraVolumeMounts: []

persistence:
  # 100,000 series at 15 seconds take some 10 GB in 30 days.
  size: 50Gi
  # Empty is the cluster's default. It should be a local or a block disk, not a network file system.
  storageClass: ""

# The node limits itself to 90% of the memory limit, and starts one worker thread per whole CPU of the CPU limit.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 4Gi}

# RuntimeDefault blocks io_uring with containerd 2 and Docker from 25 on; the node then runs on epoll, which is slower. To allow
# it, copy deploy/docker/seccomp.json to /var/lib/kubelet/seccomp/m3ring.json on each machine, and set:
#   seccompProfile: {type: Localhost, localhostProfile: m3ring.json}
seccompProfile: {type: RuntimeDefault}

service:
  type: ClusterIP
  annotations: {}

# These need the resource types of the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 15s
  # Extra fields of the endpoint, such as scheme, tlsConfig and basicAuth.
  endpoint: {}
alerts:
  enabled: false
  labels: {}
# For Grafana's sidecar, which looks for the label.
dashboards:
  enabled: false
  labels: {grafana_dashboard: "1"}

# The time that a start may take to replay the commit log before Kubernetes restarts the node.
startSeconds: 1800
# A stop drains the connections and closes the commit log.
stopSeconds: 60

podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
