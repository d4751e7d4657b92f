# promtool test rules m3ring.test.yml: each alert on a node that is `well`, for which none may fire, and on one that is `ill`.
# A value `1+2x3` is a series 1 3 5 7; samples are a minute apart.
rule_files: [m3ring.yml]
evaluation_interval: 5m
tests:
  - name: a node that is healthy for two days fires only the heartbeat
    interval: 1m
    input_series:
      - {series: 'up{job="m3ring",instance="well"}', values: '1x2880'}
      - {series: 'm3ring_uptime_seconds{instance="well"}', values: '60+60x2000 60+60x879'}
      - {series: 'm3ring_request_panics_total{instance="well"}', values: '0x2880'}
      - {series: 'm3ring_clock_seconds{instance="well"}', values: '0.02+60x2880'}
      - {series: 'm3ring_http_connections_refused_total{instance="well"}', values: '7x2880'}
      - {series: 'm3ring_http_accept_exhausted_total{instance="well"}', values: '0x2880'}
      - {series: 'm3ring_io_driver{instance="well",driver="io_uring",reason=""}', values: '1x2880'}
      # 100 GiB, of which 20 MiB are written each minute: full in three days.
      - {series: 'm3ring_disk_free_bytes{instance="well"}', values: '107374182400-20971520x2880'}
      - {series: 'm3ring_disk_total_bytes{instance="well"}', values: '214748364800x2880'}
      - {series: 'm3ring_commitlog_damage_total{instance="well"}', values: '0x2880'}
      - {series: 'm3ring_block_damage_total{instance="well"}', values: '0x2880'}
      - {series: 'm3ring_missing_files_total{instance="well"}', values: '0x2880'}
      - {series: 'm3ring_web_config_is_good{instance="well"}', values: '1x2880'}
      - {series: 'm3ring_relabel_config_is_good{instance="well"}', values: '1x2880'}
      - {series: 'm3ring_flush_failures_total{instance="well"}', values: '3x2880'}
      - {series: 'm3ring_flush_running_seconds{instance="well"}', values: '0 60 120 0 0 0 5 0x2870'}
      - {series: 'process_resident_memory_bytes{instance="well"}', values: '880x2880'}
      - {series: 'm3ring_memory_limit_bytes{instance="well"}', values: '1000x2880'}
      - {series: 'm3ring_downsample_waiting_seconds{instance="well"}', values: '30x2880'}
      # An hourly window is due for a moment.
      - {series: 'm3ring_downsample_behind_seconds{instance="well"}', values: '0x59 3600x5 0x2815'}
      - {series: 'm3ring_disk_full_refused_total{instance="well"}', values: '2x2880'}
      - {series: 'm3ring_memory_refused_total{instance="well",what="write"}', values: '2x2880'}
      - {series: 'm3ring_memory_refused_total{instance="well",what="query"}', values: '2x2880'}
      - {series: 'm3ring_samples_refused_total{instance="well",namespace="default"}', values: '2x2880'}
      - {series: 'm3ring_samples_exhausted_total{instance="well",namespace="default"}', values: '2x2880'}
      - {series: 'coordinator_write_errors{instance="well",type="bad_request"}', values: '2x2880'}
      - {series: 'm3ring_slow_queries_total{instance="well"}', values: '0+1x2880'}
      - {series: 'coordinator_fetch_success{instance="well"}', values: '0+100x2880'}
      # A backup each day, at midnight; and a node that makes none.
      - {series: 'm3ring_backup_last_success_timestamp_seconds{instance="well"}', values: '1x1440 86400x1440'}
      - {series: 'm3ring_backup_last_success_timestamp_seconds{instance="without"}', values: '0x2880'}
      - {series: 'm3ring_backup_failures_total{instance="well"}', values: '1x2880'}
    promql_expr_test:
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing",severity!="none"}[2d]))', eval_time: 48h, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertstate="firing",severity="none"})
        eval_time: 48h
        exp_samples: [{labels: '{alertname="M3ringHeartbeat"}', value: 1}]

  - name: a node that has every fault for 40 hours fires every alert, each after its `for`
    interval: 1m
    input_series:
      - {series: 'up{job="m3ring",instance="ill"}', values: '0x2400'}
      # Its uptime falls at every scrape.
      - {series: 'm3ring_uptime_seconds{instance="ill"}', values: '10000-1x2400'}
      - {series: 'm3ring_request_panics_total{instance="ill"}', values: '0+1x2400'}
      - {series: 'm3ring_clock_seconds{instance="ill"}', values: '-45+60x2400'}
      - {series: 'm3ring_http_connections_refused_total{instance="ill"}', values: '0+1x2400'}
      - {series: 'm3ring_http_accept_exhausted_total{instance="ill"}', values: '0x2400'}
      - {series: 'm3ring_io_driver{instance="ill",driver="epoll",reason="refused"}', values: '1x2400'}
      - {series: 'm3ring_disk_free_bytes{instance="ill"}', values: '50-0.02x2400'}
      - {series: 'm3ring_disk_total_bytes{instance="ill"}', values: '1000x2400'}
      - {series: 'm3ring_commitlog_damage_total{instance="ill"}', values: '0x2400'}
      - {series: 'm3ring_block_damage_total{instance="ill"}', values: '1x2400'}
      - {series: 'm3ring_missing_files_total{instance="ill"}', values: '2x2400'}
      - {series: 'm3ring_web_config_is_good{instance="ill"}', values: '0x2400'}
      - {series: 'm3ring_relabel_config_is_good{instance="ill"}', values: '0x2400'}
      - {series: 'm3ring_flush_failures_total{instance="ill"}', values: '0+6x2400'}
      - {series: 'm3ring_flush_running_seconds{instance="ill"}', values: '0+60x2400'}
      - {series: 'process_resident_memory_bytes{instance="ill"}', values: '950x2400'}
      - {series: 'm3ring_memory_limit_bytes{instance="ill"}', values: '1000x2400'}
      - {series: 'm3ring_downsample_waiting_seconds{instance="ill"}', values: '0+60x2400'}
      - {series: 'm3ring_downsample_behind_seconds{instance="ill"}', values: '0+60x2400'}
      - {series: 'm3ring_disk_full_refused_total{instance="ill"}', values: '0+1x2400'}
      - {series: 'm3ring_memory_refused_total{instance="ill",what="write"}', values: '0+1x2400'}
      - {series: 'm3ring_memory_refused_total{instance="ill",what="query"}', values: '0+1x2400'}
      - {series: 'm3ring_samples_refused_total{instance="ill",namespace="default"}', values: '0+1x2400'}
      - {series: 'm3ring_samples_exhausted_total{instance="ill",namespace="default"}', values: '0+1x2400'}
      - {series: 'coordinator_write_errors{instance="ill",type="bad_request"}', values: '0+1x2400'}
      - {series: 'm3ring_slow_queries_total{instance="ill"}', values: '0+20x2400'}
      - {series: 'coordinator_fetch_success{instance="ill"}', values: '0+100x2400'}
      - {series: 'm3ring_backup_last_success_timestamp_seconds{instance="ill"}', values: '60x2400'}
      - {series: 'm3ring_backup_failures_total{instance="ill"}', values: '0+1x2400'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing",severity!="none"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="M3ringBackupFails"}', value: 1}
          - {labels: '{alertname="M3ringClockWrong"}', value: 1}
          - {labels: '{alertname="M3ringDamage"}', value: 1}
          - {labels: '{alertname="M3ringDiskFull"}', value: 1}
          - {labels: '{alertname="M3ringDown"}', value: 1}
          - {labels: '{alertname="M3ringFilesMissing"}', value: 1}
          - {labels: '{alertname="M3ringRequestPanics"}', value: 1}
          - {labels: '{alertname="M3ringRestarting"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing",severity!="none"})
        eval_time: 40h
        exp_samples:
          - {labels: '{alertname="M3ringDown"}', value: 1}
          - {labels: '{alertname="M3ringRestarting"}', value: 1}
          - {labels: '{alertname="M3ringRequestPanics"}', value: 1}
          - {labels: '{alertname="M3ringClockWrong"}', value: 1}
          - {labels: '{alertname="M3ringConnectionsRefused"}', value: 1}
          - {labels: '{alertname="M3ringWithoutIoUring"}', value: 1}
          - {labels: '{alertname="M3ringDiskFullSoon"}', value: 1}
          - {labels: '{alertname="M3ringDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="M3ringDamage"}', value: 1}
          - {labels: '{alertname="M3ringFlushFails"}', value: 1}
          - {labels: '{alertname="M3ringFlushHangs"}', value: 1}
          - {labels: '{alertname="M3ringFilesMissing"}', value: 1}
          - {labels: '{alertname="M3ringWebConfigBad"}', value: 1}
          - {labels: '{alertname="M3ringRelabelConfigBad"}', value: 1}
          - {labels: '{alertname="M3ringMemoryFull"}', value: 1}
          - {labels: '{alertname="M3ringDownsamplingBehind"}', value: 1}
          - {labels: '{alertname="M3ringDownsamplingStalled"}', value: 1}
          - {labels: '{alertname="M3ringDiskFull"}', value: 1}
          - {labels: '{alertname="M3ringWritesWithoutMemory"}', value: 1}
          - {labels: '{alertname="M3ringSamplesOutsideWindow"}', value: 1}
          - {labels: '{alertname="M3ringSeriesLimit"}', value: 1}
          - {labels: '{alertname="M3ringSamplesNotStored"}', value: 1}
          - {labels: '{alertname="M3ringQueriesRefused"}', value: 1}
          - {labels: '{alertname="M3ringSlowQueries"}', value: 1}
          - {labels: '{alertname="M3ringBackupOld"}', value: 1}
          - {labels: '{alertname="M3ringBackupFails"}', value: 1}
    alert_rule_test:
      - alertname: M3ringDiskNearlyFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: ill}
            exp_annotations:
              summary: "The disk of ill has 4.98% left."
              description: "Writes are rejected once it is full. Shorten a retention, delete unused series, or add disk space."
              runbook: docs/capacity-planning.md#disk
              runbook_url: http://localhost:7201/?view=docs&page=capacity-planning&section=disk

  - name: the nodes of a cluster
    interval: 1m
    input_series:
      # A healthy node, and a peer that restarts in five minutes.
      - {series: 'm3ring_peer_up{instance="well",peer="b"}', values: '1x10 0x4 1x50'}
      - {series: 'm3ring_peer_up{instance="well",peer="c"}', values: '1x60'}
      - {series: 'm3ring_cluster_unrecovered_loss{instance="well"}', values: '0x60'}
      - {series: 'm3ring_cluster_is_member{instance="well"}', values: '0x5 1x55'}
      - {series: 'm3ring_replica_behind_seconds{instance="well",peer="b"}', values: '1x10 60+60x4 1x50'}
      - {series: 'm3ring_etcd_stale_seconds{instance="well"}', values: '0+60x3 0x60'}
      - {series: 'm3ring_peer_clock_offset_seconds{instance="well",peer="c"}', values: '-0.2x60'}
      - {series: 'm3ring_read_hedges_total{instance="well",result="won"}', values: '0x10 500x50'}
      # Shards move to the peer that restarts, and to the node itself, with a pause for a large file.
      - {series: 'm3ring_peer_incoming_shards{instance="well",peer="b"}', values: '16x60'}
      - {series: 'm3ring_move_stalled_seconds{instance="well"}', values: '0x10 0+60x10 0x40'}
      # A node that is down, and to which nothing moves.
      - {series: 'm3ring_peer_incoming_shards{instance="left",peer="b"}', values: '0x60'}
      # Lag behind a node that is down does not fire a second alert.
      - {series: 'm3ring_peer_up{instance="left",peer="b"}', values: '0x60'}
      - {series: 'm3ring_replica_behind_seconds{instance="left",peer="b"}', values: '0+60x60'}
      # Reads that avoid a peer need no hedges.
      - {series: 'm3ring_peer_avoided{instance="avoiding",peer="b"}', values: '1x60'}
      # A node with every fault.
      - {series: 'm3ring_peer_up{instance="ill",peer="b"}', values: '0x60'}
      - {series: 'm3ring_peer_up{instance="ill",peer="c"}', values: '0x60'}
      - {series: 'm3ring_peer_up{instance="ill",peer="d"}', values: '1x60'}
      - {series: 'm3ring_cluster_unrecovered_loss{instance="ill"}', values: '0x10 1x50'}
      - {series: 'm3ring_cluster_is_member{instance="ill"}', values: '0x60'}
      - {series: 'm3ring_replica_behind_seconds{instance="ill",peer="d"}', values: '0+60x60'}
      - {series: 'm3ring_etcd_stale_seconds{instance="ill"}', values: '0+60x60'}
      - {series: 'm3ring_peer_clock_offset_seconds{instance="ill",peer="d"}', values: '-3x60'}
      - {series: 'm3ring_read_hedges_total{instance="ill",result="won"}', values: '0+60x60'}
      - {series: 'm3ring_peer_incoming_shards{instance="ill",peer="b"}', values: '16x60'}
      - {series: 'm3ring_move_stalled_seconds{instance="ill"}', values: '0+60x60'}
    promql_expr_test:
      - expr: group by (alertname, instance) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="M3ringPeerUnreachable",instance="left"}', value: 1}
          - {labels: '{alertname="M3ringPeerUnreachable",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringPeersUnreachable",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringUnrecoveredLoss",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringNotAMember",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringReplicaBehind",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringEtcdAway",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringClocksApart",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringReplicaSlow",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringReplicaSlow",instance="avoiding"}', value: 1}
          - {labels: '{alertname="M3ringMoveStuck",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringMoveTargetDown",instance="ill"}', value: 1}

  - name: the elections of shard sets
    interval: 1m
    input_series:
      # A pair that hands over in a rolling restart.
      - {series: 'm3ring_election_is_leader{instance="a",shard_set="1"}', values: '1x10 0x50'}
      - {series: 'm3ring_election_is_leader{instance="b",shard_set="1"}', values: '0x11 1x49'}
      - {series: 'm3ring_etcd_stale_seconds{instance="a"}', values: '0x60'}
      - {series: 'm3ring_etcd_stale_seconds{instance="b"}', values: '0x60'}
      - {series: 'm3ring_election_terms_total{instance="b"}', values: '0x11 1x49'}
      # An outage of etcd does not fire a second alert.
      - {series: 'm3ring_election_is_leader{instance="c",shard_set="2"}', values: '0x60'}
      - {series: 'm3ring_etcd_stale_seconds{instance="c"}', values: '1+1x60'}
      - {series: 'm3ring_election_is_leader{instance="ill",shard_set="3"}', values: '0x60'}
      - {series: 'm3ring_etcd_stale_seconds{instance="ill"}', values: '0x60'}
      - {series: 'm3ring_election_terms_total{instance="ill"}', values: '0+1x60'}
    promql_expr_test:
      - expr: group by (alertname, instance, shard_set) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="M3ringNoElectedLeader",shard_set="3"}', value: 1}
          - {labels: '{alertname="M3ringLeaderFlapping",instance="ill"}', value: 1}

  - name: other sites
    interval: 1m
    input_series:
      # A remote that restarts once, and one that no query needs.
      - {series: 'm3ring_remote_requests_total{instance="well",remote="eu"}', values: '0+60x60'}
      - {series: 'm3ring_remote_failures_total{instance="well",remote="eu"}', values: '0x20 100x39'}
      - {series: 'm3ring_remote_requests_total{instance="well",remote="idle"}', values: '5x60'}
      - {series: 'm3ring_remote_failures_total{instance="well",remote="idle"}', values: '5x60'}
      # A target that is down for eight minutes, and catches up.
      - {series: 'm3ring_forwarding_lag_seconds{instance="well",target="eu"}', values: '25x20 85+60x7 25x31'}
      - {series: 'm3ring_forwarding_rejected_samples_total{instance="well",target="eu"}', values: '7x60'}
      - {series: 'm3ring_remote_requests_total{instance="ill",remote="us"}', values: '0+60x60'}
      - {series: 'm3ring_remote_failures_total{instance="ill",remote="us"}', values: '0+30x60'}
      - {series: 'm3ring_forwarding_rejected_samples_total{instance="ill",target="us"}', values: '0+1x60'}
      - {series: 'm3ring_problems{instance="well",topic="sites"}', values: '0x20 1x10 0x28'}
      - {series: 'm3ring_problems{instance="ill",topic="sites"}', values: '1x60'}
      # A rolling restart changes one setting, and another one stays different.
      - {series: 'm3ring_setting_digest{instance="well",cluster_id="a",setting="ha.enabled"}', values: '1x10 2x49'}
      - {series: 'm3ring_setting_digest{instance="other",cluster_id="a",setting="ha.enabled"}', values: '1x25 2x34'}
      - {series: 'm3ring_setting_digest{instance="well",cluster_id="a",setting="ha.pairsMax"}', values: '1x60'}
      - {series: 'm3ring_setting_digest{instance="other",cluster_id="a",setting="ha.pairsMax"}', values: '2x60'}
      # The nodes of a cluster have the same lag, which fires one alert.
      - {series: 'm3ring_forwarding_lag_seconds{instance="ill",target="us"}', values: '25+60x60'}
      - {series: 'm3ring_forwarding_lag_seconds{instance="other",target="us"}', values: '25+60x60'}
    promql_expr_test:
      - expr: group by (alertname, instance, remote, target, setting) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="M3ringRemoteFails",instance="ill",remote="us"}', value: 1}
          - {labels: '{alertname="M3ringSetupProblem",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringSettingsDiffer",setting="ha.pairsMax"}', value: 1}
          - {labels: '{alertname="M3ringForwardingBehind",target="us"}', value: 1}
          - {labels: '{alertname="M3ringForwardingRejected",instance="ill",target="us"}', value: 1}

  - name: a node that is down is critical unless other nodes of its cluster are up
    interval: 1m
    input_series:
      # One node of a cluster.
      - {series: 'up{job="m3ring",instance="a"}', values: '1x10 0x20'}
      - {series: 'up{job="m3ring",instance="b"}', values: '1x30'}
      - {series: 'm3ring_setting_digest{job="m3ring",instance="a",cluster_id="one",setting="ha.enabled"}', values: '7x10 stale'}
      - {series: 'm3ring_setting_digest{job="m3ring",instance="b",cluster_id="one",setting="ha.enabled"}', values: '7x30'}
      # All nodes of another cluster.
      - {series: 'up{job="m3ring",instance="c"}', values: '1x10 0x20'}
      - {series: 'up{job="m3ring",instance="d"}', values: '1x10 0x20'}
      - {series: 'm3ring_setting_digest{job="m3ring",instance="c",cluster_id="two",setting="ha.enabled"}', values: '7x10 stale'}
      - {series: 'm3ring_setting_digest{job="m3ring",instance="d",cluster_id="two",setting="ha.enabled"}', values: '7x10 stale'}
      - {series: 'up{job="m3ring",instance="standalone"}', values: '1x10 0x20'}
    promql_expr_test:
      - expr: group by (alertname, instance, severity) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[30m]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="M3ringDown",instance="a",severity="warning"}', value: 1}
          - {labels: '{alertname="M3ringDown",instance="c",severity="critical"}', value: 1}
          - {labels: '{alertname="M3ringDown",instance="d",severity="critical"}', value: 1}
          - {labels: '{alertname="M3ringDown",instance="standalone",severity="critical"}', value: 1}

  - name: open files, logins, TLS, snapshots and queries
    interval: 1m
    input_series:
      - {series: 'm3ring_uptime_seconds{instance="well"}', values: '60+60x420'}
      - {series: 'process_open_fds{instance="well"}', values: '600x420'}
      - {series: 'process_max_fds{instance="well"}', values: '1024x420'}
      # A process that is not m3ring.
      - {series: 'process_open_fds{instance="other"}', values: '1000x420'}
      - {series: 'process_max_fds{instance="other"}', values: '1024x420'}
      # Someone mistypes a password, and a load balancer checks the port.
      - {series: 'm3ring_login_failures_total{instance="well",reason="wrong"}', values: '0x20 30x400'}
      - {series: 'm3ring_tls_handshake_failures_total{instance="well",reason="closed"}', values: '0+30x420'}
      - {series: 'm3ring_tls_handshake_failures_total{instance="well",reason="refused"}', values: '0x20 30x400'}
      # The snapshot of a backup that takes two hours.
      - {series: 'm3ring_snapshots_held_bytes{instance="well"}', values: '0x20 200x120 0x280'}
      - {series: 'm3ring_disk_total_bytes{instance="well"}', values: '1000x420'}
      # One query in a hundred fails; on a node that is hardly queried, one in five minutes.
      - {series: 'coordinator_fetch_errors{instance="well"}', values: '0+2x420'}
      - {series: 'coordinator_fetch_success{instance="well"}', values: '0+200x420'}
      - {series: 'coordinator_fetch_errors{instance="quiet"}', values: '0+0.2x420'}
      - {series: 'coordinator_fetch_success{instance="quiet"}', values: '0x420'}
      - {series: 'm3ring_uptime_seconds{instance="ill"}', values: '60+60x420'}
      - {series: 'process_open_fds{instance="ill"}', values: '900x420'}
      - {series: 'process_max_fds{instance="ill"}', values: '1024x420'}
      - {series: 'm3ring_login_failures_total{instance="ill",reason="wrong"}', values: '0+4x420'}
      - {series: 'm3ring_tls_handshake_failures_total{instance="ill",reason="refused"}', values: '0+4x420'}
      - {series: 'm3ring_snapshots_held_bytes{instance="ill"}', values: '200x420'}
      - {series: 'm3ring_disk_total_bytes{instance="ill"}', values: '1000x420'}
      - {series: 'coordinator_fetch_errors{instance="ill"}', values: '0+4x420'}
      - {series: 'coordinator_fetch_success{instance="ill"}', values: '0+20x420'}
    promql_expr_test:
      - expr: group by (alertname, instance) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[7h]))
        eval_time: 7h
        exp_samples:
          - {labels: '{alertname="M3ringOpenFilesHigh",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringLoginsFail",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringTlsHandshakesFail",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringSnapshotsHoldSpace",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringQueriesFail",instance="ill"}', value: 1}

  - name: writes that fail
    interval: 1m
    input_series:
      # No quorum for a minute.
      - {series: 'm3ring_write_requests_total{instance="well",result="ok"}', values: '0+60x20 1200+60x39'}
      - {series: 'm3ring_write_requests_total{instance="well",result="error"}', values: '0x20 60x39'}
      - {series: 'coordinator_write_errors{instance="well",type="retryable"}', values: '0x20 6000x39'}
      # Each request has an invalid sample.
      - {series: 'm3ring_write_requests_total{instance="invalid",result="ok"}', values: '0x60'}
      - {series: 'm3ring_write_requests_total{instance="invalid",result="error"}', values: '0+60x60'}
      - {series: 'coordinator_write_errors{instance="invalid",type="bad_request"}', values: '0+60x60'}
      - {series: 'coordinator_write_errors{instance="invalid",type="retryable"}', values: '0x60'}
      - {series: 'm3ring_write_requests_total{instance="ill",result="ok"}', values: '0+10x60'}
      - {series: 'm3ring_write_requests_total{instance="ill",result="error"}', values: '0+50x60'}
      - {series: 'coordinator_write_errors{instance="ill",type="retryable"}', values: '0+5000x60'}
    promql_expr_test:
      - expr: group by (alertname, instance) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="M3ringWritesFail",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringSamplesNotStored",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringSamplesNotStored",instance="invalid"}', value: 1}

  - name: a node that receives nothing
    interval: 1m
    input_series:
      - {series: 'm3ring_samples_stored_total{job="m3ring",instance="well",namespace="default"}', values: '0+600x180'}
      - {series: 'm3ring_samples_stored_total{job="m3ring",instance="well",namespace="former"}', values: '0+600x60 36000x119'}
      - {series: 'm3ring_samples_stored_total{job="m3ring",instance="new",namespace="default"}', values: '0x180'}
      - {series: 'm3ring_samples_stored_total{job="m3ring",instance="hourly",namespace="default"}', values: '0x9 500x59 1000x59 1500x50'}
      # A node that was removed from its cluster, and still runs.
      - {series: 'm3ring_samples_stored_total{job="m3ring",instance="removed",namespace="default"}', values: '0+600x90 54000x89'}
      - {series: 'm3ring_cluster_shards{job="m3ring",instance="removed",state="available"}', values: '64x90 0x89'}
      - {series: 'm3ring_samples_stored_total{job="m3ring",instance="ill",namespace="default"}', values: '0+600x90 54000x89'}
      - {series: 'm3ring_samples_stored_total{job="m3ring",instance="replica",namespace="default"}', values: '0+600x90 54000x89'}
      - {series: 'm3ring_cluster_shards{job="m3ring",instance="replica",state="available"}', values: '64x180'}
      - {series: 'm3ring_cluster_shards{job="m3ring",instance="replica",state="leaving"}', values: '0x180'}
    promql_expr_test:
      - expr: group by (alertname, instance) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[3h]))
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="M3ringNoSamples",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringNoSamples",instance="replica"}', value: 1}

  - name: series churn
    interval: 1m
    input_series:
      # 100,000 series at 15 s, which a deployment replaces all at once. The old ones are evicted later.
      - {series: 'm3ring_series{instance="well",namespace="default"}', values: '100000x30 200000x60 100000x88'}
      - {series: 'm3ring_series_left_total{instance="well"}', values: '0x91 100000x88'}
      - {series: 'm3ring_samples_stored_total{instance="well",namespace="default"}', values: '0+400000x180'}
      # A few series that each get one sample.
      - {series: 'm3ring_series{instance="small",namespace="default"}', values: '0+10x180'}
      - {series: 'm3ring_series_left_total{instance="small"}', values: '0x180'}
      - {series: 'm3ring_samples_stored_total{instance="small",namespace="default"}', values: '0+10x180'}
      - {series: 'm3ring_series{instance="growing",namespace="default"}', values: '100000+40000x180'}
      - {series: 'm3ring_series_left_total{instance="growing"}', values: '0x180'}
      - {series: 'm3ring_samples_stored_total{instance="growing",namespace="default"}', values: '0+440000x180'}
      # Evictions keep the number of series in memory level.
      - {series: 'm3ring_series{instance="level",namespace="default"}', values: '500000x180'}
      - {series: 'm3ring_series_left_total{instance="level"}', values: '0+40000x180'}
      - {series: 'm3ring_samples_stored_total{instance="level",namespace="default"}', values: '0+440000x180'}
    promql_expr_test:
      - expr: group by (alertname, instance) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[3h]))
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="M3ringSeriesChurn",instance="growing"}', value: 1}
          - {labels: '{alertname="M3ringSeriesChurn",instance="level"}', value: 1}

  - name: HA pairs and relabeling
    interval: 1m
    input_series:
      # etcd restarts, and 50 pairs are restarted within 25 minutes.
      - {series: 'm3ring_ha_store_unavailable{job="well",instance="well"}', values: '0x9 1x2 0x77'}
      - {series: 'm3ring_ha_failovers_total{job="well",instance="well"}', values: '0+4x25 100x64'}
      # The rules keep a hundredth of the samples.
      - {series: 'coordinator_write_success{job="well",instance="well"}', values: '0+10x90'}
      - {series: 'm3ring_relabel_dropped_samples_total{job="well",instance="well"}', values: '0+990x90'}
      # A node whose only sender is meant to be dropped, and one to which nothing is sent.
      - {series: 'coordinator_write_success{job="well",instance="other"}', values: '0x90'}
      - {series: 'm3ring_relabel_dropped_samples_total{job="well",instance="other"}', values: '0+1000x90'}
      - {series: 'coordinator_write_success{job="idle",instance="idle"}', values: '0x90'}
      - {series: 'm3ring_relabel_dropped_samples_total{job="idle",instance="idle"}', values: '0x90'}
      - {series: 'm3ring_ha_store_unavailable{job="ill",instance="ill"}', values: '1x90'}
      # Two nodes record the failovers of a pair, which fires one alert.
      - {series: 'm3ring_ha_failovers_total{job="ill",instance="ill"}', values: '0+0.2x90'}
      - {series: 'm3ring_ha_failovers_total{job="ill",instance="other"}', values: '0+0.2x90'}
      - {series: 'coordinator_write_success{job="ill",instance="ill"}', values: '500x90'}
      - {series: 'm3ring_relabel_dropped_samples_total{job="ill",instance="ill"}', values: '0+1000x90'}
      - {series: 'm3ring_problems{job="ill",instance="ill",topic="relabeling"}', values: '1x90'}
    promql_expr_test:
      - expr: group by (alertname, job, instance) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[90m]))
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="M3ringHaStoreUnavailable",job="ill",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringHaFlapping",job="ill"}', value: 1}
          - {labels: '{alertname="M3ringRelabelDropsAll",job="ill"}', value: 1}
          - {labels: '{alertname="M3ringSetupProblem",job="ill",instance="ill"}', value: 1}

  - name: Carbon, StatsD and m3msg
    interval: 1m
    input_series:
      # Losses from long ago, one malformed line in a thousand, and messages that are sent again after a moment.
      - {series: 'm3ring_lines_lost_total{instance="well"}', values: '5x60'}
      - {series: 'm3ring_lines_packets_shed_total{instance="well"}', values: '5x60'}
      - {series: 'm3ring_lines_taken_total{instance="well"}', values: '0+1000x60'}
      - {series: 'm3ring_lines_malformed_total{instance="well"}', values: '0+1x60'}
      - {series: 'm3ring_m3msg_rejected_total{instance="well"}', values: '5x60'}
      - {series: 'm3ring_m3msg_unacknowledged_total{instance="well"}', values: '0x19 100x40'}
      # A node without these listeners.
      - {series: 'm3ring_lines_taken_total{instance="without"}', values: '0x60'}
      - {series: 'm3ring_lines_malformed_total{instance="without"}', values: '0x60'}
      - {series: 'm3ring_lines_lost_total{instance="ill"}', values: '0x20 3x39'}
      - {series: 'm3ring_lines_packets_shed_total{instance="ill"}', values: '0x60'}
      - {series: 'm3ring_lines_taken_total{instance="ill"}', values: '0+1000x60'}
      - {series: 'm3ring_lines_malformed_total{instance="ill"}', values: '0+50x60'}
      - {series: 'm3ring_m3msg_rejected_total{instance="ill"}', values: '0x20 3x39'}
      - {series: 'm3ring_m3msg_unacknowledged_total{instance="ill"}', values: '0+100x60'}
      - {series: 'm3ring_lines_lost_total{instance="overloaded"}', values: '0x60'}
      - {series: 'm3ring_lines_packets_shed_total{instance="overloaded"}', values: '0+10x60'}
    promql_expr_test:
      - expr: group by (alertname, instance) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="M3ringLinesLost",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringLinesMalformed",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringM3msgRejected",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringM3msgNotStored",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringLinesLost",instance="overloaded"}', value: 1}

  - name: repair, and backups by a cron job
    interval: 5m
    input_series:
      - {series: 'm3ring_repair_sweeps_total{instance="well"}', values: '0+5x480'}
      - {series: 'm3ring_uptime_seconds{instance="well"}', values: '300+300x480'}
      - {series: 'm3ring_replica_behind_seconds{instance="well",peer="b"}', values: '0x480'}
      - {series: 'm3ring_repair_sweeps_total{instance="disabled"}', values: '0x480'}
      - {series: 'm3ring_uptime_seconds{instance="disabled"}', values: '300+300x480'}
      - {series: 'm3ring_replica_behind_seconds{instance="disabled",peer="b"}', values: '0x480'}
      - {series: 'm3ring_repair_sweeps_total{instance="alone"}', values: '9x480'}
      - {series: 'm3ring_uptime_seconds{instance="alone"}', values: '300+300x480'}
      - {series: 'm3ring_repair_sweeps_total{instance="ill"}', values: '0+5x20 100x459'}
      - {series: 'm3ring_uptime_seconds{instance="ill"}', values: '300+300x480'}
      - {series: 'm3ring_replica_behind_seconds{instance="ill",peer="b"}', values: '0x480'}
      # node_exporter's textfile collector has the time of the last `m3ring backup`.
      - {series: 'm3ring_backup_last_success_timestamp_seconds{job="node",instance="cron"}', values: '60x480'}
    promql_expr_test:
      - expr: group by (alertname, instance) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[40h]))
        eval_time: 40h
        exp_samples:
          - {labels: '{alertname="M3ringRepairStalled",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringBackupOld",instance="cron"}', value: 1}

  - name: certificates
    interval: 1m
    input_series:
      # Eight days; six days; ten minutes; six days, and after half an hour 90.
      - {series: 'm3ring_tls_certificate_expiry_timestamp_seconds{instance="well"}', values: '691200x60'}
      - {series: 'm3ring_tls_certificate_expiry_timestamp_seconds{instance="ill"}', values: '518400x60'}
      - {series: 'm3ring_tls_certificate_expiry_timestamp_seconds{instance="expired"}', values: '600x60'}
      - {series: 'm3ring_tls_certificate_expiry_timestamp_seconds{instance="renewed"}', values: '518400x30 7776000x29'}
    promql_expr_test:
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing",severity!="none"})
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="M3ringCertificateExpires",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringCertificateExpires",instance="expired"}', value: 1}

  - name: rules and notifications
    interval: 1m
    input_series:
      # Each fault passes within minutes.
      - {series: 'm3ring_rule_evaluation_failures_total{instance="well",rule_group="f;g"}', values: '0x20 2x39'}
      - {series: 'm3ring_rule_group_iterations_missed_total{instance="well",rule_group="f;g"}', values: '0x20 2x39'}
      - {series: 'm3ring_rule_files_are_good{instance="well"}', values: '1x20 0x4 1x34'}
      - {series: 'm3ring_problems{instance="well",topic="rules"}', values: '0x20 1x4 0x34'}
      - {series: 'm3ring_notifications_sent_total{instance="well",alertmanager="a"}', values: '0+2x60'}
      - {series: 'm3ring_notifications_errors_total{instance="well",alertmanager="a"}', values: '0x20 2x39'}
      - {series: 'm3ring_notifications_dropped_total{instance="well",alertmanager="a"}', values: '3x60'}
      # These last.
      - {series: 'm3ring_rule_evaluation_failures_total{instance="ill",rule_group="f;g"}', values: '0+1x60'}
      - {series: 'm3ring_rule_group_iterations_missed_total{instance="ill",rule_group="f;g"}', values: '0+1x60'}
      - {series: 'm3ring_rule_files_are_good{instance="ill"}', values: '0x60'}
      - {series: 'm3ring_problems{instance="ill",topic="rules"}', values: '1x60'}
      - {series: 'm3ring_notifications_sent_total{instance="idle",alertmanager="a"}', values: '0x60'}
      - {series: 'm3ring_notifications_errors_total{instance="idle",alertmanager="a"}', values: '0x60'}
      - {series: 'm3ring_notifications_sent_total{instance="one-down",alertmanager="a"}', values: '0+6x60'}
      - {series: 'm3ring_notifications_errors_total{instance="one-down",alertmanager="a"}', values: '0+6x60'}
      - {series: 'm3ring_notifications_sent_total{instance="one-down",alertmanager="b"}', values: '0+1x60'}
      - {series: 'm3ring_notifications_errors_total{instance="one-down",alertmanager="b"}', values: '0x60'}
      - {series: 'm3ring_problems{instance="one-down",topic="rules"}', values: '1x60'}
      - {series: 'm3ring_notifications_sent_total{instance="both-down",alertmanager="a"}', values: '0+6x60'}
      - {series: 'm3ring_notifications_errors_total{instance="both-down",alertmanager="a"}', values: '0+6x60'}
      - {series: 'm3ring_notifications_sent_total{instance="both-down",alertmanager="b"}', values: '0+1x60'}
      - {series: 'm3ring_notifications_errors_total{instance="both-down",alertmanager="b"}', values: '0+1x60'}
      - {series: 'm3ring_problems{instance="both-down",topic="rules"}', values: '1x60'}
      - {series: 'm3ring_problems{instance="both-down",topic="ha"}', values: '1x60'}
      - {series: 'm3ring_notifications_dropped_total{instance="full",alertmanager="a"}', values: '0+9x60'}
      - {series: 'm3ring_problems{instance="full",topic="rules"}', values: '1x60'}
      - {series: 'm3ring_notifications_invalid_total{instance="relabeling"}', values: '0x20 1x39'}
      - {series: 'm3ring_problems{instance="no-alertmanager",topic="rules"}', values: '1x60'}
      - {series: 'm3ring_rule_files_are_good{instance="no-alertmanager"}', values: '1x60'}
    promql_expr_test:
      - expr: group by (alertname, instance, topic) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="M3ringRuleEvaluationsFail",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringRuleEvaluationsMissed",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringRuleFilesBad",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringNotificationsFail",instance="one-down"}', value: 1}
          - {labels: '{alertname="M3ringNotificationsFail",instance="both-down"}', value: 1}
          - {labels: '{alertname="M3ringAllNotificationsFail",instance="both-down"}', value: 1}
          - {labels: '{alertname="M3ringNotificationsDropped",instance="full"}', value: 1}
          - {labels: '{alertname="M3ringNotificationsDropped",instance="relabeling"}', value: 1}
          - {labels: '{alertname="M3ringSetupProblem",instance="both-down",topic="ha"}', value: 1}
          - {labels: '{alertname="M3ringSetupProblem",instance="no-alertmanager",topic="rules"}', value: 1}
  - name: a tenant near or beyond a limit has one alert for all nodes
    interval: 1m
    input_series:
      # Just below the threshold, but for a short peak.
      - {series: 'm3ring_tenant_usage{instance="a",tenant="well",name="ingestion_rate"}', values: '79x20 120x4 79x34'}
      - {series: 'm3ring_tenant_limit{instance="a",tenant="well",name="ingestion_rate"}', values: '100x60'}
      - {series: 'm3ring_tenant_limit{instance="a",tenant="well",name="query_weight"}', values: '1x60'}
      - {series: 'm3ring_tenant_discarded_samples_total{instance="a",tenant="well",reason="rate_limited"}', values: '0x22 500x37'}
      - {series: 'm3ring_tenants_config_is_good{instance="well"}', values: '1x20 0x4 1x34'}
      - {series: 'm3ring_tenants_suspended{instance="a",cluster="well"}', values: '0x20 3x4 0x34'}
      # These last.
      - {series: 'm3ring_tenant_usage{instance="a",pod="a",tenant="ill",name="max_global_series_per_user"}', values: '800x60'}
      - {series: 'm3ring_tenant_limit{instance="a",pod="a",tenant="ill",name="max_global_series_per_user"}', values: '1000x60'}
      - {series: 'm3ring_tenant_usage{instance="b",pod="b",tenant="ill",name="max_global_series_per_user"}', values: '800x60'}
      - {series: 'm3ring_tenant_limit{instance="b",pod="b",tenant="ill",name="max_global_series_per_user"}', values: '1000x60'}
      - {series: 'm3ring_tenant_discarded_samples_total{instance="a",tenant="ill",reason="per_metric_series_limit"}', values: '0+4x60'}
      - {series: 'm3ring_tenant_discarded_samples_total{instance="b",tenant="ill",reason="per_metric_series_limit"}', values: '0+4x60'}
      - {series: 'm3ring_tenants_suspended{instance="a",cluster="ill"}', values: '3x60'}
      - {series: 'm3ring_tenants_config_is_good{instance="ill"}', values: '0x60'}
      - {series: 'm3ring_problems{instance="ill",topic="tenants"}', values: '1x60'}
      - {series: 'm3ring_tenants_config_is_good{instance="ignored-header"}', values: '1x60'}
      - {series: 'm3ring_problems{instance="ignored-header",topic="tenants"}', values: '1x60'}
    promql_expr_test:
      - expr: group without (alertstate, severity) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="M3ringTenantNearLimit",tenant="ill",name="max_global_series_per_user"}', value: 1}
          - {labels: '{alertname="M3ringTenantSamplesDiscarded",tenant="ill",reason="per_metric_series_limit"}', value: 1}
          - {labels: '{alertname="M3ringTenantLimitsSuspended",cluster="ill"}', value: 1}
          - {labels: '{alertname="M3ringTenantsConfigBad",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringSetupProblem",instance="ignored-header",topic="tenants"}', value: 1}
  - name: retention rules that do not take effect
    interval: 1m
    input_series:
      - {series: 'm3ring_retention_change_pending{instance="a",cluster="well"}', values: '0x20 1x9 0x389'}
      - {series: 'm3ring_retention_waiting_bytes{instance="well"}', values: '300x120 40x299'}
      - {series: 'm3ring_disk_total_bytes{instance="well"}', values: '1000x420'}
      - {series: 'm3ring_retention_change_pending{instance="a",cluster="ill"}', values: '1x420'}
      - {series: 'm3ring_retention_change_pending{instance="b",cluster="ill"}', values: '1x420'}
      - {series: 'm3ring_problems{instance="b",cluster="ill",topic="retention"}', values: '1x420'}
      - {series: 'm3ring_retention_waiting_bytes{instance="ill"}', values: '60x420'}
      - {series: 'm3ring_disk_total_bytes{instance="ill"}', values: '1000x420'}
      - {series: 'm3ring_retention_change_pending{instance="no-namespace"}', values: '0x420'}
      - {series: 'm3ring_problems{instance="no-namespace",topic="retention"}', values: '1x420'}
    promql_expr_test:
      - expr: group without (alertstate, severity) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[7h]))
        eval_time: 7h
        exp_samples:
          - {labels: '{alertname="M3ringRetentionChangePending",cluster="ill"}', value: 1}
          - {labels: '{alertname="M3ringRetentionAwaitsDownsampling",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringSetupProblem",instance="no-namespace",topic="retention"}', value: 1}
  - name: a bucket that fails, falls behind or loses objects
    interval: 1m
    input_series:
      # A few retries, an outage of four minutes, and marks that do not exist.
      - {series: 'm3ring_bucket_requests_total{instance="well",op="get",result="success"}', values: '0+100x120'}
      - {series: 'm3ring_bucket_requests_total{instance="well",op="get",result="failure"}', values: '0+5x120'}
      - {series: 'm3ring_bucket_requests_total{instance="well",op="put",result="success"}', values: '1x60 2x59'}
      - {series: 'm3ring_bucket_requests_total{instance="well",op="put",result="failure"}', values: '0x20 9+9x3 36x95'}
      - {series: 'm3ring_bucket_requests_total{instance="well",op="head",result="not_found"}', values: '0+9x120'}
      - {series: 'm3ring_bucket_requests_total{instance="well",op="head",result="failure"}', values: '0x120'}
      - {series: 'm3ring_bucket_requests_total{instance="well",op="list",result="failure"}', values: '0x120'}
      - {series: 'm3ring_bucket_backlog_seconds{instance="well"}', values: '0+60x120'}
      - {series: 'm3ring_bucket_missing_objects{instance="well"}', values: '0x120'}
      - {series: 'm3ring_bucket_stale_claims{instance="well",cluster="well"}', values: '0x120'}
      # Reads succeed, and far outnumber the uploads.
      - {series: 'm3ring_bucket_requests_total{instance="full",op="get",result="success"}', values: '0+1000x120'}
      - {series: 'm3ring_bucket_requests_total{instance="full",op="get",result="failure"}', values: '0x120'}
      - {series: 'm3ring_bucket_requests_total{instance="full",op="put",result="failure"}', values: '0+3x120'}
      - {series: 'm3ring_bucket_requests_total{instance="ill",op="get",result="failure"}', values: '0+3x120'}
      - {series: 'm3ring_bucket_requests_total{instance="ill",op="put",result="failure"}', values: '0+3x120'}
      - {series: 'm3ring_bucket_backlog_seconds{instance="ill"}', values: '86000+60x120'}
      - {series: 'm3ring_bucket_missing_objects{instance="ill"}', values: '0x100 2x19'}
      - {series: 'm3ring_bucket_stale_claims{instance="a",cluster="ill"}', values: '1x120'}
      - {series: 'm3ring_bucket_stale_claims{instance="b",cluster="ill"}', values: '1x120'}
    promql_expr_test:
      - expr: group without (alertstate) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[2h]))
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="M3ringBucketRequestsFail",instance="full",severity="warning"}', value: 1}
          - {labels: '{alertname="M3ringBucketRequestsFail",instance="ill",severity="warning"}', value: 1}
          - {labels: '{alertname="M3ringBucketBacklog",instance="ill",severity="warning"}', value: 1}
          - {labels: '{alertname="M3ringBucketObjectsMissing",instance="ill",severity="critical"}', value: 1}
          - {labels: '{alertname="M3ringBucketStaleClaims",cluster="ill",severity="warning"}', value: 1}

  - name: scraping
    interval: 1m
    input_series:
      - {series: 'm3ring_scrape_config_is_good{instance="well"}', values: '1x120'}
      - {series: 'm3ring_scrape_config_is_good{instance="ill"}', values: '0x120'}
      - {series: 'm3ring_scrapes_dropped_total{instance="well"}', values: '0x120'}
      - {series: 'm3ring_scrapes_dropped_total{instance="ill"}', values: '0x120'}
      - {series: 'm3ring_scrape_rejected_samples_total{instance="well"}', values: '0x120'}
      - {series: 'm3ring_scrape_rejected_samples_total{instance="ill"}', values: '0+5x120'}
      - {series: 'm3ring_scrapes_through_peers_total{instance="well"}', values: '0x60 20x59'}
      - {series: 'm3ring_scrapes_through_peers_total{instance="ill"}', values: '0+4x120'}
    promql_expr_test:
      - expr: group without (alertstate) (count_over_time(ALERTS{alertstate="firing",severity!="none"}[2h]))
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="M3ringScrapeConfigBad",instance="ill",severity="warning"}', value: 1}
          - {labels: '{alertname="M3ringScrapesNotStored",instance="ill",severity="warning"}', value: 1}
          - {labels: '{alertname="M3ringScrapesThroughPeers",instance="ill",severity="warning"}', value: 1}
