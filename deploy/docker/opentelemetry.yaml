# One node, and an OpenTelemetry Collector that writes to it by gRPC:
#   docker compose -f deploy/docker/opentelemetry.yaml up --build
# Applications send to the Collector on 4317 (gRPC) and 4318 (HTTP), or by either protocol straight to the node on 7201.
services:
  m3ring:
    image: m3ring
    build: ../..
    restart: unless-stopped
    ports: ["127.0.0.1:7201:7201", "127.0.0.1:7203:7203"]
    volumes:
      - m3db_data:/var/lib/m3db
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

  collector:
    image: otel/opentelemetry-collector:0.165.0
    restart: unless-stopped
    depends_on: [m3ring]
    ports: ["127.0.0.1:4317:4317", "127.0.0.1:4318:4318"]
    volumes:
      - ./collector.yml:/etc/otelcol/config.yaml:ro

volumes:
  m3db_data:
