# Alerts. templates/prometheusrule.yaml makes rules of them, and docs/operations/alerts.md says what to do about each; a test
# compares the two. WHERE stands for the pods of this release. An alert with etcd's name behind `Metastore` is about the same
# as the one of etcd's mixin, for each member. `extensive`: its series exist only with metrics.detail=extensive.
# `age`: which limit of templates/backup/_alerts.tpl MAX_AGE stands for, in seconds; with 0 the alert is left out.
# NAMESPACE stands for the release's namespace, and selects series that have no label `pod`.
alerts:
  - alert: MetastoreTargetMissing
    expr: absent(metastore_core_up{WHERE})
    for: 5m
    severity: critical
    summary: Nothing is scraped from metastore.
    description: Neither core nor the sidecar has been seen for 5 minutes; the pod is gone or does not start, or Prometheus cannot reach it.

  # Only jobs that scrape a member count, so this alert is silent if no member responds. If a target has vanished, its pod is
  # expected for as long as another member lists it as a peer.
  - alert: MetastoreTargetDown
    expr: |
      group by (namespace, pod) (
        up{WHERE} == 0
        and on (namespace, job) (metastore_core_up{WHERE} or etcd_server_id{WHERE})
        or last_over_time(etcd_server_id{WHERE}[7d])
        and on (namespace, server_id) label_replace(etcd_network_active_peers{WHERE}, "server_id", "$1", "Remote", "(.*)")
        unless on (namespace, server_id) etcd_server_id{WHERE}
      )
      unless on (namespace, pod) (metastore_core_up{WHERE} or etcd_server_id{WHERE})
    for: 5m
    severity: warning
    summary: One member is not scraped.
    description: "{{ $labels.pod }}: no metrics for 5 minutes, so the alerts about its disk and certificates cannot fire; its sidecar or its pod is down, or Prometheus cannot reach it."

  - alert: MetastoreCoreDown
    expr: metastore_core_up{WHERE} == 0
    for: 2m
    severity: critical
    summary: Core does not respond to its sidecar.
    description: "{{ $labels.pod }}: core has not responded for 2 minutes; it serves no clients."

  - alert: MetastoreNotReady
    expr: metastore_sidecar_probe_success{WHERE,probe="readiness"} == 0
    for: 5m
    severity: critical
    summary: The member is not ready.
    description: "{{ $labels.pod }}: readiness has failed for 5 minutes; the client Service sends no clients here."

  - alert: MetastoreRestarting
    expr: changes(process_start_time_seconds{WHERE}[30m]) > 2
    for: 0m
    severity: warning
    summary: Core restarts again and again.
    description: "{{ $labels.pod }}: core started {{ $value }} times in half an hour."

  - alert: MetastoreNoLeader
    expr: etcd_server_has_leader{WHERE} == 0
    for: 1m
    severity: critical
    summary: The member has no leader.
    description: "{{ $labels.pod }}: no leader for a minute; writes and linearizable reads fail."

  - alert: MetastoreNoQuorum
    expr: |
      max by (namespace) (etcd_server_has_leader{WHERE}) == 0
      and on (namespace) etcd_network_active_peers{WHERE}
    for: 1m
    severity: critical
    summary: The cluster has no quorum.
    description: No member has had a leader for a minute; all writes and linearizable reads fail.

  - alert: MetastoreHighNumberOfLeaderChanges
    expr: increase(etcd_server_leader_changes_seen_total{WHERE}[15m]) >= 4
    for: 5m
    severity: warning
    summary: The leader changes often.
    description: "{{ $labels.pod }}: {{ $value }} changes of leader in 15 minutes; with one member, these are restarts."

  # A finding names the member. If a pod reports none, as when only its core is scraped, its failed connections count,
  # and the name is that of the pod that last had the id, or else the id. A member that is cut off from the leader would name
  # all the healthy members, so it is ignored.
  - alert: MetastoreMembersDown
    expr: |
      group by (namespace, member) (
        (
          max_over_time(metastore_finding{WHERE,kind="member_unreachable"}[2m])
          or on (namespace, pod) (
            (increase(etcd_network_peer_sent_failures_total{WHERE}[2m]) > 2)
            * on (namespace, To) group_left (member) topk by (namespace, To) (1, label_replace(
              label_replace(last_over_time(etcd_server_id{WHERE}[7d]), "To", "$1", "server_id", "(.*)"),
              "member", "$1", "pod", "(.*)"
            ))
            or on (namespace, pod, To)
            label_replace(increase(etcd_network_peer_sent_failures_total{WHERE}[2m]) > 2, "member", "$1", "To", "(.*)")
          )
        )
        unless on (namespace, pod) (etcd_server_has_leader{WHERE} == 0 and on (namespace) etcd_server_has_leader{WHERE} == 1)
      )
    for: 5m
    severity: warning
    summary: A member is down, or another member cannot reach it.
    description: "{{ $labels.member }}: connections to this member have failed for 5 minutes; without a majority the cluster stops."

  # etcd's alert tests the 99th percentile. One bucket spans 102 to 205 ms, so that test fires at 100 ms with a little jitter.
  # The mean does not depend on the buckets.
  - alert: MetastoreMemberCommunicationSlow
    expr: |
      max by (namespace, pod, member) (
        (
          rate(etcd_network_peer_round_trip_time_seconds_sum{WHERE}[5m])
          / rate(etcd_network_peer_round_trip_time_seconds_count{WHERE}[5m])
        )
        * on (namespace, To) group_left (member) topk by (namespace, To) (1, label_replace(
          label_replace(etcd_server_id{WHERE}, "To", "$1", "server_id", "(.*)"),
          "member", "$1", "pod", "(.*)"
        ))
        or on (namespace, pod, To) label_replace(
          rate(etcd_network_peer_round_trip_time_seconds_sum{WHERE}[5m])
          / rate(etcd_network_peer_round_trip_time_seconds_count{WHERE}[5m]),
          "member", "$1", "To", "(.*)"
        )
      )
      > 0.15
    for: 10m
    severity: warning
    summary: Communication between two members is slow.
    description: "{{ $labels.pod }}: the mean round trip to {{ $labels.member }} takes {{ $value | humanizeDuration }}."

  - alert: MetastoreMemberBehind
    expr: |
      etcd_server_proposals_applied_total{WHERE}
      < on (namespace) group_left ()
      max by (namespace) (etcd_server_proposals_committed_total{WHERE} offset 2m)
    for: 5m
    severity: warning
    summary: A member is far behind the others.
    description: "{{ $labels.pod }}: for 5 minutes the member has lacked writes that the cluster committed more than 2 minutes before."

  - alert: MetastoreLearnerStuck
    expr: etcd_server_is_learner{WHERE} == 1
    for: 15m
    severity: warning
    summary: A new member is not promoted.
    description: "{{ $labels.pod }}: a learner for 15 minutes; it does not vote, and no other member can join meanwhile."

  # The leader has one series for each other member, and `etcd_server_is_leader` counts for itself.
  - alert: MetastoreMemberCountMismatch
    expr: |
      max by (namespace) (
        count by (namespace, pod) (etcd_network_active_peers{WHERE} or etcd_server_is_leader{WHERE})
        and on (namespace, pod) etcd_server_is_leader{WHERE} == 1
      )
      != max by (namespace) (metastore_sidecar_replicas{WHERE} > 0)
    for: 30m
    severity: warning
    summary: The members are not those of the StatefulSet.
    description: "For 30 minutes the number of members, now {{ $value }}, has differed from the replicas of the StatefulSet."

  - alert: MetastoreKubernetesUnreachable
    expr: metastore_sidecar_kubernetes_up{WHERE} == 0
    for: 10m
    severity: warning
    summary: The sidecar cannot read its StatefulSet.
    description: "{{ $labels.pod }}: no response from the Kubernetes API for 10 minutes; the member serves, but scaling waits."

  - alert: MetastoreDataSetAside
    expr: time() - (metastore_data_set_aside_timestamp_seconds{WHERE} > 0)
    for: 0m
    severity: warning
    summary: A member has set its data aside.
    description: "{{ $labels.pod }}: {{ $value | humanizeDuration }} ago it set aside data that may contain writes that the cluster lacks; the data stays until you delete it."

  - alert: MetastoreMemberDiffered
    expr: metastore_wrong_rows_replaced{WHERE} == 1
    for: 0m
    severity: warning
    summary: A member had other data than the majority.
    description: "{{ $labels.pod }}: the data of this member differed from that of a majority, and was replaced with a snapshot; its disk or its memory may be broken."

  - alert: MetastoreFilesDamaged
    expr: metastore_files_damaged{WHERE} == 1
    for: 0m
    severity: critical
    summary: A member has a damaged file.
    description: "{{ $labels.pod }}: a block of the member's files is damaged, and the keys in it cannot be read there."

  - alert: MetastoreHighNumberOfFailedProposals
    expr: rate(etcd_server_proposals_failed_total{WHERE}[15m]) > 5
    for: 15m
    severity: warning
    summary: Many proposals fail.
    description: "{{ $labels.pod }}: {{ $value }} proposals a second fail."

  - alert: MetastoreHighNumberOfFailedGRPCRequests
    expr: |
      100 * sum without (grpc_type, grpc_code) (
        rate(grpc_server_handled_total{WHERE,grpc_code=~"Unknown|FailedPrecondition|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m])
      )
      / sum without (grpc_type, grpc_code) (rate(grpc_server_handled_total{WHERE}[5m]))
      > 5
    for: 10m
    severity: warning
    summary: Many requests fail.
    description: "{{ $labels.pod }}: {{ $value }} % of the requests of {{ $labels.grpc_method }} fail."

  - alert: MetastoreGRPCRequestsSlow
    extensive: true
    expr: |
      histogram_quantile(0.99, sum without (grpc_type) (
        rate(grpc_server_handling_seconds_bucket{WHERE,grpc_method!="Defragment",grpc_type="unary"}[5m])
      ))
      > 0.15
    for: 10m
    severity: warning
    summary: Requests are slow.
    description: "{{ $labels.pod }}: the 99th percentile of {{ $labels.grpc_method }} is {{ $value }} s."

  - alert: MetastoreCallsRefused
    expr: |
      sum without (trial, outcome) (
        rate(metastore_rate_limit_calls_total{WHERE,trial="false",outcome="refused"}[5m])
      )
      > 0
    for: 5m
    severity: warning
    summary: A limit refuses calls.
    description: "{{ $labels.pod }}: the limit {{ $labels.rule }} refuses {{ $value }} calls a second."

  - alert: MetastoreHighFsyncDurations
    expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{WHERE}[5m])) > 0.5
    for: 10m
    severity: warning
    summary: The disk syncs slowly.
    description: "{{ $labels.pod }}: the 99th percentile of log syncs is {{ $value }} s; every write waits for one."

  - alert: MetastoreHighCommitDurations
    expr: histogram_quantile(0.99, rate(etcd_disk_backend_commit_duration_seconds_bucket{WHERE}[5m])) > 0.25
    for: 10m
    severity: warning
    summary: The store writes slowly.
    description: "{{ $labels.pod }}: the 99th percentile of writes to the store is {{ $value }} s."

  - alert: MetastoreDatabaseQuotaLowSpace
    expr: |
      100 * etcd_mvcc_db_total_size_in_bytes{WHERE} / (etcd_server_quota_backend_bytes{WHERE} > 0) > 90
    for: 10m
    severity: critical
    summary: The quota is nearly used up.
    description: "{{ $labels.pod }}: {{ $value }} % of the quota is used; at 100 % core refuses writes. Run `metastore-sidecar usage` to find the largest prefixes."

  - alert: MetastoreExcessiveDatabaseGrowth
    expr: |
      predict_linear(etcd_mvcc_db_total_size_in_bytes{WHERE}[4h], 4 * 60 * 60)
      > (etcd_server_quota_backend_bytes{WHERE} > 0)
    for: 10m
    severity: warning
    summary: The store will reach its quota within four hours.
    description: "{{ $labels.pod }}: at the pace of the last four hours the store has {{ $value }} bytes four hours from now. Run `metastore-sidecar usage` to see which prefixes are large and often written."

  # Every member reports the same sums. A limit of 0 counts as 1, so that an empty prefix uses none of it.
  - alert: MetastorePrefixQuotaAlmostFull
    expr: |
      max by (namespace, prefix, limit) (
        label_replace(
          100 * metastore_prefix_quota_used_bytes{WHERE,trial="false"} / clamp_min(metastore_prefix_quota_limit_bytes{WHERE}, 1),
          "limit", "bytes", "", ""
        )
        or label_replace(
          100 * metastore_prefix_quota_used_keys{WHERE,trial="false"} / clamp_min(metastore_prefix_quota_limit_keys{WHERE}, 1),
          "limit", "keys", "", ""
        )
      )
      >= 80
    for: 5m
    severity: warning
    summary: A prefix has nearly used up its quota.
    description: "The prefix {{ $labels.prefix }} uses {{ $value | humanize }} % of its quota of {{ $labels.limit }}; at 100 % core refuses writes that would grow it."

  - alert: MetastoreDiskLow
    expr: metastore_sidecar_disk_level{WHERE,level="low"} == 1
    for: 0m
    severity: critical
    summary: The disk is low and writes are refused.
    description: "{{ $labels.pod }}: less than the reserve (at most 1 GiB) is free; core has raised the alarm NOSPACE, or left the clients to the other members."

  - alert: MetastoreDiskWarn
    expr: metastore_sidecar_disk_level{WHERE,level="warn"} == 1
    for: 10m
    severity: warning
    summary: The disk fills.
    description: "{{ $labels.pod }}: less of the volume is free than METASTORE_DISK_WARN_FREE."

  - alert: MetastoreDiskPredictFull
    expr: predict_linear(metastore_sidecar_disk_free_bytes{WHERE}[4h], 4 * 60 * 60) < 0
    for: 10m
    severity: warning
    summary: The disk will be full within four hours.
    description: "{{ $labels.pod }}: at the pace of the last four hours the disk is full within the next four."

  # Any sidecar may compact, so a later success at one of them ends the alert. The subquery finds the time of the last failure,
  # which it sees a few minutes late.
  - alert: MetastoreCompactionFailing
    expr: |
      sum by (namespace) (increase(metastore_sidecar_compaction_runs_total{WHERE,result="failed"}[3h])) > 2
      unless on (namespace)
      max by (namespace) (max_over_time(metastore_sidecar_compaction_last_success_timestamp_seconds{WHERE}[3h]) > 0) + 5 * 60
      > max by (namespace) (
        max_over_time(timestamp(increase(metastore_sidecar_compaction_runs_total{WHERE,result="failed"}[3m]) > 0)[3h:1m])
      )
    for: 0m
    severity: warning
    summary: Compactions of history fail.
    description: "{{ $value | humanize }} compactions failed in three hours, and none has succeeded since; history grows."

  # The first three lines require that compaction is on, and has been for six hours. The exceptions are, in this order: a
  # success at any sidecar, also before its restart; a compaction by core or a client; no history to remove; and a standby.
  - alert: MetastoreCompactionStale
    expr: |
      max by (namespace) (max_over_time(metastore_sidecar_compaction_paused{WHERE}[6h])) == 0
      and on (namespace) metastore_sidecar_compaction_paused{WHERE}
      and on (namespace) last_over_time(metastore_sidecar_compaction_paused{WHERE}[1h] offset 6h)
      unless on (namespace) time() - max_over_time(metastore_sidecar_compaction_last_success_timestamp_seconds{WHERE}[6h]) <= 6 * 60 * 60
      unless on (namespace) max by (namespace) (etcd_debugging_mvcc_compact_revision{WHERE})
        > max by (namespace) (etcd_debugging_mvcc_compact_revision{WHERE} offset 6h)
      unless on (namespace) max by (namespace) (metastore_sidecar_compaction_lag_revisions{WHERE}) == 0
      unless on (namespace) last_over_time(metastore_standby_stopped{WHERE}[6h])
    for: 10m
    severity: warning
    summary: History has not been compacted for a long time.
    description: Compaction is on, but no member has compacted for six hours; history grows.

  - alert: MetastoreDiskNotMeasured
    expr: time() - metastore_sidecar_disk_measured_timestamp_seconds{WHERE} > 2 * 60
    for: 5m
    severity: warning
    summary: The disk cannot be measured.
    description: "{{ $labels.pod }}: the figures of the disk are {{ $value | humanizeDuration }} old; its file system may hang."

  - alert: MetastoreConfigurationRefused
    expr: |
      metastore_sidecar_config_last_reload_successful{WHERE} == 0
      or metastore_sidecar_config_taken_by_core{WHERE} == 0
    for: 5m
    severity: warning
    summary: A changed setting was refused.
    description: "{{ $labels.pod }}: the sidecar or core refused the newest settings and keeps the previous ones."

  # cert-manager renews a certificate of 90 days 30 days before its end. A revocation list is often made for one week only.
  - alert: MetastoreCertificateExpiring
    expr: |
      (metastore_tls_expiry_timestamp_seconds{WHERE,file!~".*crl_file"} - time()) < 14 * 24 * 60 * 60
      or (metastore_tls_expiry_timestamp_seconds{WHERE,file=~".*crl_file"} - time()) < 0
    for: 15m
    severity: warning
    summary: A certificate expires within two weeks, or a revocation list is out of date.
    description: "{{ $labels.pod }}: renew {{ $labels.file }}; core reads the new one without a restart."

  - alert: MetastoreCertificateExpired
    expr: (metastore_tls_expiry_timestamp_seconds{WHERE,file!~".*crl_file"} - time()) < 24 * 60 * 60
    for: 5m
    severity: critical
    summary: A certificate has expired, or will within a day.
    description: "{{ $labels.pod }}: new connections fail when the certificate in {{ $labels.file }} has expired."

  - alert: MetastoreCertificateReloadFailed
    expr: metastore_tls_reload_failed{WHERE} == 1
    for: 5m
    severity: warning
    summary: Changed TLS files are not usable.
    description: "{{ $labels.pod }}: the {{ $labels.port }} port serves the previous files, and core would not start with the new ones."

  # Every member reads these times from the object store, and has no series until it has. So the newest of the last day
  # counts, and a store that was never reached fires, too.
  - alert: MetastoreBackupStale
    age: backup
    expr: |
      max by (namespace) (metastore_backup_enabled{WHERE}) == 1
      unless on (namespace) time() - max by (namespace) (max_over_time(metastore_backup_last_success_timestamp_seconds{WHERE}[1d])) <= MAX_AGE
    for: 30m
    severity: critical
    summary: The last backup is too old.
    description: At least two backups in a row are missing in the object store, or there is none at all.

  - alert: MetastoreBackupLogStale
    age: log
    expr: |
      max by (namespace) (metastore_backup_enabled{WHERE}) == 1
      unless on (namespace) time() - max by (namespace) (max_over_time(metastore_backup_log_last_success_timestamp_seconds{WHERE}[1d])) <= MAX_AGE
    for: 10m
    severity: warning
    summary: The log does not reach the object store.
    description: A restore would lose the writes since the log was last stored.

  # A new release has had no proof yet, so backups must have been on for as long.
  - alert: MetastoreBackupNotVerified
    age: proof
    expr: |
      max by (namespace) (metastore_backup_enabled{WHERE}) == 1
      unless on (namespace) time() - max by (namespace) (max_over_time(metastore_backup_last_verified_timestamp_seconds{WHERE}[MAX_AGEs])) <= MAX_AGE
      and on (namespace) metastore_backup_enabled{WHERE} offset MAX_AGEs == 1
    for: 30m
    severity: warning
    summary: No recent run has proved that the backups restore.
    description: The job that verifies the newest backup fails, or does not run.

  # Only a standby has these series. The lag also grows while the source does not respond. A stopped standby is not reported
  # as lagging, nor a lagging one as failing, so that one cause raises one alert.
  - alert: MetastoreStandbyLagging
    expr: |
      metastore_standby_lag_seconds{WHERE} > 60
      unless on (namespace, pod) metastore_standby_stopped{WHERE} == 1
    for: 5m
    severity: warning
    summary: The standby is behind its source, or cannot reach it.
    description: "{{ $labels.pod }}: the lag is {{ $value | humanizeDuration }}; reads return old data, and a promotion would lose the newer writes."

  - alert: MetastoreStandbyStopped
    expr: max by (namespace) (metastore_standby_stopped{WHERE}) == 1
    for: 0m
    severity: critical
    summary: The standby has stopped following its source.
    description: The source was restored, or has compacted revisions that the standby lacks; the standby requires a new copy.

  - alert: MetastoreStandbyDiffers
    expr: min by (namespace) (metastore_standby_hashes_agree{WHERE}) == 0
    for: 0m
    severity: critical
    summary: The standby's data differs from its source's.
    description: The hashes differed in two consecutive comparisons; the standby requires a new copy.

  - alert: MetastoreStandbyTaskFailing
    expr: |
      metastore_standby_task_failing{WHERE} == 1
      unless on (namespace, pod) metastore_standby_lag_seconds{WHERE} > 60
    for: 10m
    severity: warning
    summary: A task of the standby fails.
    description: "{{ $labels.pod }}: the task {{ $labels.task }} has failed for 10 minutes; the status page gives the reason."

  # Every sidecar reports on all members, and a finding may have short gaps. The selector omits the kinds that another alert
  # always reports, so a new kind fires. Other kinds are omitted only while an alert with another threshold is pending or
  # firing. This rule must be the last one, so that it reads the current state of the others.
  - alert: MetastoreFinding
    expr: |
      group by (namespace, kind, member) (max_over_time(metastore_finding{
        WHERE,
        kind!~"core_down|starting|not_ready|no_quorum|member_unreachable|link_broken|slow_network|sidecar_lost",
        kind!~"certificate_expired|certificate_expiring|tls_reload_failed|files_damaged|data_set_aside|disk_low",
        kind!~"prefix_quota_almost_full|standby_stopped|standby_differs|standby_task_failing"
      }[2m]))
      unless on (namespace, kind, member) label_replace(
        label_replace(ALERTS{WHERE,alertname="MetastoreHighFsyncDurations"}, "kind", "slow_disk", "", "")
        or label_replace(ALERTS{WHERE,alertname="MetastoreMemberBehind"}, "kind", "member_behind", "", "")
        or label_replace(ALERTS{WHERE,alertname="MetastoreCallsRefused"}, "kind", "calls_refused", "", "")
        or label_replace(ALERTS{WHERE,alertname="MetastoreHighNumberOfFailedGRPCRequests"}, "kind", "calls_time_out", "", ""),
        "member", "$1", "pod", "(.*)"
      )
      unless on (namespace, kind) (
        label_replace(ALERTS{WHERE,alertname="MetastoreDatabaseQuotaLowSpace"}, "kind", "quota_almost_full", "", "")
        or label_replace(ALERTS{WHERE,alertname=~"Metastore(DiskLow|DatabaseQuotaLowSpace)"}, "kind", "not_healthy", "", "")
        or label_replace(ALERTS{NAMESPACE,alertname="MetastorePrefixQuotaAlmostFull"}, "kind", "prefix_quota_full", "", "")
        or label_replace(ALERTS{NAMESPACE,alertname=~"MetastoreCompaction(Failing|Stale)"}, "kind", "compaction_overdue", "", "")
        or label_replace(ALERTS{NAMESPACE,alertname=~"MetastoreBackup(Log)?Stale"}, "kind", "backup_failing", "", "")
        or label_replace(ALERTS{NAMESPACE,alertname=~"MetastoreStandby(Lagging|Stopped)"}, "kind", "standby_lagging", "", "")
      )
    for: 5m
    severity: warning
    summary: The members report a problem.
    description: "{{ or $labels.member \"The cluster\" }}: the finding {{ $labels.kind }} has lasted for several minutes. Run `metastore-sidecar status --check` at any member for the evidence and the advice."
