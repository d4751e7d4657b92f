# Stands for the Prometheus of both sites: it scrapes both nodes, and writes each series to the site in its label dc.
global:
  scrape_interval: 15s
rule_files: [m3ring.yml]
scrape_configs:
  - job_name: m3ring
    static_configs:
      - {targets: ["eu:7203"], labels: {dc: eu}}
      - {targets: ["us:7203"], labels: {dc: us}}
remote_write:
  - url: http://eu:7201/api/v1/prom/remote/write
    write_relabel_configs: [{source_labels: [dc], regex: eu, action: keep}]
  - url: http://us:7201/api/v1/prom/remote/write
    write_relabel_configs: [{source_labels: [dc], regex: us, action: keep}]
