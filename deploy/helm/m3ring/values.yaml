# The values of the chart: one node with a disk of its own, or with `cluster.enabled` several. README.md has examples.
# An unknown value is an error, except under `global`, which the chart does not read.
#   helm install m3ring deploy/helm/m3ring --set image.repository=REGISTRY/m3ring

image:
  repository: m3ring
  # The chart's appVersion, if it is empty. Quote a number: YAML reads 1.10 as 1.1.
  tag: ""
  # As in sha256:..., to pin the image whatever its tag is.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Objects are named RELEASE-m3ring. These replace "m3ring", or the whole name. With another name, pods get new, empty volumes.
nameOverride: ""
fullnameOverride: ""
# Labels of all objects and pods. A change restarts the pods.
commonLabels: {}

# How long samples are kept, as in 90d or 1y. If it is empty, one node keeps them forever, and a cluster for
# `cluster.init.retention`. A cluster takes it only at installation: docs/retention.md says how to change it later.
retention: ""
# The disk space at which one node deletes its oldest samples, as in 80% or 500GiB. Not for a cluster.
retentionSize: ""
# Other retentions for some series. The first match wins, and a change restarts the pods.
#   - {selector: '{env="dev"}', keep: 7d}
retentionRules: []

# Limits and usage by tenant. Editing `defaults` or `overrides` restarts no pod. Limits that m3ring lacks are rejected: to use a file
# from Mimir unchanged, leave these empty, mount the file with `extraVolumes`, and set `config.tenants`.
tenants:
  # The label whose values are the tenants. Empty is no tenants.
  label: ""
  # Whether the header X-Scope-OrgID names the tenant of a request.
  header: true
  # The most tenants with active series.
  max: 10000
  # With false, the limits only count what they would reject.
  enforce: true
  # The limits of every tenant, as in {max_global_series_per_user: 1000000}.
  defaults: {}
  # Other limits by tenant, as in {shop: {ingestion_rate: 200000}}.
  overrides: {}

auth:
  # Without users, whoever reaches the API can read and write. `m3ring token` and `m3ring password` print the hashes.
  #   prometheus: {rights: [write], tokens: ["sha256:..."]}
  #   alice: {rights: [read], passwordHash: "$2y$...", labels: {team: a}}
  users: {}
  # A secret whose key `token` is the token of a user with the rights read and admin. A cluster with users needs it, for its
  # jobs and for the commands that you run in its pods.
  adminTokenSecret: ""

# Secrets with the keys tls.crt, tls.key and ca.crt. README.md lists the names that the certificates need.
tls:
  # HTTPS for the API and the metrics.
  secretName: ""
  # Mutual TLS between the nodes of a cluster. If this is empty, the chart creates a certificate.
  clusterSecretName: ""
  # Lets nodes connect without TLS too, for the one upgrade in which a running cluster gets TLS.
  allowPlaintext: false

backup:
  # s3://BUCKET/PREFIX, or a directory in one of `extraVolumeMounts`. In a cluster, each pod appends /POD. Empty is no backups.
  to: ""
  every: 24h
  # The newest `keep` backups stay, and all that are younger than `keepFor`.
  keep: 7
  keepFor: 0s
  # A secret with variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For an IAM role, see `serviceAccount`.
  credentialsSecret: ""

# Old blocks in object storage, which then has their only copy. All storage nodes get these settings.
bucket:
  # s3://BUCKET/PREFIX. Empty keeps all blocks on the volume. README.md says what to do before you empty it again.
  url: ""
  # How long after its end a period leaves the volume.
  after: 7d
  # The cache of each pod. It is on the data volume, so count it in `persistence.size`.
  cacheBytes: 10GiB
  # For each pod: the reads in flight, and the rate of uploads.
  concurrency: 128
  bytesPerSecond: 64MiB
  # How long an object that no node or backup needs is kept.
  deleteAfter: 48h
  # These three apply to backups to S3, too. The endpoint is for storage other than AWS, as in http://minio.minio.svc:9000.
  endpoint: ""
  region: ""
  # A secret with variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For an IAM role, see `serviceAccount`.
  credentialsSecret: ""

# Stores one replica of each pair of Prometheus servers. The labels are those of the Prometheus operator, too.
ha:
  enabled: false
  clusterLabels: [cluster, prometheus]
  replicaLabels: [__replica__, prometheus_replica]
  failoverTimeout: 30s

# Rules for all writes, as in Prometheus' metric_relabel_configs. Only adding the first or removing the last restarts the pods.
relabeling: []

# Prometheus' scrape_configs, with static, DNS, HTTP or Kubernetes discovery; `config.global` has their defaults. A cluster
# divides the targets. Editing them restarts no pod; adding the first or removing the last does.
# They are in a ConfigMap, so mount secrets as files, with `extraVolumes`.
#   - {job_name: node, dns_sd_configs: [{names: [_metrics._tcp.node-exporter.monitoring.svc]}]}
scrapeConfigs: []

kubernetes:
  discovery:
    # Gives the storage nodes a token, the permission to list and watch, and the default jobs.
    enabled: false
    # With names, the permissions and the default jobs are only for these namespaces. With `operator`, the permissions are for
    # the release's too; its monitors of the control plane then need kube-system and default here, and `extraRules`.
    namespaces: []
    # The default jobs. The first three get the token, and are off with `namespaces`. The others scrape the pods, and the
    # endpoints of the services, that have the annotation prometheus.io/scrape: "true". A job in `scrapeConfigs` replaces
    # the default job with its name.
    jobs: {apiServer: true, kubelet: true, cadvisor: true, pods: true, services: true}
    # Kubelets usually sign their own certificates. With true, those must be signed by the cluster.
    verifyKubelets: false
    # With false, the chart grants no permissions, and you bind roles of your own to the service account.
    createRoles: true
    # More rules for the whole cluster, as for attach_metadata's deployment:
    #   - {apiGroups: [apps], resources: [replicasets], verbs: [list, watch]}
    extraRules: []

# Takes the place of a Prometheus of the Prometheus operator: see docs/kubernetes.md.
operator:
  # The name of a Prometheus object in the release's namespace. The nodes get its monitors, rules and Alertmanagers, and the
  # token and permissions of `kubernetes.discovery`, without the default jobs.
  prometheus: ""
  # Namespaces besides the release's whose monitors may name the node's files, such as its token.
  trustedNamespaces: []
  # The operator puts 512 KiB of rules into each ConfigMap. The nodes report a problem if it has more than these.
  ruleConfigMaps: 3

# Recording and alerting rules. Editing them restarts no pod; adding the first of `files` or removing the last does.
ruler:
  # Prometheus' rule files by name, each as YAML or as text: {jobs.yml: {groups: [...]}}.
  files: {}
  # Names of ConfigMaps in the release's namespace. Each of their keys is a rule file.
  existingConfigMaps: []
  # The URL of each Alertmanager. For DNS discovery, credentials or relabeling, use Prometheus' keys in `config.alerting`.
  # If Alertmanager has a network policy, it must admit the storage pods.
  alertmanagers: []
  # The URL at which people reach the web UI, for the links in alerts. If it is empty, they have the name of a pod.
  # The runbook links of `alerts` use it too, or else the first host of the ingress.
  externalUrl: ""

# Several nodes that replicate each other. README.md says how to add, remove and restart them.
cluster:
  # This cannot be changed by an upgrade.
  enabled: false
  # The number of pods. A new pod stores nothing before `m3ring placement add`. Run `m3ring placement remove` before you lower it.
  replicas: 3
  # Instead of `replicas`: the number of pods by zone, as in {eu-1a: 1, eu-1b: 1, eu-1c: 1}. A shard's replicas are then in
  # different zones. Each zone is a StatefulSet, and `rollout` restarts one after the other. Choose this at installation.
  zones: {}
  zoneLabel: topology.kubernetes.io/zone
  # Whether each pod must have a machine to itself (required), or shares one if it has to (preferred). This holds among the
  # storage nodes, among the aggregators and among the members of etcd.
  antiAffinity: required
  # Rejects an upgrade that would remove a pod of the placement, or restart one while another is down.
  upgradeChecks: true
  # A job that restarts the storage nodes after an upgrade: each zone or pod in turn, and only while all others are ready.
  rollout:
    # true, false or auto, which is true with `zones` unless you set `updateStrategy`. It needs a Role, which the chart creates.
    enabled: auto
    image:
      repository: registry.k8s.io/kubectl
      tag: v1.34.3
      pullPolicy: IfNotPresent
    podAnnotations: {}
  # An external etcd. Without endpoints the chart runs one: see `etcd`.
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
  # The jobs that create the placement, the namespace `default` and the aggregator tier. They change nothing that exists.
  init:
    enabled: true
    replicationFactor: 3
    # 0 is the default of `m3ring placement init`. The number cannot be changed later.
    shards: 0
    # Applies if `retention` is empty.
    retention: 30d
    # For a web configuration of your own, instead of `auth` and `tls`: https, and variables such as M3RING_CA_FILE and
    # M3RING_TOKEN, with the files that they name. The API's certificate must name NAME-peers.NAMESPACE.svc.
    scheme: http
    env: []
    volumes: []
    volumeMounts: []
    podAnnotations: {}

# The three members of etcd that a cluster gets if `cluster.etcd.endpoints` is empty. They have the nodes' nodeSelector,
# tolerations, priorityClassName, podLabels and DNS settings, unless you set those here. It also takes affinity,
# topologySpreadConstraints, podAnnotations, updateStrategy and podDisruptionBudget.
etcd:
  image:
    repository: quay.io/coreos/etcd
    tag: v3.5.21
    pullPolicy: IfNotPresent
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  persistence:
    size: 5Gi
    # Empty is `persistence.storageClass`.
    storageClass: ""
  # This etcd has neither TLS nor users, so a NetworkPolicy admits only the pods of the release.
  networkPolicy: true
  # `existing` lets a member with an empty volume join the others: see README.md.
  initialClusterState: new

# A cluster's coordinators and aggregators have the nodes' pod settings, except initContainers and extraContainers. A setting
# that you repeat here, such as nodeSelector, env or args, replaces the nodes'. Their `config` is merged over the nodes'.
coordinator:
  # With one or more, the service and the ingress send all writes and queries to these pods, which store no samples.
  replicas: 0
  config: {}
aggregator:
  # A multiple of `replicationFactor`. With 0, the storage nodes do the downsampling. Delete the tier before you return to 0.
  replicas: 0
  # The members of a shard set. It cannot be changed later.
  replicationFactor: 2
  config: {}
  persistence:
    size: 20Gi
    # Empty is `persistence.storageClass`.
    storageClass: ""

# The node's configuration, as `m3ring config` prints it with every key. A change restarts the node.
config:
  dataDir: /var/lib/m3db
# Flags that override it, such as --log.level=debug. The probes get them too. In a probe Kubernetes expands $(NAME) only for a
# variable with a literal value, so refer to the others as ${NAME} in `config`.
args: []
# Variables of the container, as in a pod's spec: for ${NAME} in `config`, and for the credentials of backups.
env: []
envFrom: []
# Nodes listen on IPv6 and IPv4. With false, only on IPv4.
ipv6: true
# Where the service sends requests. Change these if `config` or `args` change the node's ports.
containerPorts: {api: 7201, metrics: 7203}
# Secrets and other files that the configuration names.
extraVolumes: []
extraVolumeMounts: []

# Kubernetes rejects an upgrade that changes the claims of a StatefulSet. README.md says how to enlarge a volume.
persistence:
  # With false, the storage nodes have an emptyDir, and lose their samples with their pod. That is only for a trial.
  enabled: true
  # 100,000 series at 15 seconds take some 10 GB in 30 days.
  size: 50Gi
  # Empty is the cluster's default, and "-" is no class. It should be a local or a block disk, not a network file system.
  storageClass: ""
  # Other classes for some of `cluster.zones`, as in {eu-1a: ssd-1a}.
  zoneStorageClasses: {}
  annotations: {}
  # For one node: a PersistentVolumeClaim to use instead of a new one.
  existingClaim: ""

# The node limits itself to 90% of the memory limit. Unless you set the memory request, it equals the limit, or is 2Gi without one.
# There is one worker thread per requested CPU, rounded up. With a CPU limit, there is one per whole CPU of the limit instead.
resources:
  requests: {cpu: "1"}
  limits: {memory: 4Gi}

# Of the pod and of its container. Set a key to null to remove it.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
# Of the node's container; the others get RuntimeDefault.
# RuntimeDefault blocks io_uring with containerd 2 and Docker from 25 on; the node then runs on epoll, which takes a little more CPU.
# To allow it, copy deploy/docker/seccomp.json to /var/lib/kubelet/seccomp/m3ring.json on each machine, and set:
#   seccompProfile: {type: Localhost, localhostProfile: m3ring.json}
seccompProfile: {type: RuntimeDefault}

serviceAccount:
  create: false
  # If it is empty, the account that is created has the name of the other objects. Without either, pods run as `default`.
  name: ""
  # As in {eks.amazonaws.com/role-arn: ROLE}, for `bucket` and for backups to S3.
  annotations: {}
  # With `kubernetes.discovery` or `operator`, the storage nodes get an account and its token in any case.
  automountServiceAccountToken: false

service:
  # Set `auth.users` before you choose NodePort or LoadBalancer.
  type: ClusterIP
  # The port of the API, and for those two types its port on each machine; 0 lets Kubernetes choose that.
  port: 7201
  nodePort: 0
  # As in a Service.
  externalTrafficPolicy: ""
  loadBalancerSourceRanges: []
  loadBalancerIP: ""
  loadBalancerClass: ""
  # Another port for OTLP over gRPC, usually 4317; 0 for none. It leads to the whole API, like 7201.
  otlpPort: 0
  # For listeners that `config` opens, as in [{name: statsd, port: 8125, protocol: UDP}]. `networkPolicy.apiFrom` applies to them.
  extraPorts: []
  # PreferDualStack gives the service an address of each family.
  ipFamilyPolicy: ""
  annotations: {}
  labels: {}

# It serves the whole API, including deletions, so set `auth.users`.
ingress:
  enabled: false
  ingressClassName: ""
  annotations: {}
  # As in [{host: m3ring.example.com}], optionally with paths: [{path: /api/v1/write, pathType: Exact}].
  hosts: []
  # As in an Ingress: [{secretName: m3ring-ingress, hosts: [m3ring.example.com]}].
  tls: []

# Admits only the pods of the release to the port between nodes. It does not restrict egress.
networkPolicy:
  # With auto, a cluster has the policy, and one node has none.
  enabled: auto
  # Who may reach the API and the metrics, as in a rule's `from`. Empty is everyone.
  apiFrom: []
  metricsFrom: []
  # More rules, as for the ports of `extraContainers`.
  extraIngress: []

# These need the resource types of the Prometheus operator.
serviceMonitor:
  enabled: false
  labels: {}
  interval: 15s
  # Extra fields of the endpoint, such as authorization, basicAuth and relabelings.
  endpoint: {}
alerts:
  enabled: false
  labels: {}
# For Grafana's sidecar, which looks for the label.
dashboards:
  enabled: false
  labels: {grafana_dashboard: "1"}
  # As in {grafana_folder: m3ring}.
  annotations: {}

# The time that a start may take to replay the commit log before Kubernetes restarts the node.
startSeconds: 1800
# A stop drains the connections and closes the commit log.
stopSeconds: 60
# How long a pod goes on serving before that, while Kubernetes takes it out of the service. It needs Kubernetes 1.30.
stopDelaySeconds: 5
# The container's hooks. A preStop hook replaces the delay.
lifecycle: {}
# These two are for the storage nodes. `coordinator`, `aggregator` and `etcd` take their own.
# As in a StatefulSet: {type: OnDelete}, or {rollingUpdate: {partition: 2}}.
updateStrategy: {}
# It takes enabled, maxUnavailable or minAvailable, and unhealthyPodEvictionPolicy. The default is maxUnavailable: 1 in a cluster.
podDisruptionBudget: {}
# Fields that replace those of the chart's probes, such as timeoutSeconds or httpGet.
startupProbe: {}
livenessProbe: {}
readinessProbe: {}

podAnnotations: {}
podLabels: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
dnsPolicy: ""
dnsConfig: {}
# A constraint without a labelSelector applies to the pods of the same role. If it is empty, a cluster prefers different zones.
topologySpreadConstraints: []
# The volume `data` has the data directory, and `config` the configuration.
initContainers: []
extraContainers: []
# More objects for the release, each as YAML or as text. Helm expands the templates in them.
extraObjects: []

# In the charts of VictoriaMetrics or Mimir      Here
#   retentionPeriod                              retention, always with a unit
#   replicaCount, ingester.replicas              cluster.replicas
#   zoneAwareReplication                         cluster.zones
#   extraArgs, a map                             args, a list
#   extraEnvFrom                                 envFrom
#   persistentVolume, its storageClassName       persistence, its storageClass
#   containerSecurityContext                     securityContext; the pod's is podSecurityContext
#   probe.readiness                              readinessProbe
#   terminationGracePeriodSeconds                stopSeconds
#   vmbackupmanager                              backup
#   vmalert, or the pods of ruler                ruler, which adds no pods
