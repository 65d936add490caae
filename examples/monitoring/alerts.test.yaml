# Tests of the rules that need a history or another exporter: promtool test rules alerts.test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 5m

tests:
  - name: the pods of one cluster are gone, and then those of all
    interval: 1m
    input_series:
      - {series: 'up{job="tidal/a/tidal",instance="tidal-0"}', values: 1x10 stale}
      - {series: 'up{job="tidal/b/tidal",instance="tidal-0"}', values: 1x60 stale}
    promql_expr_test:
      - {expr: &firing 'count by (alertname, job, cronjob, instance) (ALERTS{alertstate="firing"})', eval_time: 10m, exp_samples: []}
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="TidalClusterDown",job="tidal/a/tidal"}', value: 1}]
      - expr: *firing
        eval_time: 25h30m
        exp_samples: [{labels: '{alertname="TidalNotScraped"}', value: 1}]

  - name: history tables stay above their limits, beside others that exceed them briefly or not at all
    interval: 5m
    input_series:
      - {series: 'up{job="tidal"}', values: 1x80}
      - {series: 'tidal_watch_lag_revisions{job="tidal",instance="slow"}', values: 10001x80}
      - {series: 'tidal_watch_lag_revisions{job="tidal",instance="fast"}', values: 0x74 50000 0x5}
      - {series: 'tidal_table_leases_max{job="tidal",instance="a"}', values: 800001x80}
      - {series: 'tidal_table_leases_max{job="tidal-two",instance="a"}', values: 500000x80}
      - {series: 'tidal_table_leases_max{job="tidal-two",instance="b"}', values: 500000x80}
      - {series: 'tidal_lock_waiters{job="tidal",instance="a"}', values: 600x80}
      - {series: 'tidal_lock_waiters{job="tidal",instance="b"}', values: 600x80}
      - {series: 'tidal_tables_closed{job="tidal",instance="a"}', values: 1x40 0x40}
      - {series: 'tidal_tables_closed{job="tidal",instance="b"}', values: 0x40 1x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 5m, exp_samples: []}
      - expr: *firing
        eval_time: 6h15m
        exp_samples:
          - {labels: '{alertname="TidalWatchLag",job="tidal",instance="slow"}', value: 1}
          - {labels: '{alertname="TidalLeasesNearLimit",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalLockWaiters",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalTableClosed",job="tidal"}', value: 1}

  - name: findings last, beside heavy writes and a release without findings
    interval: 5m
    input_series:
      - {series: 'up{job="tidal"}', values: 1x2020}
      - {series: 'tidal_backup_success_timestamp_seconds', values: 0+300x2020}
      - {series: 'tidal_cluster_findings{job="tidal",instance="a",kind="link"}', values: 0x9}
      - {series: 'tidal_cluster_findings{job="tidal",instance="c",kind="link"}', values: 2x9}
      - {series: 'tidal_cluster_findings{job="tidal",kind="zone"}', values: 1x9}
      - {series: 'tidal_cluster_findings{job="tidal",kind="finalize"}', values: 1x2020}
      - {series: 'tidal_cluster_findings{job="tidal",kind="lag"}', values: 1x9}
      - {series: 'tidal_cluster_lag_entries{job="tidal"}', values: 5000x9}
      - {series: 'tidal_cluster_findings{job="tidal-busy",kind="lag"}', values: 0x9}
      - {series: 'tidal_cluster_lag_entries{job="tidal-busy"}', values: 5000x9}
      - {series: 'tidal_cluster_lag_entries{job="tidal-old"}', values: 5000x9}
    promql_expr_test:
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="TidalLinkBroken",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalZoneAtRisk",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalReplicaLag",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalReplicaLag",job="tidal-old"}', value: 1}
      - expr: *firing
        eval_time: 7d5m
        exp_samples: [{labels: '{alertname="TidalUpgradeNotFinalized",job="tidal"}', value: 1}]

  - name: findings last for a day, beside a healthy roll of three hours
    interval: 5m
    input_series:
      - {series: 'up{job="tidal"}', values: 1x300}
      - {series: 'tidal_cluster_findings{job="tidal",kind="crashes"}', values: 1x300}
      - {series: 'tidal_cluster_findings{job="tidal",kind="roll-paused"}', values: 1x300}
      - {series: 'tidal_cluster_findings{job="tidal",kind="trial"}', values: 1x300}
      - {series: 'tidal_cluster_findings{job="tidal",kind="config-unusable"}', values: 1x300}
      - {series: 'tidal_cluster_findings{job="tidal",kind="node-down"}', values: 1x300}
      - {series: 'tidal_cluster_findings{job="tidal",kind="drain"}', values: 1x300}
      - {series: 'tidal_cluster_findings{job="tidal-rolling",kind="node-down"}', values: 0x260 1x39}
      - {series: 'tidal_cluster_findings{job="tidal-rolling",kind="drain"}', values: 0x260 1x39}
      - {series: 'tidal_cluster_findings{job="tidal-rolling",kind="config-changed"}', values: 0x260 1x39}
    promql_expr_test:
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="TidalNodeCrashing",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalRollStopped",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalBinaryOnTrial",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalNodeCannotRestart",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalFaultPersists",job="tidal"}', value: 1}
          - {labels: '{alertname="TidalAdvicePending",job="tidal"}', value: 1}

  - name: backups stop, or never succeed
    interval: 5m
    input_series:
      - {series: 'up{job="tidal"}', values: 1x400}
      - {series: 'tidal_backup_success_timestamp_seconds{instance="stopped"}', values: 0x400}
      - {series: 'tidal_backup_success_timestamp_seconds{instance="working"}', values: 0+300x400}
      - {series: 'kube_cronjob_created{namespace="never",cronjob="tidal-backup"}', values: 0x400}
      - {series: 'kube_cronjob_created{namespace="stopped",cronjob="tidal-backup"}', values: 0x400}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="stopped",cronjob="tidal-backup"}', values: 60x400}
      - {series: 'kube_cronjob_created{namespace="working",cronjob="tidal-backup"}', values: 0x400}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="working",cronjob="tidal-backup"}', values: 0+300x400}
      - {series: 'kube_cronjob_created{namespace="stopped",cronjob="other"}', values: 0x400}
    promql_expr_test:
      - {expr: *firing, eval_time: 25h, exp_samples: []}
      - expr: *firing
        eval_time: 27h
        exp_samples:
          - {labels: '{alertname="TidalBackupOverdue",instance="stopped"}', value: 1}
          - {labels: '{alertname="TidalBackupOverdue",cronjob="tidal-backup"}', value: 2}

  - name: archivers work, stall, never store, die beside another or alone, and miss changes
    interval: 1m
    input_series:
      - {series: 'up{job="tidal"}', values: 1x60}
      - {series: 'tidal_archive_stored_timestamp_seconds{job="working",instance="a"}', values: 0+60x60}
      - {series: 'tidal_archive_stored_timestamp_seconds{job="working",instance="b"}', values: 0+60x5 stale}
      - {series: 'tidal_archive_stored_timestamp_seconds{job="stalled"}', values: 0+60x5 300x55}
      - {series: 'tidal_archive_stored_timestamp_seconds{job="never"}', values: 0x60}
      - {series: 'tidal_archive_stored_timestamp_seconds{job="dead"}', values: 0+60x5 stale}
      - {series: 'tidal_archive_gaps_total{job="working"}', values: 0x20 1x40}
      - {series: 'tidal_archive_losses{job="working"}', values: 0x20 2x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TidalArchiveBehind",job="stalled"}', value: 1}
          - {labels: '{alertname="TidalArchiveBehind",job="never"}', value: 1}
          - {labels: '{alertname="TidalArchiveBehind",job="dead"}', value: 1}
          - {labels: '{alertname="TidalArchiveGap",job="working"}', value: 1}
          - {labels: '{alertname="TidalArchiveLoss",job="working"}', value: 1}

  - name: archives have faults, and clocks are or were ahead
    interval: 1m
    input_series:
      - {series: 'up{job="tidal"}', values: 1x60}
      - {series: 'tidal_archive_healthy{job="faulty"}', values: 1x9 0x50}
      - {series: 'tidal_archive_healthy{job="pair",instance="a"}', values: 0x60}
      - {series: 'tidal_archive_healthy{job="pair",instance="b"}', values: 1x60}
      - {series: 'tidal_archive_stored_timestamp_seconds{job="ahead"}', values: 0+60x9 9000000x50}
      - {series: 'tidal_archive_stored_timestamp_seconds{job="was-ahead"}', values: 0 9000000 120 180 240 300x55}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: []}
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="TidalArchiveFault",job="faulty"}', value: 1}
          - {labels: '{alertname="TidalArchiveFault",job="ahead"}', value: 1}
          - {labels: '{alertname="TidalArchiveBehind",job="was-ahead"}', value: 1}

  - name: nothing reports a backup
    interval: 5m
    input_series:
      - {series: 'up{job="tidal"}', values: 1x400}
    promql_expr_test:
      - {expr: *firing, eval_time: 25h, exp_samples: []}
      - expr: *firing
        eval_time: 27h
        exp_samples: [{labels: '{alertname="TidalBackupNotReported"}', value: 1}]

  - name: certificates of a day, of a year, and of a node that reports no lifetime
    interval: 5m
    input_series:
      - {series: 'up{job="tidal"}', values: 1x300}
      - {series: 'tidal_cert_not_after_timestamp_seconds{instance="day",kind="leaf"}', values: 86400x300}
      - {series: 'tidal_cert_lifetime_seconds{instance="day",kind="leaf"}', values: 86400x300}
      - {series: 'tidal_cert_not_after_timestamp_seconds{instance="year",kind="leaf"}', values: 864000x300}
      - {series: 'tidal_cert_lifetime_seconds{instance="year",kind="leaf"}', values: 34300800x300}
      - {series: 'tidal_cert_not_after_timestamp_seconds{instance="old",kind="leaf"}', values: 864000x300}
      - {series: 'tidal_cert_due_client_not_after_timestamp_seconds{instance="day",identity="app"}', values: _x200 100000x100}
    promql_expr_test:
      - expr: *firing
        eval_time: 16h
        exp_samples:
          - {labels: '{alertname="TidalCertificateExpiring",instance="year"}', value: 1}
          - {labels: '{alertname="TidalCertificateExpiring",instance="old"}', value: 1}
      - expr: *firing
        eval_time: 23h
        exp_samples:
          - {labels: '{alertname="TidalCertificateExpiring",instance="year"}', value: 1}
          - {labels: '{alertname="TidalCertificateExpiring",instance="old"}', value: 1}
          - {labels: '{alertname="TidalCertificateExpiring",instance="day"}', value: 1}
          - {labels: '{alertname="TidalCertificateAboutToExpire",instance="day"}', value: 1}
          - {labels: '{alertname="TidalClientCertificateExpiring"}', value: 1}

  - name: automatic certificates with too few issuers, failed renewals and an old root, beside sound ones
    interval: 5m
    input_series:
      - {series: 'up{job="tidal"}', values: 1x30}
      - {series: 'tidal_cert_issuers{job="three",instance="a"}', values: 1x30}
      - {series: 'tidal_cert_issuers{job="three",instance="b"}', values: 1x30}
      - {series: 'tidal_cert_issuers{job="alone",instance="a"}', values: 1x30}
      - {series: 'tidal_cert_issuers{job="none",instance="a"}', values: 0x30}
      - {series: 'tidal_cert_renewal_failing{instance="failing"}', values: 1x30}
      - {series: 'tidal_cert_unsaved{instance="failing"}', values: 0x30}
      - {series: 'tidal_cert_renewal_failing{instance="full"}', values: 0x30}
      - {series: 'tidal_cert_unsaved{instance="full"}', values: 1x30}
      - {series: 'tidal_cert_renewal_failing{instance="brief"}', values: 0x22 1x8}
      - {series: 'tidal_cert_unsaved{instance="brief"}', values: 0x30}
      - {series: 'tidal_cert_not_after_timestamp_seconds{job="old",kind="root"}', values: 25920000x30}
      - {series: 'tidal_cert_lifetime_seconds{job="old",kind="root"}', values: 315360000x30}
      - {series: 'tidal_cert_not_after_timestamp_seconds{job="short",kind="root"}', values: 25920000x30}
      - {series: 'tidal_cert_lifetime_seconds{job="short",kind="root"}', values: 31536000x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="TidalTooFewIssuers",job="three"}', value: 1}
          - {labels: '{alertname="TidalTooFewIssuers",job="none"}', value: 1}
          - {labels: '{alertname="TidalRenewalFailing",instance="failing"}', value: 1}
          - {labels: '{alertname="TidalRenewalFailing",instance="full"}', value: 1}
          - {labels: '{alertname="TidalRootExpiring",job="old"}', value: 1}
