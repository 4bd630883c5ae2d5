# `promtool test rules outages_test.yml`: what holds after days. Evaluating the rules seldom keeps this fast.
rule_files: [alerts.yml]
evaluation_interval: 1h
tests:
  # A cluster dies after 30 hours. Its alerts outlast every look back.
  - interval: 1h
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x30 stale" }
      - { series: 'traitwire_server_has_leader{job="shop", instance="a"}', values: "1x30 stale" }
      - { series: 'traitwire_server_last_backup_time_seconds{job="shop", instance="a"}', values: "0+3600x30 stale" }
      - { series: 'traitwire_server_last_archive_time_seconds{job="shop", instance="a"}', values: "0+3600x30 stale" }
      - { series: 'up{job="shop", instance="a"}', values: "1x30 0x300" }
    alert_rule_test:
      - { eval_time: 30h, alertname: TraitwireClusterDown }
      - { eval_time: 30h, alertname: TraitwireArchiveLags }
      - { eval_time: 54h, alertname: TraitwireNoRecentBackup }
      - eval_time: 12d
        alertname: TraitwireClusterDown
        exp_alerts:
          - exp_labels: { severity: critical, job: shop }
            exp_annotations: { summary: "Cluster shop is down: its nodes do not answer, or have no leader" }
      - eval_time: 12d
        alertname: TraitwireNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, instance: a }
            exp_annotations: { summary: "Node a does not answer" }
      - eval_time: 12d
        alertname: TraitwireNoRecentBackup
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations: { summary: "No backup of shop has been saved for 25 hours" }
      - eval_time: 12d
        alertname: TraitwireArchiveLags
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations: { summary: "The archive of shop may lack the calls of the last 10d 18h 0m 0s" }
  # It is retired on the fourth day. The rule that says so is removed 26 hours later, and nothing returns.
  - interval: 1h
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x30 stale" }
      - { series: 'traitwire_server_has_leader{job="shop", instance="a"}', values: "1x30 stale" }
      - { series: 'traitwire_server_last_backup_time_seconds{job="shop", instance="a"}', values: "0+3600x30 stale" }
      - { series: 'traitwire_server_last_archive_time_seconds{job="shop", instance="a"}', values: "0+3600x30 stale" }
      - { series: 'traitwire:cluster:retired{job="shop"}', values: "_x80 1x26" }
    alert_rule_test:
      - eval_time: 79h
        alertname: TraitwireClusterDown
        exp_alerts:
          - exp_labels: { severity: critical, job: shop }
            exp_annotations: { summary: "Cluster shop is down: its nodes do not answer, or have no leader" }
      - { eval_time: 80h, alertname: TraitwireClusterDown }
      - { eval_time: 80h, alertname: TraitwireNoRecentBackup }
      - { eval_time: 80h, alertname: TraitwireArchiveLags }
      - { eval_time: 120h, alertname: TraitwireClusterDown }
      - { eval_time: 120h, alertname: TraitwireNoRecentBackup }
      - { eval_time: 120h, alertname: TraitwireArchiveLags }
  # It returns after three days, without its backups and its archiver. Only the archive is then retired.
  - interval: 1h
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "1x30 stale _x72 1x200" }
      - { series: 'traitwire_server_has_leader{job="shop", instance="a"}', values: "1x30 stale _x72 1x200" }
      - series: 'traitwire_server_last_backup_time_seconds{job="shop", instance="a"}'
        values: "0+3600x30 stale _x72 0x200"
      - series: 'traitwire_server_last_archive_time_seconds{job="shop", instance="a"}'
        values: "0+3600x30 stale _x72 0x200"
      - { series: 'traitwire:archive:retired{job="shop"}', values: "_x280 1x24" }
    alert_rule_test:
      - { eval_time: 105h, alertname: TraitwireClusterDown }
      - eval_time: 105h
        alertname: TraitwireNoRecentBackup
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations: { summary: "No backup of shop has been saved for 25 hours" }
      - eval_time: 270h
        alertname: TraitwireArchiveLags
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations: { summary: "The archive of shop may lack the calls of the last 10d 0h 0m 0s" }
      - { eval_time: 280h, alertname: TraitwireArchiveLags }
      - eval_time: 280h
        alertname: TraitwireNoRecentBackup
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations: { summary: "No backup of shop has been saved for 25 hours" }
  # A new cluster has a day for its first backup.
  - interval: 1h
    input_series:
      - { series: 'traitwire_server_id{job="shop", instance="a"}', values: "_x48 1x30" }
      - { series: 'traitwire_server_has_leader{job="shop", instance="a"}', values: "_x48 1x30" }
      - { series: 'traitwire_server_last_backup_time_seconds{job="shop", instance="a"}', values: "_x48 0x30" }
    alert_rule_test:
      - { eval_time: 72h, alertname: TraitwireNoRecentBackup }
      - eval_time: 74h
        alertname: TraitwireNoRecentBackup
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations: { summary: "No backup of shop has been saved for 25 hours" }
