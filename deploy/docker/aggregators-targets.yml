# The nodes of aggregators.yaml, for Prometheus to scrape.
- targets: ["g:7203", "h:7203"]
