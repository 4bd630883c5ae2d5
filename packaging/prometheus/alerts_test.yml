# `promtool test rules alerts_test.yml`
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - { series: 'up{job="traitwire", instance="a"}', values: "1x8 0x20" }
      - { series: 'traitwire_server_has_leader{instance="a"}', values: "1 0 1 1 0x20" }
      - { series: 'traitwire_server_leader_changes_seen_total{instance="a"}', values: "0+1x40" }
      - { series: 'traitwire_server_behind_seconds{instance="a"}', values: "0x4 40.235486x20" }
      - { series: 'traitwire_server_cannot_take_part{instance="a"}', values: "1x20" }
      - { series: 'traitwire_server_disk_full{instance="a"}', values: "0 1x20" }
      - { series: 'traitwire_certificate_expiry_time_seconds{instance="a"}', values: "864000x20" }
      - { series: 'traitwire_authority_expiry_time_seconds{instance="a"}', values: "86400000x20" }
    alert_rule_test:
      - { eval_time: 2m, alertname: TraitwireNodeDown }
      - eval_time: 4m
        alertname: TraitwireNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, job: traitwire, instance: a }
            exp_annotations: { summary: "Node a does not answer" }
      - { eval_time: 45s, alertname: TraitwireNoLeader }
      - eval_time: 2m
        alertname: TraitwireNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: "Node a knows no leader: reads and writes fail" }
      - eval_time: 3m
        alertname: TraitwireBehind
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "Node a is 40.24s behind its leader" }
      - eval_time: 2m
        alertname: TraitwireCannotTakePart
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "Node a cannot take part in its cluster: `traitwire status` says why"
      - { eval_time: 0s, alertname: TraitwireDiskFull }
      - eval_time: 1m
        alertname: TraitwireDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: "The disk of node a is full: it accepts no writes" }
      - eval_time: 1m
        alertname: TraitwireCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "A certificate of node a expires within two weeks" }
  - interval: 15s
    input_series:
      - { series: 'traitwire_certificate_expiry_time_seconds{instance="a"}', values: "86400000x20" }
      - { series: 'traitwire_authority_expiry_time_seconds{instance="a"}', values: "864000x20" }
      - { series: 'traitwire_certificate_expiry_time_seconds{instance="b"}', values: "86400000x20" }
    alert_rule_test:
      - eval_time: 1m
        alertname: TraitwireCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "A certificate of node a expires within two weeks" }
  - interval: 1m
    input_series:
      - { series: 'traitwire_server_leader_changes_seen_total{instance="a"}', values: "0+1x20" }
      - { series: 'traitwire_server_proposals_failed_total{instance="a"}', values: "0+127x20" }
      - { series: 'traitwire_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.1"}', values: "0+0x20" }
      - { series: 'traitwire_disk_wal_fsync_duration_seconds_bucket{instance="a", le="0.2"}', values: "0+100x20" }
      - { series: 'traitwire_disk_wal_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: "0+100x20" }
    alert_rule_test:
      - eval_time: 15m
        alertname: TraitwireManyLeaderChanges
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "Node a has seen 15 leaders in 15 minutes" }
      - eval_time: 16m
        alertname: TraitwireCommandsFail
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "2 commands per second fail at node a" }
      - eval_time: 16m
        alertname: TraitwireSlowDisk
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "The disk of node a takes 199ms for a sync" }
  - interval: 1m
    input_series:
      - { series: 'traitwire_server_states_differ{instance="a"}', values: "0 1 1 1" }
      - { series: 'traitwire_server_snapshot_fails{instance="b"}', values: "0 1 1 1" }
    alert_rule_test:
      - eval_time: 3m
        alertname: TraitwireStatesDiffer
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: "Node a has found different states: `traitwire status` says where" }
      - eval_time: 3m
        alertname: TraitwireSnapshotFails
        exp_alerts:
          - exp_labels: { severity: warning, instance: b }
            exp_annotations: { summary: "Node b cannot save a snapshot: its log keeps growing" }
  - interval: 1m
    input_series:
      - { series: 'traitwire_server_refuses_growth{instance="a"}', values: "0 1x20" }
      - { series: 'traitwire_server_state_bytes{instance="a"}', values: "95x20" }
      - { series: 'traitwire_server_quota_bytes{instance="a"}', values: "100x20" }
      - { series: 'traitwire_server_state_bytes{instance="b"}', values: "85x20" }
      - { series: 'traitwire_server_quota_bytes{instance="b"}', values: "100x20" }
      - { series: 'traitwire_server_idempotency_key_bytes{instance="a"}', values: "15x3 21x17" }
      - { series: 'traitwire_server_idempotency_key_limit_bytes{instance="a"}', values: "25x20" }
      - { series: 'traitwire_server_damage_found_total{instance="a"}', values: "0x3 1x20" }
      - { series: 'traitwire_server_has_problem{instance="a"}', values: "1x20" }
    alert_rule_test:
      - eval_time: 2m
        alertname: TraitwireNoSpace
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: "Node a has room only for writes that free space" }
      - eval_time: 6m
        alertname: TraitwireNearQuota
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "The state of node a is near its quota" }
      - { eval_time: 6m, alertname: TraitwireNearKeyLimit }
      - eval_time: 10m
        alertname: TraitwireNearKeyLimit
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "The idempotency keys of node a are near their limit" }
      - { eval_time: 2m, alertname: TraitwireDamage }
      - eval_time: 6m
        alertname: TraitwireDamage
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "Node a has found a damaged file: check its disk" }
      - { eval_time: 9m, alertname: TraitwireProblem }
      - eval_time: 11m
        alertname: TraitwireProblem
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "Node a has a problem: `traitwire status` says which" }
  # Any job counts whose target has been a node.
  - interval: 15s
    input_series:
      - { series: 'up{job="shop", instance="a"}', values: "1x8 0x40" }
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x8 stale" }
      - { series: 'up{job="shop", instance="other"}', values: "0x48" }
    alert_rule_test:
      - eval_time: 10m
        alertname: TraitwireNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, instance: a }
            exp_annotations: { summary: "Node a does not answer" }
  # One node hears from the archiver, and forgets that when it restarts.
  - interval: 1m
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x25" }
      - { series: 'traitwire_server_id{job="without", instance="c"}', values: "1x25" }
      - { series: 'traitwire_server_last_archive_time_seconds{job="shop", instance="a"}', values: "0+60x4 0x20" }
      - { series: 'traitwire_server_last_archive_time_seconds{job="shop", instance="b"}', values: "0x25" }
      - { series: 'traitwire_server_last_archive_time_seconds{job="without", instance="c"}', values: "0x25" }
    alert_rule_test:
      - { eval_time: 8m, alertname: TraitwireArchiveLags }
      - eval_time: 10m
        alertname: TraitwireArchiveLags
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations: { summary: "The archive of shop may lack the calls of the last 6m 0s" }
  # An archiver that works hides neither a dead one nor one that has never worked. It finds a gap, and later a fork.
  - interval: 1m
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x90" }
      - { series: 'traitwire_server_last_archive_time_seconds{job="shop", instance="a"}', values: "0+60x90" }
      - { series: 'traitwire_server_archive_time_seconds{job="shop", instance="a", archive="/laptop"}', values: "0+60x90" }
      - { series: 'traitwire_server_archive_time_seconds{job="shop", instance="b", archive="/laptop"}', values: "0x90" }
      - { series: 'traitwire_server_archive_time_seconds{job="shop", instance="a", archive="/dead"}', values: "60x90" }
      - { series: 'traitwire_server_last_archive_gap_time_seconds{job="shop", instance="a"}', values: "0x9 600x80" }
      - { series: 'traitwire_server_last_archive_fork_time_seconds{job="shop", instance="a"}', values: "0x19 1200x70" }
      - { series: 'traitwire:archive:expected{job="shop"}', values: "1x90" }
      - { series: 'traitwire:archive:expected{job="without"}', values: "1x90" }
    alert_rule_test:
      - { eval_time: 6m, alertname: TraitwireArchiverFails }
      - eval_time: 7m
        alertname: TraitwireArchiverFails
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, archive: /dead }
            exp_annotations: { summary: "The archive /dead of shop is behind: `traitwire status` says why" }
      - { eval_time: 9m, alertname: TraitwireArchiveGap }
      - eval_time: 10m
        alertname: TraitwireArchiveGap
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations: { summary: "The archive of shop has a new gap: `traitwire backup verify` lists it" }
      - { eval_time: 71m, alertname: TraitwireArchiveGap }
      - { eval_time: 19m, alertname: TraitwireClusterWentBack }
      - eval_time: 20m
        alertname: TraitwireClusterWentBack
        exp_alerts:
          - exp_labels: { severity: critical, job: shop }
            exp_annotations:
              summary: "Cluster shop has gone back to an earlier state, and lacks calls that its archive has"
      - eval_time: 20m
        alertname: TraitwireNoArchive
        exp_alerts:
          - exp_labels: { severity: warning, job: without }
            exp_annotations: { summary: "No archiver has ever had all calls of without" }
  # The targets vanish one after the other. A cluster with the same job in another namespace does not hide that.
  - interval: 15s
    input_series:
      - { series: 'traitwire_server_id{job="shop", namespace="prod", pod="a"}', values: "1x8 stale" }
      - { series: 'traitwire_server_has_leader{job="shop", namespace="prod", pod="a"}', values: "1x8 stale" }
      - { series: 'traitwire_server_id{job="shop", namespace="prod", pod="b"}', values: "1x20 stale" }
      - { series: 'traitwire_server_has_leader{job="shop", namespace="prod", pod="b"}', values: "1x20 stale" }
      - { series: 'traitwire_server_id{job="shop", namespace="test", pod="a"}', values: "1x40" }
      - { series: 'traitwire_server_has_leader{job="shop", namespace="test", pod="a"}', values: "1x40" }
    alert_rule_test:
      - { eval_time: 6m, alertname: TraitwireClusterDown }
      - eval_time: 6m15s
        alertname: TraitwireClusterDown
        exp_alerts:
          - exp_labels: { severity: critical, job: shop, namespace: prod }
            exp_annotations: { summary: "Cluster shop is down: its nodes do not answer, or have no leader" }
  # All nodes are dead, and their targets stay. Those of the job `traitwire` need never have answered.
  - interval: 15s
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x8 stale _x20 1x8" }
      - { series: 'traitwire_server_has_leader{job="shop", instance="a"}', values: "1x8 stale _x20 1x8" }
      - { series: 'up{job="shop", instance="a"}', values: "1x8 0x20 1x8" }
      - { series: 'up{job="traitwire", instance="b"}', values: "0x29 1x8" }
      - { series: 'traitwire_server_id{job="traitwire", instance="b"}', values: "_x30 1x8" }
      - { series: 'traitwire_server_has_leader{job="traitwire", instance="b"}', values: "_x30 1x8" }
      - { series: 'up{job="other", instance="c"}', values: "0x38" }
    alert_rule_test:
      - eval_time: 4m
        alertname: TraitwireClusterDown
        exp_alerts:
          - exp_labels: { severity: critical, job: shop }
            exp_annotations: { summary: "Cluster shop is down: its nodes do not answer, or have no leader" }
          - exp_labels: { severity: critical, job: traitwire }
            exp_annotations: { summary: "Cluster traitwire is down: its nodes do not answer, or have no leader" }
      - { eval_time: 8m, alertname: TraitwireClusterDown }
  # A pod returns with other labels, after less than a minute.
  - interval: 15s
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a", zone="east"}', values: "1x8 stale" }
      - { series: 'traitwire_server_has_leader{job="shop", instance="a", zone="east"}', values: "1x8 stale" }
      - { series: 'traitwire_server_id{job="shop", instance="b", zone="west"}', values: "_x12 1x30" }
      - { series: 'traitwire_server_has_leader{job="shop", instance="b", zone="west"}', values: "_x12 1x30" }
    alert_rule_test:
      - { eval_time: 3m, alertname: TraitwireClusterDown }
      - { eval_time: 10m, alertname: TraitwireClusterDown }
  # Three voters run, and one has lost its target. In the other cluster, the third is dead.
  - interval: 1m
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x9" }
      - { series: 'traitwire_server_id{job="shop", instance="b"}', values: "2x9" }
      - { series: 'traitwire_server_reachable_voters{job="shop", instance="a"}', values: "3x9" }
      - { series: 'traitwire_server_id{job="bank", instance="c"}', values: "1x9" }
      - { series: 'traitwire_server_id{job="bank", instance="d"}', values: "2x9" }
      - { series: 'traitwire_server_reachable_voters{job="bank", instance="c"}', values: "2x9" }
    alert_rule_test:
      - { eval_time: 4m, alertname: TraitwireNodeNotScraped }
      - eval_time: 6m
        alertname: TraitwireNodeNotScraped
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations: { summary: "Prometheus lacks the metrics of 1 of the running voters of shop" }
  # Two rolling restarts, each of whose six steps stops the leader. Node c sees eight changes, with its own starts.
  - interval: 1m
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x30" }
      - { series: 'traitwire_server_voters{job="shop", instance="a"}', values: "3x30" }
      - { series: 'process_start_time_seconds{job="shop", instance="a"}', values: "0x15 950x5 1310x8" }
      - { series: 'traitwire_server_id{job="shop", instance="b"}', values: "1x30" }
      - { series: 'traitwire_server_voters{job="shop", instance="b"}', values: "3x30" }
      - { series: 'process_start_time_seconds{job="shop", instance="b"}', values: "0x17 1070x5 1430x6" }
      - { series: 'traitwire_server_id{job="shop", instance="c"}', values: "1x30" }
      - { series: 'traitwire_server_voters{job="shop", instance="c"}', values: "3x30" }
      - { series: 'process_start_time_seconds{job="shop", instance="c"}', values: "0x19 1190x5 1550x4" }
      - series: 'traitwire_server_leader_changes_seen_total{job="shop", instance="c"}'
        values: "1x15 2 2 3 4 1 1 2 2 3 4 1x4"
    alert_rule_test:
      - { eval_time: 25m, alertname: TraitwireManyLeaderChanges }
      - { eval_time: 27m, alertname: TraitwireManyLeaderChanges }
      - { eval_time: 30m, alertname: TraitwireManyLeaderChanges }
  # Two pods with new addresses excuse two changes, and the process of another target excuses none.
  - interval: 1m
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x30" }
      - { series: 'traitwire_server_voters{job="shop", instance="a"}', values: "3x30" }
      - { series: 'process_start_time_seconds{job="shop", instance="a"}', values: "0x30" }
      - series: 'traitwire_server_leader_changes_seen_total{job="shop", instance="a"}'
        values: "1x16 2 3 4 5 6 7 7 7 8x5"
      - { series: 'traitwire_server_id{job="shop", instance="b"}', values: "_x17 1x13" }
      - { series: 'traitwire_server_voters{job="shop", instance="b"}', values: "_x17 3x13" }
      - { series: 'process_start_time_seconds{job="shop", instance="b"}', values: "_x17 1010x13" }
      - { series: 'traitwire_server_id{job="shop", instance="c"}', values: "_x19 1x11" }
      - { series: 'traitwire_server_voters{job="shop", instance="c"}', values: "_x19 3x11" }
      - { series: 'process_start_time_seconds{job="shop", instance="c"}', values: "_x19 1130x11" }
      - { series: 'process_start_time_seconds{job="shop", instance="other"}', values: "0+60x30" }
    alert_rule_test:
      - { eval_time: 24m, alertname: TraitwireManyLeaderChanges }
      - eval_time: 26m30s
        alertname: TraitwireManyLeaderChanges
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, instance: a }
            exp_annotations: { summary: "Node a has seen 8 leaders in 15 minutes" }
  # A leader crashes every minute.
  - interval: 1m
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x30" }
      - { series: 'traitwire_server_voters{job="shop", instance="a"}', values: "3x30" }
      - { series: 'process_start_time_seconds{job="shop", instance="a"}', values: "0x30" }
      - { series: 'traitwire_server_leader_changes_seen_total{job="shop", instance="a"}', values: "0+1x30" }
      - { series: 'traitwire_server_id{job="shop", instance="b"}', values: "1x30" }
      - { series: 'traitwire_server_voters{job="shop", instance="b"}', values: "3x30" }
      - { series: 'process_start_time_seconds{job="shop", instance="b"}', values: "0+60x30" }
    alert_rule_test:
      - eval_time: 30m
        alertname: TraitwireManyLeaderChanges
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, instance: a }
            exp_annotations: { summary: "Node a has seen 15 leaders in 15 minutes" }
  # A new pod has found damage before its first scrape.
  - interval: 10m
    input_series:
      - { series: 'traitwire_server_damage_found_total{job="shop", instance="a"}', values: "_ 1x9" }
    alert_rule_test:
      - eval_time: 10m
        alertname: TraitwireDamage
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, instance: a }
            exp_annotations: { summary: "Node a has found a damaged file: check its disk" }
      - { eval_time: 80m, alertname: TraitwireDamage }
  # `shop` was restored on each host. `blog` has a new node, and `wiki` was restored once. `twins` has two namespaces.
  - interval: 15s
    input_series:
      - { series: 'traitwire_server_id{job="shop", team="x", instance="a"}', values: "1x20" }
      - { series: 'traitwire_server_cluster_id{job="shop", team="x", instance="a", id="1"}', values: "1x20" }
      - { series: 'traitwire_server_cluster_id{job="shop", team="x", instance="b", id="2"}', values: "1x12 stale" }
      - { series: 'traitwire_server_id{job="blog", instance="c"}', values: "1x20" }
      - { series: 'traitwire_server_cluster_id{job="blog", instance="c", id="3"}', values: "1x20" }
      - { series: 'traitwire_server_cluster_id{job="blog", instance="d", id="3"}', values: "1x20" }
      - { series: 'traitwire_server_cluster_id{job="blog", instance="e"}', values: "1x20" }
      - { series: 'traitwire_server_id{job="wiki", instance="f"}', values: "1x20" }
      - { series: 'traitwire_server_cluster_id{job="wiki", instance="f", id="4"}', values: "1 1 stale" }
      - { series: 'traitwire_server_cluster_id{job="wiki", instance="f", id="5"}', values: "_ _ 1x18" }
      - { series: 'traitwire_server_id{job="twins", namespace="m", instance="g"}', values: "1x20" }
      - { series: 'traitwire_server_cluster_id{job="twins", namespace="m", instance="g", id="6"}', values: "1x20" }
      - { series: 'traitwire_server_cluster_id{job="twins", namespace="n", instance="h", id="7"}', values: "1x20" }
    alert_rule_test:
      - { eval_time: 45s, alertname: TraitwireSeveralClusters }
      - eval_time: 2m
        alertname: TraitwireSeveralClusters
        exp_alerts:
          - exp_labels: { severity: critical, job: shop, team: x }
            exp_annotations:
              summary: "The nodes of shop belong to different clusters, which do not share their writes"
      - { eval_time: 4m, alertname: TraitwireSeveralClusters }
