# Two sites, eu and us, that query each other and forward their samples to each other:
#   docker compose -f deploy/docker/sites.yaml up --build
# Their APIs are on ports 7201 and 7301. Grafana is on 3000 (admin, admin) and queries eu. Prometheus is on 9090.
#
# Stop one site. The other then returns its own copy of that site's series, with a warning, and catches it up later:
#   docker compose -f deploy/docker/sites.yaml stop us
#   curl http://localhost:7201/api/v1/query -d 'query=count by (dc) (m3ring_cores)'
#   docker compose -f deploy/docker/sites.yaml exec eu /m3ring sites
#   docker compose -f deploy/docker/sites.yaml start us
x-node: &node
  image: m3ring
  build: ../..
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true, seccomp=./seccomp.json]
  ulimits:
    nofile: 1048576
    memlock: -1
  stop_grace_period: 60s

services:
  eu:
    <<: *node
    environment: {OTHER: us}
    ports: ["127.0.0.1:7201:7201"]
    volumes: ["eu_data:/var/lib/m3db", "./sites-node.yml:/etc/m3dbnode/m3dbnode.yml:ro"]
    # The name in Grafana's data source.
    networks: {default: {aliases: [m3ring]}}
  us:
    <<: *node
    environment: {OTHER: eu}
    ports: ["127.0.0.1:7301:7201"]
    volumes: ["us_data:/var/lib/m3db", "./sites-node.yml:/etc/m3dbnode/m3dbnode.yml:ro"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    depends_on: [eu, us]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./sites-prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../alerts/m3ring.yml:/etc/prometheus/m3ring.yml:ro
      - prometheus_data:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    depends_on: [eu]
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana:/var/lib/grafana/dashboards:ro
      - grafana_data:/var/lib/grafana

volumes:
  eu_data:
  us_data:
  prometheus_data:
  grafana_data:
