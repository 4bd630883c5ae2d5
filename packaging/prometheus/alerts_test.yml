# `promtool test rules alerts_test.yml`
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - { series: 'up{job="traitwire", instance="a"}', values: "1x8 0x20" }
      - { series: 'traitwire_server_has_leader{instance="a"}', values: "1 0 1 1 0x20" }
      - { series: 'traitwire_server_leader_changes_seen_total{instance="a"}', values: "0+1x40" }
      - { series: 'traitwire_server_behind_seconds{instance="a"}', values: "0x4 40x20" }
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
            exp_annotations: { summary: "Node a is 40 s behind its leader" }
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
      - { series: 'traitwire_server_proposals_failed_total{instance="a"}', values: "0+120x20" }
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
            exp_annotations: { summary: "The disk of node a takes 0.199 s for a sync" }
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
