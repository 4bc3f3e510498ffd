# Alert rules for kvnode. docs/runbook.md describes what to do for each alert.
#
# Each cluster needs its own scrape job, and its name must begin with `kvnode`. The rules compare the nodes of a job.
# `runbook_url` is relative: put the address before it at which you publish the documentation.
groups:
  - name: kvnode
    rules:
      - alert: KvnodeDown
        expr: up{job=~"kvnode.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer. The cluster tolerates fewer further failures."
          runbook_url: docs/runbook.md#kvnodedown

      # A node that has vanished from the list of targets, for example with its pod, has no value of `up`.
      - alert: KvnodeMissing
        expr: max by (job) (kvnode_members) > on (job) count by (job) (up{job=~"kvnode.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: Prometheus has fewer targets than the cluster has members."
          runbook_url: docs/runbook.md#kvnodemissing

      - alert: KvnodeNoTargets
        expr: absent(up{job=~"kvnode.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no kvnode target any more."
          runbook_url: docs/runbook.md#kvnodenotargets

      - alert: KvnodeNoLeader
        expr: kvnode_ready == 0 or max without (kind) (kvnode_problem{kind="no-quorum"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader with a majority. Writes and linearizable reads fail."
          runbook_url: docs/runbook.md#kvnodenoleader

      # A node that is down is reported by KvnodeDown or KvnodeMissing only.
      - alert: KvnodeUnreachable
        expr: >-
          (kvnode_peer_reachable == 0 or max without (kind) (kvnode_problem{kind="down"}) == 1) unless on (job) up == 0
          unless on (job) (max by (job) (kvnode_members) > on (job) count by (job) (up))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach node {{ $labels.node }}, although no node is down."
          runbook_url: docs/runbook.md#kvnodeunreachable

      # The second line is for nodes of versions that lack the metric.
      - alert: KvnodeBehind
        expr: >-
          kvnode_behind == 1 or
          (kvnode_applied_index < on (job) group_left () max by (job) (kvnode_applied_index offset 5m) unless kvnode_behind)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is behind, and not ready until it has caught up."
          runbook_url: docs/runbook.md#kvnodebehind

      - alert: KvnodeMembers
        expr: kvnode_problem{kind=~"behind|cloned|copy|distant|hangs|joining|refuses|replaced|stranger|stuck"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A member does not take part ({{ $labels.kind }}), reports {{ $labels.instance }}."
          runbook_url: docs/runbook.md#kvnodemembers

      # The leader of group 1 reports the problems of a store. A detached or replaced group also reports itself.
      - alert: KvnodeGroups
        expr: kvnode_problem{kind=~"group-down|group-detached|group-replaced|keys-lost|no-owner|two-owners"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Some keys of the store are not served ({{ $labels.kind }}), reports {{ $labels.instance }}."
          runbook_url: docs/runbook.md#kvnodegroups

      # A rolling restart with a new setting ends before this alert fires.
      - alert: KvnodeGroupsDiffer
        expr: kvnode_problem{kind="group-settings"} == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The groups of the store of {{ $labels.instance }} differ in tokens or limits."
          runbook_url: docs/runbook.md#kvnodegroupsdiffer

      - alert: KvnodeJobStuck
        expr: kvnode_problem{kind=~"cannot-move|lifecycle|move-behind|move-stuck"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Keys do not move or expire as they should ({{ $labels.kind }}), reports {{ $labels.instance }}."
          runbook_url: docs/runbook.md#kvnodejobstuck

      - alert: KvnodeDiskFull
        expr: max without (kind) (kvnode_problem{kind=~"disk-tight|disk-low|disk-full"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full. Puts may fail."
          runbook_url: docs/runbook.md#kvnodediskfull

      # At the first threshold, value GC is urgent, and the node gives up what it keeps for others.
      - alert: KvnodeDiskLow
        expr: >-
          kvnode_disk_available_bytes < 2 * kvnode_disk_needed_bytes or kvnode_disk_free_inodes < 1000
          or kvnode_put_margin_bytes < 0.05 * sum without (path) (kvnode_value_disk_size_bytes)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} runs low on free space or inodes. Puts still succeed."
          runbook_url: docs/runbook.md#kvnodedisklow

      - alert: KvnodeValueDisk
        expr: max without (kind) (kvnode_problem{kind=~"disk-absent|disk-failed"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A value disk of {{ $labels.instance }} is absent, or has failed. Other nodes serve its values."
          runbook_url: docs/runbook.md#kvnodevaluedisk

      # The refill of a large disk takes days, so only one without progress is an alert.
      - alert: KvnodeRefillStuck
        expr: >-
          max without (kind, node) (kvnode_problem{kind="refill"}) == 1
          unless increase(kvnode_refill_fetched_bytes_total[15m]) > 0
        for: 45m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lacks values, and does not fetch them from other nodes."
          runbook_url: docs/runbook.md#kvnoderefillstuck

      - alert: KvnodeGcPaused
        expr: kvnode_gc_paused == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Value GC of {{ $labels.instance }} is paused. Overwritten values keep their disk space."
          runbook_url: docs/runbook.md#kvnodegcpaused

      # The disk may be failing. Second part: a damaged manifest, or a file without live values, is no counted repair.
      - alert: KvnodeRepaired
        expr: >-
          sum without (of) (increase(kvnode_repairs_total[1h])) > 0
          or increase(kvnode_scrub_damaged_files_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found or repaired damaged data. Check its disk."
          runbook_url: docs/runbook.md#kvnoderepaired

      # Damage that other nodes can repair is gone before this alert fires.
      - alert: KvnodeDamaged
        expr: kvnode_problem{kind="damaged"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read some of its data."
          runbook_url: docs/runbook.md#kvnodedamaged

      # Each node compares the logs of all members, so several instances may report the same node.
      - alert: KvnodeDiffers
        expr: kvnode_problem{kind="differs"} == 1
        labels: {severity: critical}
        annotations:
          summary: "Node {{ $labels.node }} has other data than other nodes, reports {{ $labels.instance }}."
          runbook_url: docs/runbook.md#kvnodediffers

      # First part: the node is throttled. Second part: the disk does not complete a sync.
      - alert: KvnodeWritesStalled
        expr: >-
          rate(kvnode_stall_seconds_sum[10m]) > 0.5
          or (min_over_time(kvnode_log_waiting_bytes[5m]) > 0 and changes(kvnode_applied_index[5m]) == 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Writes on {{ $labels.instance }} wait for the disk most of the time."
          runbook_url: docs/runbook.md#kvnodewritesstalled

      # Only outcomes whose cause is the node or the cluster. After the others, clients ask another node, or must change
      # the request.
      - alert: KvnodeErrors
        expr: >-
          sum without (method, outcome) (rate(kvnode_request_seconds_count{service="kv",method!~"watch|changes",
          outcome=~"corrupt|deadline_exceeded|failed|panicked|unavailable|unknown"}[5m]))
          / sum without (method, outcome) (rate(kvnode_request_seconds_count{service="kv",method!~"watch|changes"}[5m])) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} fail."
          runbook_url: docs/runbook.md#kvnodeerrors

      - alert: KvnodeSyncsSlow
        expr: histogram_quantile(0.99, rate(kvnode_log_sync_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One of 100 log syncs on {{ $labels.instance }} takes over {{ $value | humanizeDuration }}."
          runbook_url: docs/runbook.md#kvnodesyncsslow

      - alert: KvnodeClockWrong
        expr: kvnode_problem{kind="clock"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} was over 30 days ahead at its start. Keys with a time to live live too long."
          runbook_url: docs/runbook.md#kvnodeclockwrong

      - alert: KvnodeCertificate
        expr: max without (kind) (kvnode_problem{kind=~"certificate-expires|certificate-expired|certificate-refused"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires soon or has expired, or another node refuses it."
          runbook_url: docs/runbook.md#kvnodecertificate

      - alert: KvnodeColdStorageFails
        expr: max without (kind) (kvnode_problem{kind=~"cold-unreachable|cold-denied"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use its object storage. Reads of cold values fail, and no file moves."
          runbook_url: docs/runbook.md#kvnodecoldstoragefails

      - alert: KvnodeColdObjects
        expr: max without (kind) (kvnode_problem{kind=~"cold-lost|cold-home"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "Objects of {{ $labels.instance }} are missing, or a clone of its machine uses them, too."
          runbook_url: docs/runbook.md#kvnodecoldobjects

      # Only the leader reports this problem.
      - alert: KvnodeUploads
        expr: kvnode_problem{kind="uploads"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A user has 80 % or more of the unfinished uploads that {{ $labels.instance }} allows."
          runbook_url: docs/runbook.md#kvnodeuploads

      # Only leaders report the use.
      - alert: KvnodeQuota
        expr: kvnode_bucket_used_bytes / kvnode_bucket_quota_bytes >= 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The bucket {{ $labels.bucket }} has used 90 % or more of its quota."
          runbook_url: docs/runbook.md#kvnodequota

      - alert: KvnodeUserExpires
        expr: max by (job) (kvnode_users_expiring) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} users of {{ $labels.job }} expire within 7 days."
          runbook_url: docs/runbook.md#kvnodeuserexpires

      # A target without a period is never late. The lowest age counts, because a node that lags lacks the newest record.
      - alert: KvnodeBackupLate
        expr: min by (job, target) (kvnode_backup_age_seconds) > 1.5 * max by (job, target) (kvnode_backup_period_seconds)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no backup to target {{ $labels.target }} has succeeded for {{ $value | humanizeDuration }}."
          runbook_url: docs/runbook.md#kvnodebackuplate

      # Only the leader of group 1 has these series. The lowest value counts, because a deposed leader has old ones.
      - alert: KvnodeFeed
        expr: min by (job, feed) (kvnode_feed_lag_seconds) > 900 or min by (job, feed) (kvnode_feed_gap) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the feed {{ $labels.feed }} is over 15 minutes behind, or has lost changes."
          runbook_url: docs/runbook.md#kvnodefeed

      - alert: KvnodeOnHold
        expr: max by (job) (kvnode_on_hold) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the repaired store refuses all users until an administrator confirms their rights."
          runbook_url: docs/runbook.md#kvnodeonhold

      # A counter that decreases shows a restart. Restarts of a node that writes nothing in between do not count.
      - alert: KvnodeRestarts
        expr: resets(kvnode_written_bytes_total{files="segments"}[1h]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times within an hour."
          runbook_url: docs/runbook.md#kvnoderestarts
