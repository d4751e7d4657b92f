# Alerts for nodes that Prometheus scrapes on port 7203 with the job name m3ring:
#   rule_files: [m3ring.yml]
# critical: writes fail or soon will, data is lost or at risk, or no alert is delivered. warning: investigate during working hours.
# info: no action is required. none: the heartbeat, which always fires and needs a route of its own.
# `runbook` is the section of the manual with details, and `runbook_url` opens it in the web UI of a node.
# m3ring.test.yml shows each alert firing and not firing.
groups:
  - name: m3ring-node
    rules:
      - alert: M3ringHeartbeat
        expr: vector(1)
        labels: {severity: none}
        annotations:
          summary: "Rules are evaluated, and alerts are delivered."
          description: "This alert always fires. Route it to a service on another machine that notifies you when it stops arriving."
          runbook: docs/monitoring.md#heartbeat
          runbook_url: http://localhost:7201/?view=docs&page=monitoring&section=heartbeat
      - alert: M3ringDown
        # Only the nodes of a cluster have m3ring_setting_digest, which names their cluster. Any one setting will do.
        expr: up{job="m3ring"} == 0 unless on (job, instance) (last_over_time(m3ring_setting_digest{setting="ha.enabled"}[1d]) and on (cluster_id) m3ring_setting_digest{setting="ha.enabled"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down."
          description: "The last lines of the server log have the reason (journalctl -u m3ring). Prometheus buffers samples for about two hours and sends them once the node is back."
          runbook: docs/troubleshooting.md#the-node-does-not-start
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=the-node-does-not-start
      - alert: M3ringDown
        # If the remaining nodes cannot take the writes, M3ringWritesFail is critical.
        expr: up{job="m3ring"} == 0 and on (job, instance) (last_over_time(m3ring_setting_digest{setting="ha.enabled"}[1d]) and on (cluster_id) m3ring_setting_digest{setting="ha.enabled"})
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down, and other nodes of its cluster are up."
          description: "The last lines of its server log have the reason. Check that senders can reach another node, and do not stop a second one. m3ring cluster status shows whether every shard still has a majority."
          runbook: docs/cluster.md#failure-recovery
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=failure-recovery
      - alert: M3ringRestarting
        expr: resets(m3ring_uptime_seconds[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes."
          description: "The server log of each run ends with the reason. If there is none, the kernel killed the process, usually for lack of memory: check dmesg."
          runbook: docs/troubleshooting.md#crashes
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=crashes
      - alert: M3ringRequestPanics
        expr: increase(m3ring_request_panics_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A request to {{ $labels.instance }} failed because of a bug in m3ring."
          description: "Other requests are not affected. Please report it with the panic from the server log."
          runbook: docs/troubleshooting.md#crashes
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=crashes
      - alert: M3ringClockWrong
        expr: abs(timestamp(m3ring_clock_seconds) - m3ring_clock_seconds) > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.instance }} and Prometheus differ by {{ $value | humanizeDuration }}."
          description: "Samples that appear to be from the future are rejected. Synchronize the clocks (timedatectl, chrony). A wrong clock by itself does not expire data."
          runbook: docs/ingest.md#out-of-order-samples-and-backfilling
          runbook_url: http://localhost:7201/?view=docs&page=ingest&section=out-of-order-samples-and-backfilling
      - alert: M3ringWebConfigBad
        expr: m3ring_web_config_is_good == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its web configuration file."
          description: "The previous users and certificates stay in effect, so a renewed certificate or a removed user is not applied. The server log names the invalid line."
          runbook: docs/security.md#web-configuration-file
          runbook_url: http://localhost:7201/?view=docs&page=security&section=web-configuration-file
      - alert: M3ringRelabelConfigBad
        expr: m3ring_relabel_config_is_good == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its relabeling rules."
          description: "The previous rules stay in effect, and the node would not start with this file. The server log names the invalid line."
          runbook: docs/relabeling.md#change-rules-without-a-restart
          runbook_url: http://localhost:7201/?view=docs&page=relabeling&section=change-rules-without-a-restart
      - alert: M3ringScrapeConfigBad
        expr: m3ring_scrape_config_is_good == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its scrape jobs."
          description: "The previous jobs stay in effect, and the node would not start with this file. The server log names the invalid line."
          runbook: docs/scraping.md#reload
          runbook_url: http://localhost:7201/?view=docs&page=scraping&section=reload
      - alert: M3ringScrapesNotStored
        expr: increase(m3ring_scrapes_dropped_total[10m]) + increase(m3ring_scrape_rejected_samples_total[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not store all samples of the job {{ $labels.scrape_job }}."
          description: "No sender retries a scrape, so they are lost. The Targets view has the reason."
          runbook: docs/scraping.md#failed-scrapes
          runbook_url: http://localhost:7201/?view=docs&page=scraping&section=failed-scrapes
      - alert: M3ringScrapesThroughPeers
        expr: increase(m3ring_scrapes_through_peers_total[10m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach targets of the job {{ $labels.scrape_job }} that its peers reach."
          description: "The peers send its requests, so no sample is missing yet. Check the node's routes, the targets' firewalls, and its credentials."
          runbook: docs/scraping.md#in-a-cluster
          runbook_url: http://localhost:7201/?view=docs&page=scraping&section=in-a-cluster
      - alert: M3ringConnectionsRefused
        expr: increase(m3ring_http_connections_refused_total[10m]) + increase(m3ring_http_accept_exhausted_total[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections."
          description: "There are more clients than http.connectionsMax or the open files limit allows. Raise the limit that the server log names."
          runbook: docs/limits.md#connections
          runbook_url: http://localhost:7201/?view=docs&page=limits&section=connections
      - alert: M3ringOpenFilesHigh
        expr: process_open_fds / process_max_fds > 0.8 and m3ring_uptime_seconds
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open files limit."
          description: "At the limit it closes idle connections and rejects new ones. Raise the limit (LimitNOFILE, --ulimit nofile), or find the client that keeps connections open."
          runbook: docs/install.md#open-files-and-locked-memory
          runbook_url: http://localhost:7201/?view=docs&page=install&section=open-files-and-locked-memory
      - alert: M3ringWithoutIoUring
        expr: m3ring_io_driver{driver="epoll"} == 1
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} runs without io_uring, which takes a little more CPU."
          description: "Reason: {{ $labels.reason }}. In containers this is usually the seccomp profile."
          runbook: docs/install.md#io_uring
          runbook_url: http://localhost:7201/?view=docs&page=install&section=io_uring

  - name: m3ring-security
    rules:
      - alert: M3ringLoginsFail
        expr: rate(m3ring_login_failures_total[10m]) * 60 > 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects {{ $value | humanize }} logins a minute ({{ $labels.reason }})."
          description: "wrong: a client has an outdated password or token, or someone is guessing. Prometheus drops samples that get 401, so check the senders' logs. busy: too many passwords are checked at once; give programs tokens."
          runbook: docs/security.md#failed-logins
          runbook_url: http://localhost:7201/?view=docs&page=security&section=failed-logins
      - alert: M3ringTlsHandshakesFail
        # TCP health checks connect and send nothing, which counts as closed or timeout.
        expr: rate(m3ring_tls_handshake_failures_total{reason!~"closed|timeout"}[10m]) * 60 > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} TLS handshakes a minute fail at {{ $labels.instance }} ({{ $labels.reason }})."
          description: "The server log names a client. refused: it does not trust the node's certificate, which may have expired. client_certificate: its own is missing or not accepted. plain_http: its URL needs https."
          runbook: docs/security.md#failed-handshakes
          runbook_url: http://localhost:7201/?view=docs&page=security&section=failed-handshakes
      - alert: M3ringCertificateExpires
        expr: m3ring_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A TLS certificate of {{ $labels.instance }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}."
          description: "Clients and peers reject an expired certificate. Replace its files, which the node reloads without a restart. Lower this alert's threshold of 7 days if your certificates are renewed later than that."
          runbook: docs/security.md#tls
          runbook_url: http://localhost:7201/?view=docs&page=security&section=tls

  - name: m3ring-storage
    rules:
      - alert: M3ringDiskFullSoon
        expr: predict_linear(m3ring_disk_free_bytes[6h], 24 * 3600) < 0 and m3ring_disk_free_bytes / m3ring_disk_total_bytes < 0.5
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day at the current rate."
          description: "Shorten a retention, delete unused series, or add disk space."
          runbook: docs/capacity-planning.md#disk
          runbook_url: http://localhost:7201/?view=docs&page=capacity-planning&section=disk
      - alert: M3ringDiskNearlyFull
        expr: m3ring_disk_free_bytes / m3ring_disk_total_bytes < 0.1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left."
          description: "Writes are rejected once it is full. Shorten a retention, delete unused series, or add disk space."
          runbook: docs/capacity-planning.md#disk
          runbook_url: http://localhost:7201/?view=docs&page=capacity-planning&section=disk
      - alert: M3ringSnapshotsHoldSpace
        expr: m3ring_snapshots_held_bytes / m3ring_disk_total_bytes > 0.1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Snapshots hold {{ $value | humanizePercentage }} of the disk of {{ $labels.instance }}."
          description: "A snapshot keeps files that have since been compacted or have expired. Remove those that are no longer needed with DELETE /api/v1/admin/tsdb/snapshot/NAME."
          runbook: docs/backup.md#snapshots
          runbook_url: http://localhost:7201/?view=docs&page=backup&section=snapshots
      - alert: M3ringDamage
        expr: m3ring_commitlog_damage_total + m3ring_block_damage_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found {{ $value }} corruptions in its files."
          description: "The disk returned different bytes than were written. The server log and `m3ring inspect verify` name the files. Replace the disk and restore the corrupt data from a backup."
          runbook: docs/durability.md#crash-recovery
          runbook_url: http://localhost:7201/?view=docs&page=durability&section=crash-recovery
      - alert: M3ringFilesMissing
        expr: m3ring_missing_files_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is missing {{ $value }} files that it had written."
          description: "The data directory was probably copied while a node was running on it. The server log names the missing namespaces and time ranges: restore them from a backup."
          runbook: docs/durability.md#crash-recovery
          runbook_url: http://localhost:7201/?view=docs&page=durability&section=crash-recovery
      - alert: M3ringFlushFails
        expr: increase(m3ring_flush_failures_total[10m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot flush samples to block files."
          description: "The samples are safe in the commit log, which grows until the disk is full. The server log has the error."
          runbook: docs/troubleshooting.md#flushes-fail-or-hang
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=flushes-fail-or-hang
      - alert: M3ringFlushHangs
        expr: m3ring_flush_running_seconds > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A flush on {{ $labels.instance }} has been running for {{ $value | humanizeDuration }}."
          description: "Neither memory nor the commit log can shrink until it ends. The disk is too slow (iostat -x 5), or flushes are failing: check the server log."
          runbook: docs/troubleshooting.md#flushes-fail-or-hang
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=flushes-fail-or-hang
      - alert: M3ringMemoryFull
        expr: process_resident_memory_bytes / (m3ring_memory_limit_bytes > 0) > 0.94
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."
          description: "Writes now wait for flushes, and are rejected if those free too little. Reduce the number of active series, or give the node more memory."
          runbook: docs/troubleshooting.md#memory-is-high
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=memory-is-high
      - alert: M3ringDownsamplingBehind
        expr: m3ring_downsample_waiting_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Downsampling on {{ $labels.instance }} is {{ $value | humanizeDuration }} behind."
          description: "Nothing is lost: it catches up when there is CPU time. If it stays behind, the node has too few CPUs for its rules, or very late samples keep arriving."
          runbook: docs/downsampling.md#downsampling-lags
          runbook_url: http://localhost:7201/?view=docs&page=downsampling&section=downsampling-lags
      - alert: M3ringDownsamplingStalled
        expr: m3ring_downsample_behind_seconds > 300
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizeDuration }} of downsampling windows that are due and not computed."
          description: "Windows wait while a shard has too few replicas, and are lost once their samples expire. m3ring cluster status names the leader, whose server log has the cause."
          runbook: docs/downsampling.md#downsampling-lags
          runbook_url: http://localhost:7201/?view=docs&page=downsampling&section=downsampling-lags

  - name: m3ring-writes
    rules:
      - alert: M3ringWritesFail
        # Requests that fail only for invalid samples are left to M3ringSamplesNotStored.
        expr: rate(m3ring_write_requests_total{result="error"}[5m]) / ignoring (result) sum without (result) (rate(m3ring_write_requests_total[5m])) > 0.1 and ignoring (result, type) rate(coordinator_write_errors{type="retryable"}[5m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the write requests to {{ $labels.instance }} fail."
          description: "Prometheus retries for about two hours, and then loses samples. The Node view of the web UI shows the errors. In a cluster, m3ring cluster status shows whether shards have too few replicas."
          runbook: docs/troubleshooting.md#writes-are-rejected
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=writes-are-rejected
      - alert: M3ringDiskFull
        expr: increase(m3ring_disk_full_refused_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting writes because its disk is full."
          description: "Prometheus retries for about two hours. Writes resume automatically once there is space: shorten a retention or add disk space."
          runbook: docs/capacity-planning.md#disk
          runbook_url: http://localhost:7201/?view=docs&page=capacity-planning&section=disk
      - alert: M3ringWritesWithoutMemory
        expr: increase(m3ring_memory_refused_total{what="write"}[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting writes because it has reached its memory limit."
          description: "Reduce the number of active series, or give the node more memory (memory.limit)."
          runbook: docs/troubleshooting.md#memory-is-high
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=memory-is-high
      - alert: M3ringSamplesOutsideWindow
        expr: increase(m3ring_samples_refused_total[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting samples for {{ $labels.namespace }} because of their timestamps."
          description: "The samples are too old or too far in the future for the namespace, and are lost. Allow out-of-order samples (coldWritesEnabled), and check the clocks of the senders and the node."
          runbook: docs/ingest.md#out-of-order-samples-and-backfilling
          runbook_url: http://localhost:7201/?view=docs&page=ingest&section=out-of-order-samples-and-backfilling
      - alert: M3ringSeriesLimit
        expr: increase(m3ring_samples_exhausted_total[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting new series in {{ $labels.namespace }}."
          description: "The namespace has reached limits.seriesPerNamespaceMax. Find the label with high cardinality (/api/v1/status/tsdb), or raise the limit."
          runbook: docs/capacity-planning.md#cardinality
          runbook_url: http://localhost:7201/?view=docs&page=capacity-planning&section=cardinality
      - alert: M3ringSamplesNotStored
        expr: increase(coordinator_write_errors[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is failing to store some samples ({{ $labels.type }})."
          description: "The Node view of the web UI and the senders' logs show the errors. Samples of the type `retryable` are sent again; the others are lost."
          runbook: docs/troubleshooting.md#writes-are-rejected
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=writes-are-rejected
      - alert: M3ringNoSamples
        # A new node, one without shards, and one that gets a batch every hour or day are idle for a reason.
        expr: sum without (namespace) (rate(m3ring_samples_stored_total[10m])) == 0 and (sum without (namespace) (rate(m3ring_samples_stored_total[10m] offset 1h)) > 0 or sum without (namespace) (rate(m3ring_samples_stored_total[10m] offset 1d)) > 0) unless on (job, instance) sum by (job, instance) (m3ring_cluster_shards) == 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stored no samples for half an hour."
          description: "It stored some at this time an hour or a day ago. Check that the senders run, their logs, and the load balancer. Prometheus buffers samples for about two hours."
          runbook: docs/troubleshooting.md#writes-are-rejected
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=writes-are-rejected
      - alert: M3ringSeriesChurn
        # New series are the growth of those in memory, plus those that were evicted.
        expr: sum without (namespace) (delta(m3ring_series[30m])) + sum without (namespace) (increase(m3ring_series_left_total[30m])) > 20000 and sum without (namespace) (delta(m3ring_series[30m])) + sum without (namespace) (increase(m3ring_series_left_total[30m])) > 0.05 * sum without (namespace) (increase(m3ring_samples_stored_total[30m]))
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has created {{ $value | humanize }} series in 30 minutes, and stores fewer than 20 samples for each new one."
          description: "A label probably has a new value all the time, such as a request id. Find it in the Cardinality view of the web UI, and remove it at the source or by relabeling."
          runbook: docs/capacity-planning.md#cardinality
          runbook_url: http://localhost:7201/?view=docs&page=capacity-planning&section=cardinality

  - name: m3ring-ha-and-relabeling
    rules:
      - alert: M3ringHaStoreUnavailable
        expr: m3ring_ha_store_unavailable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot record the elections of HA pairs."
          description: "Unless another node can, there is no failover: if an elected Prometheus stops, the samples of its standby are dropped. Restore etcd, or on a standalone node check the disk."
          runbook: docs/ha-pairs.md#failover
          runbook_url: http://localhost:7201/?view=docs&page=ha-pairs&section=failover
      - alert: M3ringHaFlapping
        # Any node may record a failover. A rolling restart of the pairs causes many, but not for an hour.
        expr: sum without (instance, pod) (increase(m3ring_ha_failovers_total[10m])) > 2
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "HA pairs have been failing over for an hour, {{ $value | humanize }} times in the last 10 minutes."
          description: "Each failover leaves a gap. Set ha.failoverTimeout to at least twice the scrape interval and above batch_send_deadline, and check whether the replicas restart. The server log names the pairs."
          runbook: docs/ha-pairs.md#failover
          runbook_url: http://localhost:7201/?view=docs&page=ha-pairs&section=failover
      - alert: M3ringRelabelDropsAll
        # Series that rules merge fire M3ringSetupProblem.
        expr: sum without (instance, pod) (increase(m3ring_relabel_dropped_samples_total[10m])) > 0 and sum without (instance, pod) (increase(coordinator_write_success[10m])) == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Relabeling drops every sample that the nodes receive."
          description: "Senders are told that the samples were written, and do not send them again. Look for a keep rule that matches nothing, or a drop rule that matches everything."
          runbook: docs/relabeling.md#dropped-and-merged-series
          runbook_url: http://localhost:7201/?view=docs&page=relabeling&section=dropped-and-merged-series

  - name: m3ring-listeners
    rules:
      - alert: M3ringLinesLost
        expr: increase(m3ring_lines_lost_total[15m]) + increase(m3ring_lines_packets_shed_total[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost Carbon or StatsD samples."
          description: "Senders get no response and do not send them again. The server log says why samples were not stored. If UDP packets were dropped (m3ring_lines_packets_shed_total), send over TCP or to more nodes."
          runbook: docs/ingest.md#lost-and-malformed-lines
          runbook_url: http://localhost:7201/?view=docs&page=ingest&section=lost-and-malformed-lines
      - alert: M3ringLinesMalformed
        expr: increase(m3ring_lines_malformed_total[10m]) / (increase(m3ring_lines_malformed_total[10m]) + increase(m3ring_lines_taken_total[10m])) > 0.01
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the Carbon and StatsD lines that {{ $labels.instance }} receives are malformed."
          description: "They are skipped. The server log shows one a minute: correct its sender, or the port that it sends to."
          runbook: docs/ingest.md#lost-and-malformed-lines
          runbook_url: http://localhost:7201/?view=docs&page=ingest&section=lost-and-malformed-lines
      - alert: M3ringM3msgRejected
        expr: increase(m3ring_m3msg_rejected_total[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped messages from M3 aggregators."
          description: "They are malformed, too old, too new or over the series limit, and are not sent again. The server log has the reason."
          runbook: docs/migration.md#what-is-acknowledged
          runbook_url: http://localhost:7201/?view=docs&page=migration&section=what-is-acknowledged
      - alert: M3ringM3msgNotStored
        expr: increase(m3ring_m3msg_unacknowledged_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot store messages from M3 aggregators."
          description: "Aggregators send them again until messageTtlNanos has passed. The server log has the reason, such as a storage policy that no namespace has."
          runbook: docs/migration.md#what-is-acknowledged
          runbook_url: http://localhost:7201/?view=docs&page=migration&section=what-is-acknowledged

  - name: m3ring-queries
    rules:
      - alert: M3ringQueriesFail
        expr: rate(coordinator_fetch_errors[10m]) / (rate(coordinator_fetch_errors[10m]) + rate(coordinator_fetch_success[10m])) > 0.1 and rate(coordinator_fetch_errors[10m]) * 60 > 1
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the queries to {{ $labels.instance }} fail."
          description: "They time out, exceed a limit, are invalid, or need replicas or sites that are down. The response has the reason: look in Grafana or in the log of the rule evaluator."
          runbook: docs/troubleshooting.md#queries-fail
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=queries-fail
      - alert: M3ringQueriesRefused
        expr: increase(m3ring_memory_refused_total{what="query"}[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting queries because it has reached its memory limit."
          description: "/api/v1/status/active_queries and the slow query log show the large ones. Query fewer series or a shorter range, or give the node more memory."
          runbook: docs/troubleshooting.md#memory-is-high
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=memory-is-high
      - alert: M3ringSlowQueries
        expr: increase(m3ring_slow_queries_total[30m]) / increase(coordinator_fetch_success[30m]) > 0.1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the queries to {{ $labels.instance }} are slow."
          description: "The server log lists each with its duration. Recording rules or a downsampled namespace make dashboard queries faster."
          runbook: docs/troubleshooting.md#slow-queries
          runbook_url: http://localhost:7201/?view=docs&page=troubleshooting&section=slow-queries

  - name: m3ring-rules
    rules:
      - alert: M3ringRuleEvaluationsFail
        # The node itself sends the critical M3ringRuleFailing. This also covers rules that fail only at times.
        expr: increase(m3ring_rule_evaluation_failures_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Rules of {{ $labels.rule_group }} keep failing on {{ $labels.instance }}."
          description: "They record nothing and raise no new alerts. The Rules view has the error."
          runbook: docs/alerting.md#failures-and-partial-data
          runbook_url: http://localhost:7201/?view=docs&page=alerting&section=failures-and-partial-data
      - alert: M3ringRuleEvaluationsMissed
        expr: increase(m3ring_rule_group_iterations_missed_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.rule_group }} keeps missing evaluations on {{ $labels.instance }}."
          description: "The group takes longer than its interval, so its alerts are late. Split it, or raise the interval."
          runbook: docs/alerting.md#failures-and-partial-data
          runbook_url: http://localhost:7201/?view=docs&page=alerting&section=failures-and-partial-data
      - alert: M3ringRuleFilesBad
        expr: m3ring_rule_files_are_good == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its rule files."
          description: "The previous rules stay in effect, and the node would not start with these files. m3ring rules check names the invalid line."
          runbook: docs/alerting.md#differences-from-prometheus
          runbook_url: http://localhost:7201/?view=docs&page=alerting&section=differences-from-prometheus
      - alert: M3ringNotificationsFail
        expr: rate(m3ring_notifications_errors_total[5m]) / rate(m3ring_notifications_sent_total[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails to send {{ $value | humanizePercentage }} of its alerts to {{ $labels.alertmanager }}."
          description: "The Node view has the error. Check that this Alertmanager is running, and that its address and credentials are correct."
          runbook: docs/alerting.md#alertmanagers
          runbook_url: http://localhost:7201/?view=docs&page=alerting&section=alertmanagers
      - alert: M3ringAllNotificationsFail
        expr: sum without (alertmanager) (rate(m3ring_notifications_errors_total[5m])) / sum without (alertmanager) (rate(m3ring_notifications_sent_total[5m])) >= 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} delivers its alerts to no Alertmanager."
          description: "Nobody is notified of the alerts of its rule groups. The Alerts view lists them, and the Node view has the error."
          runbook: docs/alerting.md#alertmanagers
          runbook_url: http://localhost:7201/?view=docs&page=alerting&section=alertmanagers
      - alert: M3ringNotificationsDropped
        expr: increase(m3ring_notifications_dropped_total[10m]) > 0 or increase(m3ring_notifications_invalid_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped alerts."
          description: "An Alertmanager rejected them or was down until they expired, its queue was full, or relabeling failed. The server log says which."
          runbook: docs/alerting.md#alertmanagers
          runbook_url: http://localhost:7201/?view=docs&page=alerting&section=alertmanagers
  - name: m3ring-tenants
    rules:
      - alert: M3ringTenantNearLimit
        # One alert for all nodes. The Prometheus operator also tells them apart by pod and service.
        expr: max without (instance, pod, service) (m3ring_tenant_usage / m3ring_tenant_limit) >= 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its limit {{ $labels.name }}."
          description: "The Tenants view of the web UI shows its usage and its largest metrics. Have the tenant reduce its usage, or raise the limit in tenants.file."
          runbook: docs/monitoring.md#tenants
          runbook_url: http://localhost:7201/?view=docs&page=monitoring&section=tenants
      - alert: M3ringTenantSamplesDiscarded
        expr: sum without (instance, pod, service) (rate(m3ring_tenant_discarded_samples_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Tenant {{ $labels.tenant }} sends {{ $value | humanize }} samples a second beyond a limit ({{ $labels.reason }})."
          description: "They are rejected, unless its limits are not enforced. The Tenants view of the web UI shows which applies. For too_many_tenants, look for a sender with wrong values of the tenant label, or raise tenants.max."
          runbook: docs/monitoring.md#tenants
          runbook_url: http://localhost:7201/?view=docs&page=monitoring&section=tenants
      - alert: M3ringTenantsConfigBad
        expr: m3ring_tenants_config_is_good == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load the limits of tenants."
          description: "The previous limits stay in effect, and a new node would not start with this tenants.file. The Tenants view of the web UI and the server log have the error."
          runbook: docs/monitoring.md#tenants
          runbook_url: http://localhost:7201/?view=docs&page=monitoring&section=tenants
      - alert: M3ringTenantLimitsSuspended
        expr: max without (instance, pod, service) (m3ring_tenants_suspended) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The series limits of {{ $value }} tenants are suspended."
          description: "Their stored series could not be counted, so all new series are accepted. m3ring cluster status shows whether shards have too few replicas."
          runbook: docs/monitoring.md#tenants
          runbook_url: http://localhost:7201/?view=docs&page=monitoring&section=tenants
  - name: m3ring-retention
    rules:
      - alert: M3ringRetentionChangePending
        expr: max without (instance, pod, service) (m3ring_retention_change_pending) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A change of retention rules or of the retention of a tenant is not in force."
          description: "The previous retentions apply. Either the change hides over half of the stored bytes and needs confirmation, or a node is down or runs an earlier release. The server log says which."
          runbook: docs/monitoring.md#retention-rules
          runbook_url: http://localhost:7201/?view=docs&page=monitoring&section=retention-rules
      - alert: M3ringRetentionAwaitsDownsampling
        # Some bytes may always wait, such as those of native histograms.
        expr: m3ring_retention_waiting_bytes > 0.05 * m3ring_disk_total_bytes
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps {{ $value | humanize1024 }}B past a retention rule, because they are not downsampled."
          description: "Create the aggregated namespace that the rule names in then, and run m3ring downsample backfill. Native histograms are never downsampled: give them a rule without then."
          runbook: docs/monitoring.md#retention-rules
          runbook_url: http://localhost:7201/?view=docs&page=monitoring&section=retention-rules
  - name: m3ring-setup
    rules:
      - alert: M3ringSetupProblem
        # A failing bucket, invalid files, undelivered alerts and pending retentions are problems too, but have their own alerts.
        expr: m3ring_problems{topic!="bucket"} > 0 unless (m3ring_problems{topic="rules"} and on (job, instance) (m3ring_rule_files_are_good == 0 or rate(m3ring_notifications_errors_total[5m]) / rate(m3ring_notifications_sent_total[5m]) > 0.1 or increase(m3ring_notifications_dropped_total[10m]) > 0 or increase(m3ring_notifications_invalid_total[10m]) > 0)) unless (m3ring_problems{topic="scraping"} and on (job, instance) m3ring_scrape_config_is_good == 0) unless (m3ring_problems{topic="tenants"} and on (job, instance) m3ring_tenants_config_is_good == 0) unless (m3ring_problems{topic="retention"} and on (job, instance) m3ring_retention_change_pending == 1)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found a mistake in its set-up that changes results ({{ $labels.topic }})."
          description: "The Node view and the server log say what is wrong and what to do."
          runbook: docs/monitoring.md#problems
          runbook_url: http://localhost:7201/?view=docs&page=monitoring&section=problems
      - alert: M3ringSettingsDiffer
        expr: max by (cluster_id, setting) (m3ring_setting_digest) != min by (cluster_id, setting) (m3ring_setting_digest)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The nodes of a cluster have different values of {{ $labels.setting }}."
          description: "Results depend on the node that gets a request. m3ring cluster status names the nodes with each value."
          runbook: docs/monitoring.md#problems
          runbook_url: http://localhost:7201/?view=docs&page=monitoring&section=problems

  - name: m3ring-sites
    rules:
      - alert: M3ringRemoteFails
        expr: increase(m3ring_remote_failures_total[10m]) / increase(m3ring_remote_requests_total[10m]) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests from {{ $labels.instance }} to the site {{ $labels.remote }} fail."
          description: "Queries that need that site fail, or lack its series if errorBehavior is warn. m3ring sites shows the last error."
          runbook: docs/data-centers.md#failures
          runbook_url: http://localhost:7201/?view=docs&page=data-centers&section=failures
      - alert: M3ringForwardingBehind
        expr: max without (instance, pod) (m3ring_forwarding_lag_seconds) > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Forwarding to {{ $labels.target }} is {{ $value | humanizeDuration }} behind."
          description: "Samples wait in storage, and are lost to the target only if they expire first or it no longer accepts their age. m3ring sites shows the last error."
          runbook: docs/data-centers.md#failures
          runbook_url: http://localhost:7201/?view=docs&page=data-centers&section=failures
      - alert: M3ringForwardingRejected
        expr: increase(m3ring_forwarding_rejected_samples_total[10m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The target {{ $labels.target }} rejects samples that {{ $labels.instance }} forwards."
          description: "Rejected samples are not sent again. m3ring sites shows the response: check the limits of the target, and that it accepts old samples."
          runbook: docs/data-centers.md#failures
          runbook_url: http://localhost:7201/?view=docs&page=data-centers&section=failures

  - name: m3ring-backup
    rules:
      - alert: M3ringBackupOld
        # 0 means that the node has never made a scheduled backup. `m3ring backup` does not set the metric, but its job can.
        expr: time() - (m3ring_backup_last_success_timestamp_seconds > 0) > 36 * 3600
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The last backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old."
          description: "The server log shows what happened to later attempts. Raise this alert's threshold of 36 hours if backups run less than daily."
          runbook: docs/backup.md#scheduled-backups
          runbook_url: http://localhost:7201/?view=docs&page=backup&section=scheduled-backups
      - alert: M3ringBackupFails
        expr: increase(m3ring_backup_failures_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A backup of {{ $labels.instance }} has failed."
          description: "The server log has the error. Earlier backups are intact."
          runbook: docs/backup.md#scheduled-backups
          runbook_url: http://localhost:7201/?view=docs&page=backup&section=scheduled-backups

  - name: m3ring-bucket
    rules:
      - alert: M3ringBucketRequestsFail
        # By operation, or the reads of queries would hide that every upload fails.
        expr: max without (op) (sum without (result) (rate(m3ring_bucket_requests_total{result="failure"}[10m])) / sum without (result) (rate(m3ring_bucket_requests_total[10m]))) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of one kind of request from {{ $labels.instance }} to its bucket fail."
          description: "Writes and recent queries continue, but queries of uploaded samples can fail, and old blocks stay on the disk. m3ring bucket status and the server log have the error. Check the endpoint, the credentials and the bucket's quota."
          runbook: docs/object-storage.md#outages-and-missing-objects
          runbook_url: http://localhost:7201/?view=docs&page=object-storage&section=outages-and-missing-objects
      - alert: M3ringBucketBacklog
        # A replica waits an hour for each one before it to upload.
        expr: m3ring_bucket_backlog_seconds > 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Uploads from {{ $labels.instance }} to its bucket are {{ $value | humanizeDuration }} behind."
          description: "Nothing is lost, but old blocks stay on the disk. This is expected until a node that was given a bucket has uploaded its history. Otherwise see m3ring bucket status, and if it shows no problem, raise blocks.bucket.bytesPerSecond."
          runbook: docs/object-storage.md#uploads-are-behind
          runbook_url: http://localhost:7201/?view=docs&page=object-storage&section=uploads-are-behind
      - alert: M3ringBucketObjectsMissing
        expr: m3ring_bucket_missing_objects > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} objects that {{ $labels.instance }} needs are missing from its bucket or corrupt."
          description: "Queries of their periods are incomplete, and warn. m3ring bucket status lists the keys. Restore them from the bucket's earlier versions or from a backup with objects, and check that no lifecycle rule expires objects. m3ring bucket forget gives up one that cannot be restored."
          runbook: docs/object-storage.md#outages-and-missing-objects
          runbook_url: http://localhost:7201/?view=docs&page=object-storage&section=outages-and-missing-objects
      - alert: M3ringBucketStaleClaims
        # The nodes of a cluster see the same claims.
        expr: max by (cluster, namespace, job) (m3ring_bucket_stale_claims) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} claims in the bucket have not been renewed for two days."
          description: "Their objects are never deleted, even after the retention. m3ring bucket status lists them. If a claim's data directory is gone for good and other nodes have its samples, remove the claim with m3ring bucket forget. Objects that no other claim names are then deleted."
          runbook: docs/object-storage.md#claims-and-garbage-collection
          runbook_url: http://localhost:7201/?view=docs&page=object-storage&section=claims-and-garbage-collection

  - name: m3ring-election
    rules:
      - alert: M3ringNoElectedLeader
        expr: max by (cluster, namespace, job, shard_set) (m3ring_election_is_leader and ignoring (shard_set) m3ring_etcd_stale_seconds == 0) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Shard set {{ $labels.shard_set }} has no elected leader, although its nodes reach etcd."
          description: "Windows are still computed, but flush times are not recorded. Check that etcd has free space and accepts writes and leases, and that the leader is scraped."
          runbook: docs/aggregators.md#leader-election
          runbook_url: http://localhost:7201/?view=docs&page=aggregators&section=leader-election
      - alert: M3ringLeaderFlapping
        expr: increase(m3ring_election_terms_total[1h]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was elected leader {{ $value | humanize }} times in an hour."
          description: "A leader loses its term when it cannot renew its lease in etcd or its jobs fail. Check the server log, and the latency of etcd."
          runbook: docs/aggregators.md#leader-election
          runbook_url: http://localhost:7201/?view=docs&page=aggregators&section=leader-election

  - name: m3ring-cluster
    rules:
      - alert: M3ringPeerUnreachable
        expr: m3ring_peer_up == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach node {{ $labels.peer }}."
          description: "That node's shards have one replica fewer. If it is running, check the network and the certificates: m3ring cluster status shows the error."
          runbook: docs/cluster.md#failure-recovery
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=failure-recovery
      - alert: M3ringPeersUnreachable
        expr: count without (peer) (m3ring_peer_up == 0) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} other nodes."
          description: "With three replicas, shards that have two of them on these nodes accept no writes. m3ring cluster status shows how many shards are affected."
          runbook: docs/cluster.md#failure-recovery
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=failure-recovery
      - alert: M3ringUnrecoveredLoss
        expr: m3ring_cluster_unrecovered_loss == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost samples that no replica could restore."
          description: "Queries warn, and its shards do not move. Start it with its former data directory or a backup, then run m3ring cluster accept-loss."
          runbook: docs/cluster.md#accept-a-loss
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=accept-a-loss
      - alert: M3ringNotAMember
        expr: m3ring_cluster_is_member == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not a full member of its cluster."
          description: "Its /ready endpoint shows what it is waiting for. A node that has lost data can bootstrap only while all other replicas are up."
          runbook: docs/cluster.md#readiness-and-rolling-restarts
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=readiness-and-rolling-restarts
      - alert: M3ringReplicaBehind
        expr: m3ring_replica_behind_seconds > 300 and m3ring_peer_up == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanizeDuration }} behind node {{ $labels.peer }}."
          description: "Samples from that period may have one replica fewer. Check whether the node is short of disk, memory or CPU."
          runbook: docs/cluster.md#failure-recovery
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=failure-recovery
      - alert: M3ringRepairStalled
        # The counter stays 0 if repair is disabled. A node without other replicas has no replication lag.
        expr: m3ring_repair_sweeps_total > 0 and m3ring_repair_sweeps_total == m3ring_repair_sweeps_total offset 1d and m3ring_uptime_seconds > 86400 and on (job, instance) m3ring_replica_behind_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has completed no repair pass for a day."
          description: "Differences between replicas may go unnoticed. A pass needs all other replicas to be up and caught up: check m3ring cluster status. If they are, lower db.repair.throttle."
          runbook: docs/cluster.md#repair
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=repair
      - alert: M3ringEtcdAway
        expr: m3ring_etcd_stale_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been out of sync with etcd for {{ $value | humanizeDuration }}."
          description: "Reads and writes continue, but namespaces, rules and the placement cannot be changed. m3ring kv restore repairs an etcd that has lost its data or was restored from a snapshot."
          runbook: docs/cluster.md#failure-recovery
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=failure-recovery
      - alert: M3ringClocksApart
        expr: abs(m3ring_peer_clock_offset_seconds) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.instance }} and node {{ $labels.peer }} differ by {{ $value | humanizeDuration }}."
          description: "Clocks decide which of two writes or deletions is the later one. Synchronize them (timedatectl, chrony)."
          runbook: docs/cluster.md#failure-recovery
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=failure-recovery
      - alert: M3ringReplicaSlow
        expr: rate(m3ring_read_hedges_total{result="won"}[10m]) > 0.1 or avg_over_time(m3ring_peer_avoided[10m]) > 0.5
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "Queries to {{ $labels.instance }} keep avoiding a slow replica."
          description: "One node responds far more slowly than the others. Results are complete, but cost more. m3ring cluster status names it, and a query with trace=1 shows which nodes responded."
          runbook: docs/cluster.md#failure-recovery
          runbook_url: http://localhost:7201/?view=docs&page=cluster&section=failure-recovery
      - alert: M3ringMoveStuck
        expr: m3ring_move_stalled_seconds > 900
        labels: {severity: warning}
        annotations:
          summary: "The shard move to {{ $labels.instance }} has made no progress for {{ $value | humanizeDuration }}."
          description: "The former owners keep serving, but other placement changes are rejected. m3ring cluster status names the cause, and m3ring placement cancel ends the move."
          runbook: docs/scaling.md#a-move-is-stuck
          runbook_url: http://localhost:7201/?view=docs&page=scaling&section=a-move-is-stuck
      - alert: M3ringMoveTargetDown
        expr: m3ring_peer_incoming_shards > 0 and m3ring_peer_up == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards cannot move, because {{ $labels.instance }} does not reach node {{ $labels.peer }}."
          description: "Start that node, and the move resumes. If it is lost, run m3ring placement cancel."
          runbook: docs/scaling.md#a-move-is-stuck
          runbook_url: http://localhost:7201/?view=docs&page=scaling&section=a-move-is-stuck
