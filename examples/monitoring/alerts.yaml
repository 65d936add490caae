# Each cluster is one job whose name begins with "tidal": see docs/operate/monitor.md.
groups:
  - name: tidal
    rules:
      - alert: TidalTableWithoutOwner
        expr: min by (job) (sum by (job, instance) (tidal_cluster_tables{state=~"no-owner|no-quorum|unsure"})) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} tables of {{ $labels.job }} have no owner and refuse requests"
          description: "Run `tidal status`, and bring back the nodes that are down."

      - alert: TidalQuorumAtRisk
        expr: max by (job) (tidal_cluster_tables_at_risk) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} tables of {{ $labels.job }} cannot lose another replica"
          description: "Restart nothing else. Bring back or replace the node that `tidal status` names."

      - alert: TidalRequestsRefused
        expr: sum by (job, code) (increase(tidal_requests_refused_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} refused requests with {{ $labels.code }}"
          description: "docs/reference/http-api.md explains the code; `tidal top` shows the recent events."

      - alert: TidalReplicaLag
        expr: max by (job) (tidal_cluster_lag_entries) > 1000 unless max by (job) (tidal_cluster_findings{kind="lag"}) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A replica of {{ $labels.job }} is {{ $value }} entries behind"
          description: "`tidal status` names the node. Check its disk and its network."

      - alert: TidalLinkBroken
        expr: max by (job) (tidal_cluster_findings{kind="link"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} cannot reach a live peer"
          description: "Restart nothing. `tidal status` names the nodes: check the network and the firewalls between them."

      - alert: TidalZoneAtRisk
        expr: max by (job) (tidal_cluster_findings{kind="zone"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The loss of one zone would stop {{ $labels.job }} or one of its tables"
          description: "`tidal status` names the zone. Bring back or add nodes in the other zones."

      - alert: TidalUpgradeNotFinalized
        expr: max by (job) (tidal_cluster_findings{kind="finalize"}) > 0
        for: 7d
        labels: {severity: warning}
        annotations:
          summary: "The upgrade of {{ $labels.job }} has not been finalized for a week"
          description: "Run `tidal cluster finalize`, unless you will return to the earlier release."

      - alert: TidalNodeCrashing
        expr: max by (job) (tidal_cluster_findings{kind="crashes"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} crash repeatedly"
          description: "`tidal status` names the nodes, and their logs have the cause. After an upgrade, run `tidal roll rollback`."

      - alert: TidalRollStopped
        expr: max by (job, kind) (tidal_cluster_findings{kind=~"roll-paused|roll-abandoned"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A roll of {{ $labels.job }} stands still, and blocks further rolls and safe drains"
          description: "`tidal roll status` shows why. Run `tidal roll resume`, `tidal roll rollback` or `tidal roll abort`."

      - alert: TidalBinaryOnTrial
        expr: max by (job) (tidal_cluster_findings{kind="trial"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} would return to their previous binary at a reboot"
          description: "Finish the upgrade, or run `tidal roll rollback`."

      - alert: TidalNodeCannotRestart
        expr: max by (job) (tidal_cluster_findings{kind=~"config-unusable|binary-unusable"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.job }} would not start again with their files"
          description: "`tidal status` names the node and the cause. Correct it before the next reboot."

      # These two rules cover all other kinds of findings. Many of those raise a more specific alert sooner.
      - alert: TidalFaultPersists
        expr: max by (job, kind) (tidal_cluster_findings{kind=~"node-down|not-ready|node-refused|disk-low|disk-full|requests-refused|no-leader|table-unavailable|table-degraded|at-risk|limit|move-blocked|cert-files|client-refused|renewal"}) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has had the finding {{ $labels.kind }} for 6 hours"
          description: "`tidal status` describes it."

      - alert: TidalAdvicePending
        expr: max by (job, kind) (tidal_cluster_findings{kind=~"drain|table-closed|one-replica|far-owner|two-zones|config-changed|binary-changed|node-cert|client-cert|shared-key|roots|issuers|rotation"}) > 0
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.job }} has had the finding {{ $labels.kind }} for a day"
          description: "`tidal status` describes it. If it is intended, silence this alert for that kind."

      - alert: TidalWatchLag
        expr: tidal_watch_lag_revisions > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A watch on {{ $labels.instance }} is {{ $value }} revisions behind"
          description: "`tidal top --sort=-behind` names the table. Its client reads too slowly, and loses the watch at a compaction."

      - alert: TidalLeasesNearLimit
        expr: max by (job) (tidal_table_leases_max) > 800000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A table of {{ $labels.job }} has {{ $value }} of at most 1,000,000 leases"
          description: "`tidal top --sort=-leases` names the table. Shorten the TTLs, or let rows share a lease."

      - alert: TidalTableNearLimit
        expr: max by (job) (tidal_table_size_limit_ratio) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A table of {{ $labels.job }} uses {{ $value | humanizePercentage }} of its size limit"
          description: "`tidal tables list` names the table, and `tidal tables usage` shows what fills it. At its limit it refuses puts."

      - alert: TidalLockWaiters
        expr: sum by (job) (tidal_lock_waiters) > 1000
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} clients of {{ $labels.job }} wait for locks"
          description: "`tidal top --sort=-waiters` names the table, and enter shows the holders. Check whether one is stuck."

      - alert: TidalTableClosed
        expr: sum by (job) (tidal_tables_closed) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tables of {{ $labels.job }} are closed to clients"
          description: "Finish the import or the restore by repeating its command, or drop the table."

      - alert: TidalNodeDown
        expr: up{job=~"tidal.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: "Check the process and its log."

      - alert: TidalClusterDown
        # A pod without an address is no target, and has no `up` at all.
        expr: max by (job) (max_over_time(up{job=~"tidal.*"}[1d])) unless max by (job) (up{job=~"tidal.*"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} can be scraped"
          description: "Check the nodes, and the network and certificate of Prometheus."

      - alert: TidalNotScraped
        expr: absent(up{job=~"tidal.*"})
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has no tidal node as a target"
          description: "Check that the pods exist, and that Prometheus selects the labels of the PodMonitor."

      - alert: TidalNodeNotReady
        expr: tidal_ready == 0 unless tidal_drain_claimed == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: "GET /health of the node lists the reasons."

      - alert: TidalDiskLow
        expr: tidal_disk_free_bytes < 2 * tidal_disk_reserve_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left"
          description: "Grow the volume, delete rows or add nodes."

      - alert: TidalDiskFull
        expr: tidal_disk_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no rows because its disk is full"
          description: "Grow the volume or free space; the node resumes by itself."

      - alert: TidalDiskStalled
        expr: increase(tidal_raft_stalls_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The raft loop of {{ $labels.instance }} stalled for more than a second"
          description: "The node's log has the cause. If it is the disk, check the kernel log and the disk's load."

      # Short lifetimes have shorter margins.
      - alert: TidalCertificateExpiring
        expr: |
          min by (job, instance, kind) (
            tidal_cert_not_after_timestamp_seconds - time() < 21 * 86400
            unless tidal_cert_not_after_timestamp_seconds - time() > tidal_cert_lifetime_seconds / 4)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "For files run `tidal certs renew`, and for a root `tidal certs rotate`. `tidal status` says why an automatic certificate is not renewed."

      - alert: TidalCertificateAboutToExpire
        expr: |
          min by (job, instance, kind) (
            tidal_cert_not_after_timestamp_seconds - time() < 3 * 86400
            unless tidal_cert_not_after_timestamp_seconds - time() > tidal_cert_lifetime_seconds / 12)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.kind }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew it today: connections fail once it has expired."

      - alert: TidalClientCertificateExpiring
        expr: min by (job, identity) (tidal_cert_due_client_not_after_timestamp_seconds) - time() < 21 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of client {{ $labels.identity }} expires in {{ $value | humanizeDuration }}"
          description: "Renew it, an enrolled one with `tidal certs enrol`, and have the client load it. `tidal certs check --cluster` shows what each client presents."

      - alert: TidalCertificateFilesUnusable
        expr: tidal_cert_files_good == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its certificate files, and would not start again"
          description: "`tidal certs reload` prints the cause."

      # No certificate outlasts its root. A root of ten years is due long before the margins above.
      - alert: TidalRootExpiring
        expr: |
          min by (job) (
            tidal_cert_not_after_timestamp_seconds{kind="root"} - time() < 365 * 86400
            and tidal_cert_lifetime_seconds >= 9 * 365 * 86400)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A root of {{ $labels.job }} expires in {{ $value | humanizeDuration }}"
          description: "`tidal certs rotate` replaces it while the cluster serves."

      - alert: TidalRenewalFailing
        expr: tidal_cert_renewal_failing + tidal_cert_unsaved > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot renew or store its automatic certificate"
          description: "`tidal status` prints the cause."

      - alert: TidalTooFewIssuers
        expr: max by (job) (tidal_cert_issuers) < clamp_max(count by (job) (tidal_cert_issuers), 2)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} issuers of certificates"
          description: "Without an issuer no certificate is renewed. Run `tidal certs issuer add NODE`."

      # These need the metrics of `tidal backup run`. The first also fires for a day after its process has gone.
      - alert: TidalArchiveBehind
        expr: time() - max by (job) (last_over_time(tidal_archive_stored_timestamp_seconds[1d]) < time() + 120) > 300
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has not stored the writes of all tables for over 15 minutes"
          description: "`tidal backup status` and the metric tidal_archive_problem_info name the table and the cause."

      - alert: TidalArchiveFault
        expr: >-
          max by (job) (tidal_archive_healthy) == 0
          or min by (job) (last_over_time(tidal_archive_stored_timestamp_seconds[1d])) >= time() + 120
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has an archive that cannot be relied on"
          description: "`tidal backup status` names the fault: a missing object, a refused write, or a wrong clock."

      - alert: TidalArchiveLoss
        expr: max by (job) (tidal_archive_losses) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has lost runs of its archive, or its cluster went back in time"
          description: "`tidal backup status` names the loss. Deleted runs can come back only until their versions expire. `--acknowledge` ends the alert."

      - alert: TidalArchiveGap
        expr: sum by (job) (increase(tidal_archive_gaps_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has missed changes that a table has compacted"
          description: "The archiver's log names the table. Run `tidal tables history TABLE --keep 24h`."

      # These need the node exporter beside tidal-backup.service, or kube-state-metrics beside the CronJob.
      - alert: TidalBackupOverdue
        expr: >-
          time() - (
            tidal_backup_success_timestamp_seconds
            or kube_cronjob_status_last_successful_time{cronjob=~"tidal.*backup"}
            or kube_cronjob_created{cronjob=~"tidal.*backup"}
          ) > 26 * 3600
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "No backup has succeeded for {{ $value | humanizeDuration }}"
          description: "Read `journalctl -u tidal-backup`, or the events and logs of the CronJob's last Job."

      - alert: TidalBackupNotReported
        expr: absent(tidal_archive_stored_timestamp_seconds or tidal_backup_success_timestamp_seconds or kube_cronjob_created{cronjob=~"tidal.*backup"})
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "Prometheus sees no archive and no scheduled backup of tidal"
          description: "Start an archive as in docs/operate/backup.md, and scrape it as in docs/operate/monitor.md."
