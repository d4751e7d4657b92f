# Alerts for nodes that Prometheus scrapes on port 7203 with the job name m3ring:
#   rule_files: [m3ring.yml]
# critical: samples are lost, or will be soon. warning: investigate during working hours. info: no action is required.
# `runbook` is the section of the manual with details. m3ring.test.yml shows each alert firing and not firing.
groups:
  - name: m3ring-node
    rules:
      - alert: M3ringDown
        expr: up{job="m3ring"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down."
          description: "The last lines of the server log have the reason (journalctl -u m3ring). Prometheus buffers samples for about two hours and sends them once the node is back."
          runbook: docs/troubleshooting.md#the-node-does-not-start
      - alert: M3ringRestarting
        expr: resets(m3ring_uptime_seconds[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes."
          description: "The server log of each run ends with the reason. If there is none, the kernel killed the process, usually for lack of memory: check dmesg."
          runbook: docs/troubleshooting.md#crashes
      - alert: M3ringRequestPanics
        expr: increase(m3ring_request_panics_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A request to {{ $labels.instance }} failed because of a bug in m3ring."
          description: "Other requests are not affected. Please report it with the panic from the server log."
          runbook: docs/troubleshooting.md#crashes
      - alert: M3ringClockWrong
        expr: abs(timestamp(m3ring_clock_seconds) - m3ring_clock_seconds) > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.instance }} and Prometheus differ by {{ $value | humanizeDuration }}."
          description: "Samples that appear to be from the future are rejected. Synchronize the clocks (timedatectl, chrony). A wrong clock by itself does not expire data."
          runbook: docs/ingest.md#out-of-order-samples-and-backfilling
      - alert: M3ringWebConfigBad
        expr: m3ring_web_config_is_good == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its web configuration file."
          description: "The previous users and certificates stay in effect, so a renewed certificate or a removed user is not applied. The server log names the invalid line."
          runbook: docs/security.md#web-configuration-file
      - alert: M3ringRelabelConfigBad
        expr: m3ring_relabel_config_is_good == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its relabeling rules."
          description: "The previous rules stay in effect, and the node would not start with this file. The server log names the invalid line."
          runbook: docs/relabeling.md#change-rules-without-a-restart
      - alert: M3ringConnectionsRefused
        expr: increase(m3ring_http_connections_refused_total[10m]) + increase(m3ring_http_accept_exhausted_total[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections."
          description: "There are more clients than http.connectionsMax or the open files limit allows. Raise the limit that the server log names."
          runbook: docs/limits.md#connections
      - alert: M3ringWithoutIoUring
        expr: m3ring_io_driver{driver="epoll"} == 1
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} runs without io_uring and is slower than it could be."
          description: "Reason: {{ $labels.reason }}. In containers this is usually the seccomp profile."
          runbook: docs/install.md#io_uring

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
      - alert: M3ringDiskNearlyFull
        expr: m3ring_disk_free_bytes / m3ring_disk_total_bytes < 0.1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left."
          description: "Writes are rejected once it is full. Shorten a retention, delete unused series, or add disk space."
          runbook: docs/capacity-planning.md#disk
      - alert: M3ringDamage
        expr: m3ring_commitlog_damage_total + m3ring_block_damage_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found {{ $value }} corruptions in its files."
          description: "The disk returned different bytes than were written. The server log and `m3ring inspect verify` name the files. Replace the disk and restore the corrupt data from a backup."
          runbook: docs/durability.md#crash-recovery
      - alert: M3ringFilesMissing
        expr: m3ring_missing_files_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is missing {{ $value }} files that it had written."
          description: "The data directory was probably copied while a node was running on it. The server log names the missing namespaces and time ranges: restore them from a backup."
          runbook: docs/durability.md#crash-recovery
      - alert: M3ringFlushFails
        expr: increase(m3ring_flush_failures_total[10m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot flush samples to block files."
          description: "The samples are safe in the commit log, which grows until the disk is full. The server log has the error."
          runbook: docs/capacity-planning.md#disk
      - alert: M3ringFlushHangs
        expr: m3ring_flush_running_seconds > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A flush on {{ $labels.instance }} has been running for {{ $value | humanizeDuration }}."
          description: "Neither memory nor the commit log can shrink until it ends. The disk is too slow (iostat -x 5), or flushes are failing: check the server log."
          runbook: docs/capacity-planning.md#disk
      - alert: M3ringMemoryFull
        expr: process_resident_memory_bytes / (m3ring_memory_limit_bytes > 0) > 0.94
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."
          description: "Writes now wait for flushes, and are rejected if those free too little. Reduce the number of active series, or give the node more memory."
          runbook: docs/capacity-planning.md#memory
      - alert: M3ringDownsamplingBehind
        expr: m3ring_downsample_waiting_seconds > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Downsampling on {{ $labels.instance }} is {{ $value | humanizeDuration }} behind."
          description: "Nothing is lost: it catches up when there is CPU time. If it stays behind, the node has too few CPUs for its rules, or very late samples keep arriving."
          runbook: docs/downsampling.md
      - alert: M3ringDownsamplingStalled
        expr: m3ring_downsample_behind_seconds > 300
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizeDuration }} of downsampling windows that are due and not computed."
          description: "Windows wait while a shard has too few replicas, and are lost once their samples expire. m3ring cluster status names the leader, whose server log has the cause."
          runbook: docs/downsampling.md

  - name: m3ring-writes
    rules:
      - alert: M3ringDiskFull
        expr: increase(m3ring_disk_full_refused_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting writes because its disk is full."
          description: "Prometheus retries for about two hours. Writes resume automatically once there is space: shorten a retention or add disk space."
          runbook: docs/capacity-planning.md#disk
      - alert: M3ringWritesWithoutMemory
        expr: increase(m3ring_memory_refused_total{what="write"}[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting writes because it has reached its memory limit."
          description: "Reduce the number of active series, or give the node more memory (memory.limit)."
          runbook: docs/capacity-planning.md#memory
      - alert: M3ringSamplesOutsideWindow
        expr: increase(m3ring_samples_refused_total[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting samples for {{ $labels.namespace }} because of their timestamps."
          description: "The samples are too old or too far in the future for the namespace, and are lost. Allow out-of-order samples (coldWritesEnabled), and check the clocks of the senders and the node."
          runbook: docs/ingest.md#out-of-order-samples-and-backfilling
      - alert: M3ringSeriesLimit
        expr: increase(m3ring_samples_exhausted_total[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting new series in {{ $labels.namespace }}."
          description: "The namespace has reached limits.seriesPerNamespaceMax. Find the label with high cardinality (/api/v1/status/tsdb), or raise the limit."
          runbook: docs/capacity-planning.md#cardinality
      - alert: M3ringSamplesNotStored
        expr: increase(coordinator_write_errors[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is failing to store some samples ({{ $labels.type }})."
          description: "The Node view of the web UI and the senders' logs show the errors. Samples of the type `retryable` are sent again; the others are lost."
          runbook: docs/troubleshooting.md#writes-are-rejected

  - name: m3ring-queries
    rules:
      - alert: M3ringQueriesRefused
        expr: increase(m3ring_memory_refused_total{what="query"}[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting queries because it has reached its memory limit."
          description: "/api/v1/status/active_queries and the slow query log show the large ones. Query fewer series or a shorter range, or give the node more memory."
          runbook: docs/capacity-planning.md#memory
      - alert: M3ringSlowQueries
        expr: increase(m3ring_slow_queries_total[30m]) / increase(coordinator_fetch_success[30m]) > 0.1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the queries to {{ $labels.instance }} are slow."
          description: "The server log lists each with its duration. Recording rules or a downsampled namespace make dashboard queries faster."
          runbook: docs/troubleshooting.md#slow-queries

  - name: m3ring-setup
    rules:
      - alert: M3ringSetupProblem
        expr: m3ring_problems > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found a mistake in its set-up that changes results ({{ $labels.topic }})."
          description: "The Node view and the server log say what is wrong and what to do."
          runbook: docs/monitoring.md#problems
      - alert: M3ringSettingsDiffer
        expr: max by (cluster_id, setting) (m3ring_setting_digest) != min by (cluster_id, setting) (m3ring_setting_digest)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The nodes of a cluster have different values of {{ $labels.setting }}."
          description: "Results depend on the node that gets a request. m3ring cluster status names the nodes with each value."
          runbook: docs/monitoring.md#problems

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
      - alert: M3ringForwardingBehind
        expr: max without (instance, pod) (m3ring_forwarding_lag_seconds) > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Forwarding to {{ $labels.target }} is {{ $value | humanizeDuration }} behind."
          description: "Samples wait in storage, and are lost to the target only if they expire first or it no longer accepts their age. m3ring sites shows the last error."
          runbook: docs/data-centers.md#failures
      - alert: M3ringForwardingRejected
        expr: increase(m3ring_forwarding_rejected_samples_total[10m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The target {{ $labels.target }} rejects samples that {{ $labels.instance }} forwards."
          description: "Rejected samples are not sent again. m3ring sites shows the response: check the limits of the target, and that it accepts old samples."
          runbook: docs/data-centers.md#failures

  - name: m3ring-backup
    rules:
      - alert: M3ringBackupOld
        # 0 means that the node has never made a backup.
        expr: time() - (m3ring_backup_last_success_timestamp_seconds > 0) > 36 * 3600
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The last backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old."
          description: "The server log shows what happened to later attempts. Raise this alert's threshold of 36 hours if backups run less than daily."
          runbook: docs/backup.md#scheduled-backups
      - alert: M3ringBackupFails
        expr: increase(m3ring_backup_failures_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A backup of {{ $labels.instance }} has failed."
          description: "The server log has the error. Earlier backups are intact."
          runbook: docs/backup.md#scheduled-backups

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
      - alert: M3ringLeaderFlapping
        expr: increase(m3ring_election_terms_total[1h]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was elected leader {{ $value | humanize }} times in an hour."
          description: "A leader loses its term when it cannot renew its lease in etcd or its jobs fail. Check the server log, and the latency of etcd."
          runbook: docs/aggregators.md#leader-election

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
      - alert: M3ringPeersUnreachable
        expr: count without (peer) (m3ring_peer_up == 0) > 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} other nodes."
          description: "With three replicas, shards that have two of them on these nodes accept no writes. m3ring cluster status shows how many shards are affected."
          runbook: docs/cluster.md#failure-recovery
      - alert: M3ringUnrecoveredLoss
        expr: m3ring_cluster_unrecovered_loss == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost samples that no replica could restore."
          description: "Queries warn, and its shards do not move. Start it with its former data directory or a backup, then run m3ring cluster accept-loss."
          runbook: docs/cluster.md#accept-a-loss
      - alert: M3ringNotAMember
        expr: m3ring_cluster_is_member == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not a full member of its cluster."
          description: "Its /ready endpoint shows what it is waiting for. A node that has lost data can bootstrap only while all other replicas are up."
          runbook: docs/cluster.md#readiness-and-rolling-restarts
      - alert: M3ringReplicaBehind
        expr: m3ring_replica_behind_seconds > 300 and m3ring_peer_up == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanizeDuration }} behind node {{ $labels.peer }}."
          description: "Samples from that period may have one replica fewer. Check whether the node is short of disk, memory or CPU."
          runbook: docs/cluster.md#failure-recovery
      - alert: M3ringEtcdAway
        expr: m3ring_etcd_stale_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been out of sync with etcd for {{ $value | humanizeDuration }}."
          description: "Reads and writes continue, but namespaces, rules and the placement cannot be changed. m3ring kv restore repairs an etcd that has lost its data or was restored from a snapshot."
          runbook: docs/cluster.md#failure-recovery
      - alert: M3ringClocksApart
        expr: abs(m3ring_peer_clock_offset_seconds) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of {{ $labels.instance }} and node {{ $labels.peer }} differ by {{ $value | humanizeDuration }}."
          description: "Clocks decide which of two writes or deletions is the later one. Synchronize them (timedatectl, chrony)."
          runbook: docs/cluster.md#failure-recovery
      - alert: M3ringReplicaSlow
        expr: rate(m3ring_read_hedges_total{result="won"}[10m]) > 0.1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "Queries to {{ $labels.instance }} keep hedging to other replicas."
          description: "One node responds far more slowly than the others. Results are complete, but cost more. A query with trace=1 shows which nodes responded."
          runbook: docs/cluster.md#failure-recovery
      - alert: M3ringMoveStuck
        expr: m3ring_move_stalled_seconds > 900
        labels: {severity: warning}
        annotations:
          summary: "The shard move to {{ $labels.instance }} has made no progress for {{ $value | humanizeDuration }}."
          description: "The former owners keep serving, but other placement changes are rejected. m3ring cluster status names the cause, and m3ring placement cancel ends the move."
          runbook: docs/scaling.md#a-move-is-stuck
      - alert: M3ringMoveTargetDown
        expr: m3ring_peer_incoming_shards > 0 and m3ring_peer_up == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} shards cannot move, because {{ $labels.instance }} does not reach node {{ $labels.peer }}."
          description: "Start that node, and the move resumes. If it is lost, run m3ring placement cancel."
          runbook: docs/scaling.md#a-move-is-stuck
