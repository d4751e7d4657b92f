# promtool test rules m3ring.test.yml: each alert on a node that is `well`, for which none may fire, and on one that is `ill`.
# A value `1+2x3` is a series 1 3 5 7; samples are a minute apart.
rule_files: [m3ring.yml]
evaluation_interval: 5m
tests:
  - name: a node that is healthy for two days fires no alert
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
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing"}[2d]))', eval_time: 48h, exp_samples: []}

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
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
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
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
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
      - expr: group by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[1h]))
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
      - expr: group by (alertname, instance, shard_set) (count_over_time(ALERTS{alertstate="firing"}[1h]))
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
      - expr: group by (alertname, instance, remote, target, setting) (count_over_time(ALERTS{alertstate="firing"}[1h]))
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="M3ringRemoteFails",instance="ill",remote="us"}', value: 1}
          - {labels: '{alertname="M3ringSetupProblem",instance="ill"}', value: 1}
          - {labels: '{alertname="M3ringSettingsDiffer",setting="ha.pairsMax"}', value: 1}
          - {labels: '{alertname="M3ringForwardingBehind",target="us"}', value: 1}
          - {labels: '{alertname="M3ringForwardingRejected",instance="ill",target="us"}', value: 1}
