# The Collector of opentelemetry.yaml.
receivers:
  otlp:
    protocols:
      grpc: {endpoint: "0.0.0.0:4317"}
      http: {endpoint: "0.0.0.0:4318"}

exporters:
  otlp_grpc:
    endpoint: m3ring:7201
    tls: {insecure: true}

service:
  pipelines:
    metrics:
      receivers: [otlp]
      exporters: [otlp_grpc]
