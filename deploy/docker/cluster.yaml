# Three nodes with three replicas and an etcd; a Prometheus that writes to two of them, and a Grafana that queries the third:
#   docker compose -f deploy/docker/cluster.yaml up --build
# The nodes' APIs are on ports 7201, 7301 and 7401, Grafana is on 3000 (admin, admin), Prometheus on 9090.
#
# A fourth node, d, is on port 7501. It stores nothing and is not ready, which also raises an alert, until you add it:
#   docker compose -f deploy/docker/cluster.yaml exec a /m3ring placement add d=d:9000 --dry-run
#   docker compose -f deploy/docker/cluster.yaml exec a /m3ring placement add d=d:9000
#   docker compose -f deploy/docker/cluster.yaml exec a /m3ring placement show
#   docker compose -f deploy/docker/cluster.yaml exec a /m3ring placement remove d
x-node: &node
  image: m3ring
  build: ../..
  restart: unless-stopped
  depends_on: [etcd]
  read_only: true
  cap_drop: [ALL]
  security_opt:
    - no-new-privileges:true
    # Docker's default profile blocks io_uring; this one allows it and little else.
    - seccomp=./seccomp.json
  ulimits:
    nofile: 1048576
    memlock: -1
  stop_grace_period: 60s

services:
  # Creates the certificate by which the nodes and etcd know each other, unless it exists, and exits.
  certificate:
    <<: *node
    restart: "no"
    depends_on: []
    healthcheck: {disable: true}
    # A new volume gets the owner of this directory of the image.
    volumes: ["certificate:/var/lib/m3db"]
    command: [cluster, certificate, /var/lib/m3db, etcd]

  etcd:
    image: quay.io/coreos/etcd:v3.5.21
    restart: unless-stopped
    depends_on: {certificate: {condition: service_completed_successfully}}
    command: [etcd, --data-dir, /etcd, --listen-client-urls, "https://0.0.0.0:2379", --advertise-client-urls, "https://etcd:2379",
      --cert-file, /etc/cluster/cluster.pem, --key-file, /etc/cluster/cluster.key, --trusted-ca-file, /etc/cluster/cluster.pem,
      --client-cert-auth, --auto-compaction-retention, 1h]
    volumes: ["etcd_data:/etcd", "certificate:/etc/cluster:ro"]

  a:
    <<: *node
    environment: {ID: a}
    ports: ["127.0.0.1:7201:7201", "127.0.0.1:7203:7203"]
    volumes: ["a_data:/var/lib/m3db", "./cluster-node.yml:/etc/m3dbnode/m3dbnode.yml:ro",
      "./cluster-web.yml:/etc/m3dbnode/web.yml:ro", "certificate:/etc/cluster:ro"]
  b:
    <<: *node
    environment: {ID: b}
    ports: ["127.0.0.1:7301:7201", "127.0.0.1:7303:7203"]
    volumes: ["b_data:/var/lib/m3db", "./cluster-node.yml:/etc/m3dbnode/m3dbnode.yml:ro",
      "./cluster-web.yml:/etc/m3dbnode/web.yml:ro", "certificate:/etc/cluster:ro"]
  c:
    <<: *node
    environment: {ID: c}
    # The host name in Grafana's data source.
    networks: {default: {aliases: [m3ring]}}
    ports: ["127.0.0.1:7401:7201", "127.0.0.1:7403:7203"]
    volumes: ["c_data:/var/lib/m3db", "./cluster-node.yml:/etc/m3dbnode/m3dbnode.yml:ro",
      "./cluster-web.yml:/etc/m3dbnode/web.yml:ro", "certificate:/etc/cluster:ro"]
  d:
    <<: *node
    environment: {ID: d}
    ports: ["127.0.0.1:7501:7201", "127.0.0.1:7503:7203"]
    volumes: ["d_data:/var/lib/m3db", "./cluster-node.yml:/etc/m3dbnode/m3dbnode.yml:ro",
      "./cluster-web.yml:/etc/m3dbnode/web.yml:ro", "certificate:/etc/cluster:ro"]

  # Creates the placement and the namespace unless they exist, and exits.
  create:
    <<: *node
    restart: on-failure
    depends_on: [a, b, c]
    healthcheck: {disable: true}
    environment: {M3RING_URL: "http://a:7201"}
    command: [placement, init, "a=a:9000", "b=b:9000", "c=c:9000", --replicas, "3", --retention, 30d]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    depends_on: [a, b]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./cluster-prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../alerts/m3ring.yml:/etc/prometheus/m3ring.yml:ro
      - prometheus_data:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    depends_on: [c]
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana:/var/lib/grafana/dashboards:ro
      - grafana_data:/var/lib/grafana

volumes:
  certificate:
  etcd_data:
  a_data:
  b_data:
  c_data:
  d_data:
  prometheus_data:
  grafana_data:
