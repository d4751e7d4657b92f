# One node, a Prometheus that writes to it, a Grafana that queries it and an Alertmanager for its alerts:
#   docker compose -f deploy/docker/compose.yaml up --build
# Grafana is on port 3000 (admin, admin), Prometheus on 9090, Alertmanager on 9093, the node on 7201 and 7203.
# The node evaluates the files in ./rules, and reloads them when you edit them.
services:
  m3ring:
    image: m3ring
    build: ../..
    restart: unless-stopped
    ports: ["127.0.0.1:7201:7201", "127.0.0.1:7203:7203"]
    volumes:
      - m3db_data:/var/lib/m3db
      - ./node.yml:/etc/m3dbnode/m3dbnode.yml:ro
      - ./rules:/etc/m3ring-rules:ro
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

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    depends_on: [m3ring]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../alerts/m3ring.yml:/etc/prometheus/m3ring.yml:ro
      - prometheus_data:/prometheus

  alertmanager:
    image: prom/alertmanager:v0.28.1
    restart: unless-stopped
    ports: ["127.0.0.1:9093:9093"]
    volumes:
      - ./alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro
      - alertmanager_data:/alertmanager

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    depends_on: [m3ring]
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana:/var/lib/grafana/dashboards:ro
      - grafana_data:/var/lib/grafana

volumes:
  m3db_data:
  prometheus_data:
  alertmanager_data:
  grafana_data:
