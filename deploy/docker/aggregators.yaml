# Adds an aggregator tier of one pair, g and h, to the cluster of cluster.yaml:
#   docker compose -f deploy/docker/cluster.yaml -f deploy/docker/aggregators.yaml up --build
#
# Create a namespace that gets every series at a resolution of 10 seconds, and see which aggregator computes its windows.
# A second namespace needs a local client, so curl runs in the network of a node:
#   docker run --rm --network "container:$(docker compose -f deploy/docker/cluster.yaml ps -q a)" curlimages/curl \
#        http://localhost:7201/api/v1/services/m3db/namespace -d '{"name":"10s","options":{
#        "retentionOptions":{"retentionPeriodDuration":"48h","blockSizeDuration":"2h","bufferPastDuration":"10m","bufferFutureDuration":"2m"},
#        "aggregationOptions":{"aggregations":[{"aggregated":true,"attributes":{"resolutionDuration":"10s","downsampleOptions":{"all":true}}}]}}}'
#   docker compose -f deploy/docker/cluster.yaml exec a /m3ring cluster status
#
# M3's /health and /status are on port 6001 for g, and on 6011 for h.
x-aggregator: &aggregator
  image: m3ring
  build: ../..
  restart: unless-stopped
  depends_on: [etcd]
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true, seccomp=./seccomp.json]
  ulimits:
    nofile: 1048576
    memlock: -1
  stop_grace_period: 60s
  command: [-f, /etc/m3dbnode/m3dbnode.yml, --role, aggregator, --aggregator.listen, "0.0.0.0:6001"]

services:
  g:
    <<: *aggregator
    environment: {ID: g}
    ports: ["127.0.0.1:6001:6001"]
    volumes: ["g_data:/var/lib/m3db", "./cluster-node.yml:/etc/m3dbnode/m3dbnode.yml:ro",
      "./cluster-web.yml:/etc/m3dbnode/web.yml:ro", "certificate:/etc/cluster:ro"]
  h:
    <<: *aggregator
    environment: {ID: h}
    ports: ["127.0.0.1:6011:6001"]
    volumes: ["h_data:/var/lib/m3db", "./cluster-node.yml:/etc/m3dbnode/m3dbnode.yml:ro",
      "./cluster-web.yml:/etc/m3dbnode/web.yml:ro", "certificate:/etc/cluster:ro"]

  # Creates the tier unless it exists, and exits. It fails, and is restarted, until all nodes are up.
  create-tier:
    <<: *aggregator
    restart: on-failure
    depends_on: [create, g, h]
    healthcheck: {disable: true}
    environment: {M3RING_URL: "http://a:7201"}
    command: [placement, init, "g=g:9000", "h=h:9000", --service, m3aggregator, --switch-after, 10s]

  prometheus:
    volumes: ["./aggregators-targets.yml:/etc/prometheus/aggregators-targets.yml:ro"]

volumes:
  g_data:
  h_data:
