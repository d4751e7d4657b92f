apiVersion: v2
name: m3ring
description: A time series database for Prometheus, M3 in one process
type: application
# Both are the version of the program; deploy/check compares them with Cargo.toml.
version: 0.4.0
appVersion: 0.4.0
keywords: [prometheus, m3, metrics, tsdb]
