# The page docs/operating/monitor.md says what to do about each alert, and how to retire a cluster.
#
# A cluster is the nodes with the same `job`, `namespace` and `cluster`; the last two labels may be missing. Its alerts
# keep all labels but `instance` and `pod`, for routing. Those for backups and archives tell clusters apart by all these.
groups:
  - name: traitwire
    rules:
      # A series ends with its node, and any look back ends too. So the next three rules remember what was there: each
      # renews its own last value, which also outlasts a day without Prometheus.
      - record: traitwire:cluster:known
        expr: >-
          (
            group without (instance, pod) (traitwire_server_id or up{job="traitwire"})
            or on (job, namespace, cluster) last_over_time(traitwire:cluster:known[1d])
          )
          unless on (job, namespace, cluster) traitwire:cluster:retired
      - record: traitwire:node:known
        expr: >-
          group without () (up)
          and on (job, instance) (last_over_time(traitwire_server_id[1d]) or last_over_time(traitwire:node:known[1d]))
      - record: traitwire:cluster:archive_time_seconds
        expr: >-
          (
            max without (instance, pod) (max_over_time(traitwire_server_last_archive_time_seconds[7d]) > 0)
            or on (job, namespace, cluster) last_over_time(traitwire:cluster:archive_time_seconds[1d])
          )
          and on (job, namespace, cluster) traitwire:cluster:known
          unless on (job, namespace, cluster) traitwire:archive:retired
      # The starts of nodes in 15 minutes: under the same labels, or under new ones, as of a pod with a new address.
      - record: traitwire:cluster:starts15m
        expr: >-
          sum by (job, namespace, cluster) (
            (
              changes(process_start_time_seconds[15m])
              + (min_over_time(process_start_time_seconds[15m]) > bool time() - 15 * 60)
            )
            and on (job, instance) last_over_time(traitwire_server_id[15m])
          )

      - alert: TraitwireClusterDown
        expr: traitwire:cluster:known unless on (job, namespace, cluster) traitwire_server_has_leader == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.job }} is down: its nodes do not answer, or have no leader"
      # Each of them may be healthy, and acknowledges writes that the others never get. A new node has no id yet.
      - alert: TraitwireSeveralClusters
        expr: >-
          traitwire:cluster:known and on (job, namespace, cluster) (
            count by (job, namespace, cluster) (
              group by (job, namespace, cluster, id) (traitwire_server_cluster_id{id!=""})
            ) > 1
          )
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The nodes of {{ $labels.job }} belong to different clusters, which do not share their writes"
      - alert: TraitwireNodeDown
        expr: up{job="traitwire"} == 0 or (up == 0 and on (job, instance) traitwire:node:known)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} does not answer"
      # A node that runs on without a target could raise none of its alerts.
      - alert: TraitwireNodeNotScraped
        expr: >-
          max by (job, namespace, cluster) (traitwire_server_reachable_voters)
          - count by (job, namespace, cluster) (traitwire_server_id) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Prometheus lacks the metrics of {{ $value }} of the running voters of {{ $labels.job }}"
      - alert: TraitwireVoterUnreachable
        expr: traitwire_server_reachable_voters < traitwire_server_voters
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} reaches only {{ $value }} voters: another failure may cost the quorum"
      - alert: TraitwireNoLeader
        expr: traitwire_server_has_leader == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} knows no leader: reads and writes fail"
      # A leader that restarts hands over, so each start excuses one change. But at most two starts for each voter do, as
      # in two rolling restarts, or leaders that keep crashing would excuse themselves.
      - alert: TraitwireManyLeaderChanges
        expr: >-
          round(increase(traitwire_server_leader_changes_seen_total[15m])) > 4
          unless (
            round(increase(traitwire_server_leader_changes_seen_total[15m]))
            <= on (job, namespace, cluster) group_left () (4 + traitwire:cluster:starts15m)
            <= 4 + 2 * max_over_time(traitwire_server_voters[15m])
          )
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} has seen {{ $value }} leaders in 15 minutes"
      - alert: TraitwireBehind
        expr: traitwire_server_behind_seconds > 30
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} is {{ $value | humanizeDuration }} behind its leader"
      - alert: TraitwireCannotTakePart
        expr: traitwire_server_cannot_take_part == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} cannot take part in its cluster: `traitwire status` says why"
      - alert: TraitwireDiskFull
        expr: traitwire_server_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of node {{ $labels.instance }} is full: it accepts no writes"
      - alert: TraitwireNoSpace
        expr: traitwire_server_refuses_growth == 1
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} has room only for writes that free space"
      - alert: TraitwireDiskFillsUp
        expr: traitwire_server_disk_room_bytes < clamp_min(0.25 * traitwire_server_state_bytes, 16 * 1024 * 1024)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The disk of node {{ $labels.instance }} has room for only {{ $value | humanize1024 }}B of writes"
      - alert: TraitwireNearQuota
        expr: traitwire_server_state_bytes > 0.9 * traitwire_server_quota_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The state of node {{ $labels.instance }} is near its quota"
      - alert: TraitwireNearKeyLimit
        expr: traitwire_server_idempotency_key_bytes > 0.8 * traitwire_server_idempotency_key_limit_bytes
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The idempotency keys of node {{ $labels.instance }} are near their limit"
      # A scrape may miss a timer while that runs, so the rule looks back.
      - alert: TraitwireTimersOverdue
        expr: max_over_time(traitwire_server_timers_overdue_seconds[2m]) > 10
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "The timers of node {{ $labels.instance }} are {{ $value | humanizeDuration }} late"
      # A node forgets the time when it restarts, so the rule looks back. Without any time, it takes 0. It spares a cluster
      # in its first day. The ids of the nodes tell its age if these rules are younger than that.
      - alert: TraitwireNoRecentBackup
        expr: >-
          time() - (
            max without (instance, pod) (max_over_time(traitwire_server_last_backup_time_seconds[25h]))
            or 0 * traitwire:cluster:known
          ) > 25 * 3600
          and (
            last_over_time(traitwire:cluster:known[1d] offset 25h)
            or max without (instance, pod) (last_over_time(traitwire_server_id[1d] offset 25h))
          )
          and on (job, namespace, cluster) traitwire:cluster:known
        labels: { severity: warning }
        annotations:
          summary: "No backup of {{ $labels.job }} has been saved for 25 hours"
      - alert: TraitwireArchiveLags
        expr: time() - traitwire:cluster:archive_time_seconds > 300
        labels: { severity: warning }
        annotations:
          summary: "The archive of {{ $labels.job }} may lack the calls of the last {{ $value | humanizeDuration }}"
      # The rule above knows only the best archive, and only one that has worked.
      - alert: TraitwireArchiverFails
        expr: >-
          time() - max without (instance, pod) (traitwire_server_archive_time_seconds) > 300
          unless on (job, namespace, cluster) time() - traitwire:cluster:archive_time_seconds > 300
          unless on (job, namespace, cluster) traitwire:archive:retired
        labels: { severity: warning }
        annotations:
          summary: "The archive {{ $labels.archive }} of {{ $labels.job }} is behind: `traitwire status` says why"
      # No node knows of an archiver that reaches none, so an operator records that the cluster should have one.
      - alert: TraitwireNoArchive
        expr: traitwire:archive:expected unless on (job, namespace, cluster) traitwire:cluster:archive_time_seconds
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No archiver has ever had all calls of {{ $labels.job }}"
      - alert: TraitwireArchiveGap
        expr: time() - max without (instance, pod) (traitwire_server_last_archive_gap_time_seconds > 0) < 3600
        labels: { severity: warning }
        annotations:
          summary: "The archive of {{ $labels.job }} has a new gap: `traitwire backup verify` lists it"
      - alert: TraitwireClusterWentBack
        expr: time() - max without (instance, pod) (traitwire_server_last_archive_fork_time_seconds > 0) < 3600
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.job }} has gone back to an earlier state, and lacks calls that its archive has"
      # A new series, as of a pod that finds damage while it starts, shows no increase.
      - alert: TraitwireDamage
        expr: >-
          increase(traitwire_server_damage_found_total[1h]) > 0
          or (
            max_over_time(traitwire_server_damage_found_total[1h]) > 0
            unless last_over_time(traitwire_server_damage_found_total[1d] offset 1h)
          )
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} has found a damaged file: check its disk"
      - alert: TraitwireProblem
        expr: traitwire_server_has_problem == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} has a problem: `traitwire status` says which"
      - alert: TraitwireStatesDiffer
        expr: traitwire_server_states_differ == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} has found different states: `traitwire status` says where"
      - alert: TraitwireSnapshotFails
        expr: traitwire_server_snapshot_fails == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} cannot save a snapshot: its log keeps growing"
      - alert: TraitwireSlowDisk
        expr: >-
          histogram_quantile(0.99, rate(traitwire_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of node {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a sync"
      - alert: TraitwireCommandsFail
        expr: >-
          rate(traitwire_server_proposals_failed_total[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | printf "%.0f" }} commands per second fail at node {{ $labels.instance }}'
      - alert: TraitwireCertificateExpires
        expr: >-
          min by (instance) ({__name__=~"traitwire_(certificate|authority)_expiry_time_seconds"})
          - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "A certificate of node {{ $labels.instance }} expires within two weeks"
