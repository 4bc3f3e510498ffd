# Tests of alerts.yaml: `promtool test rules alerts.test.yaml`. Each alert fires on the series of its cause, and does
# not fire just below its threshold. Instances named `ok` are below the threshold.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: KvnodeDown fires after 2 minutes
    interval: 1m
    input_series:
      - {series: 'up{job="kvnode",instance="a"}', values: '0x10'}
      - {series: 'up{job="kvnode",instance="ok"}', values: '0 0 1x8'}
      - {series: 'up{job="other",instance="ok"}', values: '0x10'}
    promql_expr_test:
      - {expr: &firing 'count by (alertname, instance, node) (ALERTS{alertstate="firing",alertname!="KvnodeNoTargets"})', eval_time: 1m}
      - expr: *firing
        eval_time: 2m
        exp_samples: [{labels: '{alertname="KvnodeDown",instance="a"}', value: 1}]

  - name: KvnodeNoLeader fires after 1 minute
    interval: 30s
    input_series:
      - {series: 'kvnode_ready{job="kvnode",instance="a"}', values: '0x10'}
      - {series: 'kvnode_ready{job="kvnode",instance="ok"}', values: '0 0 1x8'}
    promql_expr_test:
      - {expr: *firing, eval_time: 30s}
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="KvnodeNoLeader",instance="a"}', value: 1}]

  - name: KvnodeUnreachable fires after 5 minutes if no node of the job is down
    interval: 1m
    input_series:
      - {series: 'up{job="kvnode",instance="a"}', values: '1x10'}
      - {series: 'kvnode_peer_reachable{job="kvnode",instance="a",node="2"}', values: '0x10'}
      - {series: 'kvnode_peer_reachable{job="kvnode",instance="a",node="3"}', values: '0x4 1x5'}
      - {series: 'up{job="kvnode-2",instance="ok"}', values: '1x10'}
      - {series: 'up{job="kvnode-2",instance="b"}', values: '0x10'}
      - {series: 'kvnode_peer_reachable{job="kvnode-2",instance="ok",node="2"}', values: '0x10'}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: [{labels: '{alertname="KvnodeDown",instance="b"}', value: 1}]
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="KvnodeDown",instance="b"}', value: 1}
          - {labels: '{alertname="KvnodeUnreachable",instance="a",node="2"}', value: 1}

  - name: KvnodeBehind fires after 15 minutes
    interval: 1m
    input_series:
      - {series: 'kvnode_behind{job="kvnode",instance="a"}', values: '1x20'}
      - {series: 'kvnode_behind{job="kvnode",instance="ok"}', values: '1x13 0 1x5'}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m}
      - expr: *firing
        eval_time: 15m
        exp_samples: [{labels: '{alertname="KvnodeBehind",instance="a"}', value: 1}]

  # Nodes without that metric. `a` has stopped at entry 100. `ok` is 5 minutes behind the leader, but not more.
  - name: KvnodeBehind fires after 15 minutes without the entries of 5 minutes ago
    interval: 1m
    input_series:
      - {series: 'kvnode_applied_index{job="kvnode",instance="leader"}', values: '100+10x40'}
      - {series: 'kvnode_applied_index{job="kvnode",instance="ok"}', values: '100x5 110+10x34'}
      - {series: 'kvnode_applied_index{job="kvnode",instance="a"}', values: '100x40'}
      - {series: 'kvnode_applied_index{job="kvnode-2",instance="ok"}', values: '1x40'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m}
      - expr: *firing
        eval_time: 21m
        exp_samples: [{labels: '{alertname="KvnodeBehind",instance="a"}', value: 1}]
      - expr: *firing
        eval_time: 40m
        exp_samples: [{labels: '{alertname="KvnodeBehind",instance="a"}', value: 1}]

  # The kind changes from disk-low to disk-full, and the alert continues.
  - name: KvnodeDiskFull fires after 1 minute
    interval: 1m
    input_series:
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="disk-low"}', values: '1 stale'}
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="disk-full"}', values: '_ 1x5'}
      - {series: 'kvnode_problem{job="kvnode",instance="ok",node="2",kind="disk-low"}', values: '1 stale'}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m}
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="KvnodeDiskFull",instance="a",node="1"}', value: 1}]

  - name: KvnodeDiskFull fires if only long values are refused
    interval: 1m
    input_series:
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="disk-tight"}', values: '1x5'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="KvnodeDiskFull",instance="a",node="1"}', value: 1}]

  - name: KvnodeDamaged fires after 5 minutes, and only for damage
    interval: 1m
    input_series:
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="damaged"}', values: '1x5'}
      - {series: 'kvnode_problem{job="kvnode",instance="ok",node="2",kind="joining"}', values: '1x5'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="KvnodeDamaged",instance="a",node="1"}', value: 1}]

  # Per minute, `a` is throttled for 31 s and `ok` for 30 s.
  - name: KvnodeWritesStalled fires if writes are throttled for more than half of the time
    interval: 1m
    input_series:
      - {series: 'kvnode_stall_seconds_sum{job="kvnode",instance="a"}', values: '0+31x30'}
      - {series: 'kvnode_stall_seconds_sum{job="kvnode",instance="ok"}', values: '0+30x30'}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples: [{labels: '{alertname="KvnodeWritesStalled",instance="a"}', value: 1}]

  # `ok` has a queue, too, but applies entries. `ok-2` applies none, but its queue was empty once.
  - name: KvnodeWritesStalled fires if the disk does not complete a sync
    interval: 1m
    input_series:
      - {series: 'kvnode_log_waiting_bytes{job="kvnode",instance="a"}', values: '4096x30'}
      - {series: 'kvnode_applied_index{job="kvnode",instance="a"}', values: '100x30'}
      - {series: 'kvnode_log_waiting_bytes{job="kvnode",instance="ok"}', values: '4096x30'}
      - {series: 'kvnode_applied_index{job="kvnode",instance="ok"}', values: '70+1x30'}
      - {series: 'kvnode_log_waiting_bytes{job="kvnode",instance="ok-2"}', values: '4096x26 0 4096x3'}
      - {series: 'kvnode_applied_index{job="kvnode",instance="ok-2"}', values: '100x30'}
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples: [{labels: '{alertname="KvnodeWritesStalled",instance="a"}', value: 1}]

  # Of 100 requests per minute, 6 fail on `a` and 4 on `ok`. On `ok-2`, clients ask the wrong node.
  - name: KvnodeErrors fires after 5 minutes with more than 5 % of failed requests
    interval: 1m
    input_series:
      - {series: 'kvnode_request_seconds_count{job="kvnode",instance="a",service="kv",method="get",outcome="ok"}', values: '0+94x10'}
      - {series: 'kvnode_request_seconds_count{job="kvnode",instance="a",service="kv",method="get",outcome="corrupt"}', values: '0+3x10'}
      - {series: 'kvnode_request_seconds_count{job="kvnode",instance="a",service="kv",method="write",outcome="failed"}', values: '0+3x10'}
      - {series: 'kvnode_request_seconds_count{job="kvnode",instance="ok",service="kv",method="get",outcome="ok"}', values: '0+96x10'}
      - {series: 'kvnode_request_seconds_count{job="kvnode",instance="ok",service="kv",method="get",outcome="unavailable"}', values: '0+4x10'}
      - {series: 'kvnode_request_seconds_count{job="kvnode",instance="ok-2",service="kv",method="write",outcome="not_leader"}', values: '0+100x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m}
      - expr: *firing
        eval_time: 6m
        exp_samples: [{labels: '{alertname="KvnodeErrors",instance="a"}', value: 1}]

  # Of 100 syncs per minute, 2 take longer than 524 ms on `a`. On `ok`, one takes longer than 262 ms.
  - name: KvnodeSyncsSlow fires after 10 minutes
    interval: 1m
    input_series:
      - {series: 'kvnode_log_sync_seconds_bucket{job="kvnode",instance="a",le="0.262144"}', values: '0+98x20'}
      - {series: 'kvnode_log_sync_seconds_bucket{job="kvnode",instance="a",le="0.524288"}', values: '0+98x20'}
      - {series: 'kvnode_log_sync_seconds_bucket{job="kvnode",instance="a",le="1.048576"}', values: '0+100x20'}
      - {series: 'kvnode_log_sync_seconds_bucket{job="kvnode",instance="a",le="+Inf"}', values: '0+100x20'}
      - {series: 'kvnode_log_sync_seconds_bucket{job="kvnode",instance="ok",le="0.262144"}', values: '0+99x20'}
      - {series: 'kvnode_log_sync_seconds_bucket{job="kvnode",instance="ok",le="0.524288"}', values: '0+100x20'}
      - {series: 'kvnode_log_sync_seconds_bucket{job="kvnode",instance="ok",le="+Inf"}', values: '0+100x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m}
      - expr: *firing
        eval_time: 11m
        exp_samples: [{labels: '{alertname="KvnodeSyncsSlow",instance="a"}', value: 1}]

  - name: KvnodeClockWrong fires if a leader reports its clock
    interval: 1m
    input_series:
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="clock"}', values: '1x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m}
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="KvnodeClockWrong",instance="a",node="1"}', value: 1}]

  # The kind changes when the certificate expires, and the alert continues.
  - name: KvnodeCertificate fires after 5 minutes
    interval: 1m
    input_series:
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="certificate-expires"}', values: '1x2 stale'}
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="certificate-expired"}', values: '_x2 1x10'}
      - {series: 'kvnode_problem{job="kvnode",instance="b",node="3",kind="certificate-refused"}', values: '1x10'}
      - {series: 'kvnode_problem{job="kvnode",instance="ok",node="2",kind="joining"}', values: '1x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m}
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="KvnodeCertificate",instance="a",node="1"}', value: 1}
          - {labels: '{alertname="KvnodeCertificate",instance="b",node="3"}', value: 1}

  - name: KvnodeColdObjects fires at once, KvnodeColdStorageFails after 5 minutes
    interval: 1m
    input_series:
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="cold-unreachable"}', values: '1x9'}
      - {series: 'kvnode_problem{job="kvnode",instance="b",node="2",kind="cold-home"}', values: '1x9'}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: [{labels: '{alertname="KvnodeColdObjects",instance="b",node="2"}', value: 1}]
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="KvnodeColdObjects",instance="b",node="2"}', value: 1}
          - {labels: '{alertname="KvnodeColdStorageFails",instance="a",node="1"}', value: 1}

  - name: KvnodeValueDisk fires after 2 minutes, KvnodeRefillStuck after 45 minutes without progress
    interval: 1m
    input_series:
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="disk-absent"}', values: '1x9 stale'}
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="refill"}', values: '1x60'}
      - {series: 'kvnode_refill_fetched_bytes_total{job="kvnode",instance="a"}', values: '0x60'}
      - {series: 'kvnode_problem{job="kvnode",instance="b",node="2",kind="refill"}', values: '1x60'}
      - {series: 'kvnode_refill_fetched_bytes_total{job="kvnode",instance="b"}', values: '0x30 1+1000x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m}
      - expr: *firing
        eval_time: 2m
        exp_samples: [{labels: '{alertname="KvnodeValueDisk",instance="a",node="1"}', value: 1}]
      - {expr: *firing, eval_time: 44m}
      - expr: *firing
        eval_time: 45m
        exp_samples: [{labels: '{alertname="KvnodeRefillStuck",instance="a"}', value: 1}]

  - name: KvnodeDiskLow fires if puts may use less than 5 % of the value disks
    interval: 1m
    input_series:
      - {series: 'kvnode_put_margin_bytes{job="kvnode",instance="a"}', values: '99x15'}
      - {series: 'kvnode_value_disk_size_bytes{job="kvnode",instance="a",path="/d1"}', values: '1000x15'}
      - {series: 'kvnode_value_disk_size_bytes{job="kvnode",instance="a",path="/d2"}', values: '1000x15'}
      - {series: 'kvnode_put_margin_bytes{job="kvnode",instance="b"}', values: '99x15'}
      - {series: 'kvnode_value_disk_size_bytes{job="kvnode",instance="b",path="/d1"}', values: '1000x15'}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: [{labels: '{alertname="KvnodeDiskLow",instance="a"}', value: 1}]

  - name: KvnodeUploads fires after 5 minutes
    interval: 1m
    input_series:
      - {series: 'kvnode_problem{job="kvnode",instance="a",node="1",kind="uploads"}', values: '1x9'}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m}
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="KvnodeUploads",instance="a",node="1"}', value: 1}]

  - name: KvnodeQuota fires after 5 minutes at 90 %
    interval: 1m
    input_series:
      - {series: 'kvnode_bucket_used_bytes{job="kvnode",instance="a",bucket="shop"}', values: '90x9'}
      - {series: 'kvnode_bucket_quota_bytes{job="kvnode",instance="a",bucket="shop"}', values: '100x9'}
      - {series: 'kvnode_bucket_used_bytes{job="kvnode",instance="ok",bucket="logs"}', values: '89x9'}
      - {series: 'kvnode_bucket_quota_bytes{job="kvnode",instance="ok",bucket="logs"}', values: '100x9'}
    promql_expr_test:
      - {expr: *firing, eval_time: 4m}
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="KvnodeQuota",instance="a"}', value: 1}]

  - name: KvnodeUserExpires fires once for a job, after 15 minutes
    interval: 1m
    input_series:
      - {series: 'kvnode_users_expiring{job="kvnode",instance="a"}', values: '1x20'}
      - {series: 'kvnode_users_expiring{job="kvnode",instance="b"}', values: '1x20'}
      - {series: 'kvnode_users_expiring{job="kvnode-2",instance="ok"}', values: '0x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 14m}
      - expr: *firing
        eval_time: 15m
        exp_samples: [{labels: '{alertname="KvnodeUserExpires"}', value: 1}]

  - name: KvnodeOnHold fires after a minute, once for all nodes
    interval: 1m
    input_series:
      - {series: 'kvnode_on_hold{job="kvnode",instance="a"}', values: '1x20'}
      - {series: 'kvnode_on_hold{job="kvnode",instance="b"}', values: '1x20'}
      - {series: 'kvnode_on_hold{job="kvnode-2",instance="ok"}', values: '0x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 0m}
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="KvnodeOnHold"}', value: 1}]

  # The job of target 5d1c0e7a has stopped, and that of 00c0ffee has no period. Instance b lags for target 9b3f62d4.
  - name: KvnodeBackupLate fires 5 minutes after one and a half periods
    interval: 1m
    input_series:
      - {series: 'kvnode_backup_age_seconds{job="kvnode",instance="a",target="5d1c0e7a"}', values: '129600+60x10'}
      - {series: 'kvnode_backup_period_seconds{job="kvnode",instance="a",target="5d1c0e7a"}', values: '86400x10'}
      - {series: 'kvnode_backup_age_seconds{job="kvnode",instance="a",target="00c0ffee"}', values: '999999+60x10'}
      - {series: 'kvnode_backup_age_seconds{job="kvnode",instance="a",target="9b3f62d4"}', values: '0+60x10'}
      - {series: 'kvnode_backup_age_seconds{job="kvnode",instance="b",target="9b3f62d4"}', values: '999999+60x10'}
      - {series: 'kvnode_backup_period_seconds{job="kvnode",instance="a",target="9b3f62d4"}', values: '86400x10'}
    alert_rule_test:
      - {alertname: KvnodeBackupLate, eval_time: 5m}
      - alertname: KvnodeBackupLate
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvnode, target: 5d1c0e7a}
            exp_annotations:
              summary: "kvnode: no backup to target 5d1c0e7a has succeeded for 1d 12h 6m 0s."
              runbook_url: docs/runbook.md#kvnodebackuplate

  # Instance b is a deposed leader, which still has the feed "idle".
  - name: KvnodeFeed fires for a gap, and after 15 minutes of lag
    interval: 1m
    input_series:
      - {series: 'kvnode_feed_lag_seconds{job="kvnode",instance="a",feed="dead"}', values: '0+60x20'}
      - {series: 'kvnode_feed_gap{job="kvnode",instance="a",feed="dead"}', values: '0x20'}
      - {series: 'kvnode_feed_lag_seconds{job="kvnode",instance="a",feed="lost"}', values: '0+60x20'}
      - {series: 'kvnode_feed_gap{job="kvnode",instance="a",feed="lost"}', values: '1x20'}
      - {series: 'kvnode_feed_lag_seconds{job="kvnode",instance="a",feed="idle"}', values: '5x20'}
      - {series: 'kvnode_feed_lag_seconds{job="kvnode",instance="b",feed="idle"}', values: '0+60x20'}
    alert_rule_test:
      - alertname: KvnodeFeed
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvnode, feed: lost}
            exp_annotations:
              summary: "kvnode: the feed lost is over 15 minutes behind, or has lost changes."
              runbook_url: docs/runbook.md#kvnodefeed
      - alertname: KvnodeFeed
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvnode, feed: dead}
            exp_annotations:
              summary: "kvnode: the feed dead is over 15 minutes behind, or has lost changes."
              runbook_url: docs/runbook.md#kvnodefeed
          - exp_labels: {severity: critical, job: kvnode, feed: lost}
            exp_annotations:
              summary: "kvnode: the feed lost is over 15 minutes behind, or has lost changes."
              runbook_url: docs/runbook.md#kvnodefeed

  - name: KvnodeRestarts fires on the third restart within an hour
    interval: 1m
    input_series:
      - {series: 'kvnode_written_bytes_total{job="kvnode",instance="a",files="segments"}', values: '9 1 9 1 9 1 9x5'}
      - {series: 'kvnode_written_bytes_total{job="kvnode",instance="ok",files="segments"}', values: '9 1 9 1 9x7'}
    alert_rule_test:
      - alertname: KvnodeRestarts
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvnode, instance: a, files: segments}
            exp_annotations:
              summary: a has restarted 3 times within an hour.
              runbook_url: docs/runbook.md#kvnoderestarts

  - name: problems of members, groups and jobs fire after their times
    interval: 1m
    input_series:
      - {series: 'kvnode_problem{job="kvnode",instance="a",kind="keys-lost"}', values: '1x20'}
      - {series: 'kvnode_problem{job="kvnode",instance="a",kind="group-settings"}', values: '1x20'}
      - {series: 'kvnode_problem{job="kvnode",instance="a",kind="move-stuck"}', values: '1x20'}
      - {series: 'kvnode_problem{job="kvnode",instance="a",kind="stuck",node="2"}', values: '1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1m}
      - expr: *firing
        eval_time: 14m
        exp_samples: [{labels: '{alertname="KvnodeGroups",instance="a"}', value: 1}]
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="KvnodeGroups",instance="a"}', value: 1}
          - {labels: '{alertname="KvnodeGroupsDiffer",instance="a"}', value: 1}
          - {labels: '{alertname="KvnodeJobStuck",instance="a"}', value: 1}
          - {labels: '{alertname="KvnodeMembers",instance="a",node="2"}', value: 1}
