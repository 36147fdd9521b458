# Each alert with what makes it fire, in the words of `promtool test rules`; rendered for a release named
# store in the namespace shop, by tests/kubernetes/chart/test_monitoring.py. The first case is a healthy day.
evaluation_interval: 1m

tests:
  - name: a healthy day
    interval: 1m
    input_series:
      - {series: 'metastore_core_up{namespace="shop",pod="store-metastore-0"}', values: '1x400'}
      - {series: 'metastore_sidecar_probe_success{namespace="shop",pod="store-metastore-0",probe="readiness"}', values: '1x400'}
      - {series: 'process_start_time_seconds{namespace="shop",pod="store-metastore-0"}', values: '5x400'}
      - {series: 'etcd_server_has_leader{namespace="shop",pod="store-metastore-0"}', values: '1x400'}
      - {series: 'etcd_server_leader_changes_seen_total{namespace="shop",pod="store-metastore-0"}', values: '1x400'}
      - {series: 'etcd_server_proposals_failed_total{namespace="shop",pod="store-metastore-0"}', values: '0x400'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-0",To="b2"}', values: '3x400'}
      - {series: 'etcd_server_proposals_committed_total{namespace="shop",pod="store-metastore-0"}', values: '600+600x400'}
      - {series: 'etcd_server_proposals_applied_total{namespace="shop",pod="store-metastore-0"}', values: '600+600x400'}
      - {series: 'etcd_server_proposals_applied_total{namespace="shop",pod="store-metastore-1"}', values: '0+600x400'}
      - {series: 'metastore_tls_expiry_timestamp_seconds{namespace="shop",pod="store-metastore-0",file="cert_file"}', values: '2592000x400'}
      - {series: 'metastore_tls_reload_failed{namespace="shop",pod="store-metastore-0",port="client"}', values: '0x400'}
      - {series: 'metastore_wrong_rows_replaced{namespace="shop",pod="store-metastore-0"}', values: '0x400'}
      - {series: 'grpc_server_handled_total{namespace="shop",pod="store-metastore-0",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="OK"}', values: '0+600x400'}
      - {series: 'grpc_server_handled_total{namespace="shop",pod="store-metastore-0",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="Unavailable"}', values: '0+6x400'}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{namespace="shop",pod="store-metastore-0"}', values: '1000x400'}
      - {series: 'etcd_server_quota_backend_bytes{namespace="shop",pod="store-metastore-0"}', values: '10000x400'}
      - {series: 'metastore_sidecar_disk_level{namespace="shop",pod="store-metastore-0",level="ok"}', values: '1x400'}
      - {series: 'metastore_sidecar_disk_level{namespace="shop",pod="store-metastore-0",level="warn"}', values: '0x400'}
      - {series: 'metastore_sidecar_disk_level{namespace="shop",pod="store-metastore-0",level="low"}', values: '0x400'}
      - {series: 'metastore_sidecar_disk_free_bytes{namespace="shop",pod="store-metastore-0"}', values: '90000x400'}
      - {series: 'metastore_sidecar_disk_measured_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '0+60x400'}
      - {series: 'metastore_sidecar_compaction_runs_total{namespace="shop",pod="store-metastore-0",result="failed"}', values: '0x400'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '60+60x400'}
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '0x400'}
      - {series: 'up{namespace="shop",pod="store-metastore-0"}', values: '1x400'}
      - {series: 'metastore_sidecar_config_last_reload_successful{namespace="shop",pod="store-metastore-0"}', values: '1x400'}
      - {series: 'metastore_sidecar_config_taken_by_core{namespace="shop",pod="store-metastore-0"}', values: '1x400'}
      - {series: 'metastore_rate_limit_calls_total{namespace="shop",pod="store-metastore-0",rule="Put=5/10",trial="false",outcome="delayed"}', values: '0+600x400'}
      - {series: 'metastore_rate_limit_calls_total{namespace="shop",pod="store-metastore-0",rule="Put=5/10",trial="false",outcome="refused"}', values: '0x400'}
      - {series: 'metastore_rate_limit_calls_total{namespace="shop",pod="store-metastore-0",rule="all=5/10",trial="true",outcome="refused"}', values: '0+600x400'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="0.032"}', values: '0+100x400'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="8.192"}', values: '0+100x400'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="+Inf"}', values: '0+100x400'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="0.032"}', values: '0+100x400'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="8.192"}', values: '0+100x400'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="+Inf"}', values: '0+100x400'}
      - {series: 'grpc_server_handling_seconds_bucket{namespace="shop",pod="store-metastore-0",le="0.032",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"}', values: '0+100x400'}
      - {series: 'grpc_server_handling_seconds_bucket{namespace="shop",pod="store-metastore-0",le="8.192",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"}', values: '0+100x400'}
      - {series: 'grpc_server_handling_seconds_bucket{namespace="shop",pod="store-metastore-0",le="+Inf",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"}', values: '0+100x400'}
    alert_rule_test:
      - eval_time: 6h
        alertname: MetastoreTargetMissing
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreCoreDown
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreNotReady
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreRestarting
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreNoLeader
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreHighNumberOfLeaderChanges
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreMembersDown
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreMemberBehind
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreMemberDiffered
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreFilesDamaged
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreHighNumberOfFailedProposals
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreHighNumberOfFailedGRPCRequests
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreGRPCRequestsSlow
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreHighFsyncDurations
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreHighCommitDurations
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreDatabaseQuotaLowSpace
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreExcessiveDatabaseGrowth
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreDiskLow
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreDiskWarn
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreDiskPredictFull
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreCompactionFailing
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreCompactionStale
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreDiskNotMeasured
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreConfigurationRefused
        exp_alerts: []
      - eval_time: 6h
        alertname: MetastoreCallsRefused
        exp_alerts: []
      - {eval_time: 6h, alertname: MetastoreTargetDown, exp_alerts: []}
      - {eval_time: 6h, alertname: MetastoreFinding, exp_alerts: []}
  - name: nothing is scraped
    interval: 1m
    input_series:
      - {series: 'metastore_core_up{namespace="shop",pod="store-metastore-0"}', values: '1x5 stale'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreTargetMissing
        exp_alerts: []
      - eval_time: 12m
        alertname: MetastoreTargetMissing
        exp_alerts:
          - exp_labels: {namespace: shop, severity: critical}
  - name: one sidecar is lost, and one restarts
    interval: 1m
    input_series:
      - {series: 'up{namespace="shop",pod="store-metastore-0",job="etcd-store"}', values: '1x20'}
      - {series: 'metastore_core_up{namespace="shop",pod="store-metastore-0",job="etcd-store"}', values: '1x20'}
      - {series: 'up{namespace="shop",pod="store-metastore-1",job="etcd-store"}', values: '1x4 0x2 1x12'}
      - {series: 'metastore_core_up{namespace="shop",pod="store-metastore-1",job="etcd-store"}', values: '1x4 stale _ _ 1x12'}
      - {series: 'up{namespace="shop",pod="store-metastore-2",job="etcd-store"}', values: '1x4 0x15'}
      - {series: 'metastore_core_up{namespace="shop",pod="store-metastore-2",job="etcd-store"}', values: '1x4 stale'}
    alert_rule_test:
      - {eval_time: 9m, alertname: MetastoreTargetDown, exp_alerts: []}
      - eval_time: 10m
        alertname: MetastoreTargetDown
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-2, severity: warning}
      - {eval_time: 15m, alertname: MetastoreTargetMissing, exp_alerts: []}
  - name: a target has never responded, and then all targets are lost
    interval: 1m
    input_series:
      - {series: 'up{namespace="shop",pod="store-metastore-0",job="etcd-store"}', values: '1x9 0x10'}
      - {series: 'metastore_core_up{namespace="shop",pod="store-metastore-0",job="etcd-store"}', values: '1x9 stale'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-0",server_id="a1",job="etcd-store"}', values: '1x9 stale'}
      - {series: 'etcd_network_active_peers{namespace="shop",pod="store-metastore-0",Remote="b2"}', values: '0x9 stale'}
      - {series: 'up{namespace="shop",pod="store-metastore-1",job="etcd-store"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 9m
        alertname: MetastoreTargetDown
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
      - {eval_time: 16m, alertname: MetastoreTargetDown, exp_alerts: []}
      - eval_time: 16m
        alertname: MetastoreTargetMissing
        exp_alerts:
          - exp_labels: {namespace: shop, severity: critical}
  - name: the target of a member vanishes, and another member is scaled away
    interval: 1m
    input_series:
      - {series: 'metastore_core_up{namespace="shop",pod="store-metastore-0",job="etcd-store"}', values: '1x90'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-0",server_id="a1"}', values: '1x90'}
      - {series: 'etcd_network_active_peers{namespace="shop",pod="store-metastore-0",Remote="b2"}', values: '1x4 0x85'}
      - {series: 'etcd_network_active_peers{namespace="shop",pod="store-metastore-0",Remote="c3"}', values: '1x4 stale'}
      - {series: 'up{namespace="shop",pod="store-metastore-1",job="etcd-store"}', values: '1x4 stale'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-1",server_id="b2"}', values: '1x4 stale'}
      - {series: 'up{namespace="shop",pod="store-metastore-2",job="etcd-store"}', values: '1x4 0 stale'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-2",server_id="c3"}', values: '1x4 stale'}
    alert_rule_test:
      - {eval_time: 9m, alertname: MetastoreTargetDown, exp_alerts: []}
      - eval_time: 10m
        alertname: MetastoreTargetDown
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
      - eval_time: 90m
        alertname: MetastoreTargetDown
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
  - name: another job and a former address neither raise nor hide a lost target
    interval: 1m
    input_series:
      - {series: 'up{namespace="shop",pod="store-metastore-0",job="etcd-store"}', values: '1x20'}
      - {series: 'metastore_core_up{namespace="shop",pod="store-metastore-0",job="etcd-store"}', values: '1x20'}
      - {series: 'up{namespace="shop",pod="store-metastore-0",job="etcd-store",instance="former"}', values: '0x20'}
      - {series: 'up{namespace="shop",pod="store-metastore-1",job="etcd-store"}', values: '0x20'}
      - {series: 'up{namespace="shop",pod="store-metastore-1",job="mesh"}', values: '1x20'}
      - {series: 'up{namespace="shop",pod="store-metastore-7",job="mesh"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreTargetDown
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
  - name: one of the cores that are scraped alone is lost
    interval: 1m
    input_series:
      - {series: 'up{namespace="shop",pod="store-metastore-0",job="etcd-store"}', values: '1x20'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-0",server_id="a1",job="etcd-store"}', values: '1x20'}
      - {series: 'up{namespace="shop",pod="store-metastore-1",job="etcd-store"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreTargetDown
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
  - name: another release is not this one
    interval: 1m
    input_series:
      - {series: 'metastore_core_up{namespace="shop",pod="other-0"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreCoreDown
        exp_alerts: []
  - name: core does not answer
    interval: 1m
    input_series:
      - {series: 'metastore_core_up{namespace="shop",pod="store-metastore-0"}', values: '1x4 0x20'}
    alert_rule_test:
      - eval_time: 6m
        alertname: MetastoreCoreDown
        exp_alerts: []
      - eval_time: 7m
        alertname: MetastoreCoreDown
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: critical}
  - name: not ready
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_probe_success{namespace="shop",pod="store-metastore-0",probe="readiness"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 4m
        alertname: MetastoreNotReady
        exp_alerts: []
      - eval_time: 5m
        alertname: MetastoreNotReady
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, probe: readiness, severity: critical}
  - name: core restarts
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{namespace="shop",pod="store-metastore-0"}', values: '1x5 2x5 3x5 4x5'}
    alert_rule_test:
      - eval_time: 12m
        alertname: MetastoreRestarting
        exp_alerts: []
      - eval_time: 20m
        alertname: MetastoreRestarting
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: no leader
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{namespace="shop",pod="store-metastore-0"}', values: '1 0x20'}
    alert_rule_test:
      - eval_time: 1m
        alertname: MetastoreNoLeader
        exp_alerts: []
      - eval_time: 2m
        alertname: MetastoreNoLeader
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: critical}
  - name: the leader changes
    interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{namespace="shop",pod="store-metastore-0"}', values: '0+1x40'}
    alert_rule_test:
      - eval_time: 30m
        alertname: MetastoreHighNumberOfLeaderChanges
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: of three members that were never scraped, one is down, one hangs, and one restarts
    interval: 1m
    input_series:
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-0",To="b2"}', values: '3x5 63+60x20'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-0",To="c3"}', values: '3x5 8+5x20'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-0",To="d4"}', values: '3x5 63x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreMembersDown
        exp_alerts: []
      - eval_time: 11m
        alertname: MetastoreMembersDown
        exp_alerts:
          - exp_labels: {namespace: shop, member: b2, severity: warning}
          - exp_labels: {namespace: shop, member: c3, severity: warning}
  - name: two members name a dead one, whose name is not that of its target
    interval: 1m
    input_series:
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="member_unreachable",member="host-c"}', values: '1x2 stale 1x16'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-1",kind="member_unreachable",member="host-c"}', values: '1x2 stale 1x16'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-0",To="c3"}', values: '0+60x20'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-1",To="c3"}', values: '0+60x20'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-2",server_id="c3"}', values: '1 stale'}
    alert_rule_test:
      - {eval_time: 4m, alertname: MetastoreMembersDown, exp_alerts: []}
      - eval_time: 5m
        alertname: MetastoreMembersDown
        exp_alerts:
          - exp_labels: {namespace: shop, member: host-c, severity: warning}
      - eval_time: 15m
        alertname: MetastoreMembersDown
        exp_alerts:
          - exp_labels: {namespace: shop, member: host-c, severity: warning}
      - {eval_time: 15m, alertname: MetastoreFinding, exp_alerts: []}
  - name: cores alone name a dead member by its pod
    interval: 1m
    input_series:
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-0",To="c3"}', values: '0+60x90'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-1",To="c3"}', values: '0+60x90'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-0",server_id="a1"}', values: '1x90'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-1",server_id="b2"}', values: '1x90'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-2",server_id="c3",instance="former"}', values: '1 stale'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-2",server_id="c3"}', values: '_ 1 stale'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreMembersDown
        exp_alerts:
          - exp_labels: {namespace: shop, member: store-metastore-2, severity: warning}
      - eval_time: 90m
        alertname: MetastoreMembersDown
        exp_alerts:
          - exp_labels: {namespace: shop, member: store-metastore-2, severity: warning}
  - name: a member with a sidecar and one without raise one alert
    interval: 1m
    input_series:
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="member_unreachable",member="store-metastore-2"}', values: '1x20'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-0",To="c3"}', values: '0+60x20'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-1",To="c3"}', values: '0+60x20'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-2",server_id="c3"}', values: '1 stale'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreMembersDown
        exp_alerts:
          - exp_labels: {namespace: shop, member: store-metastore-2, severity: warning}
  - name: a member that is cut off does not name the healthy ones, until no member has a leader
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{namespace="shop",pod="store-metastore-0"}', values: '1x9 0x10'}
      - {series: 'etcd_server_has_leader{namespace="shop",pod="store-metastore-1"}', values: '1x9 0x10'}
      - {series: 'etcd_server_has_leader{namespace="shop",pod="store-metastore-2"}', values: '0x20'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-0",To="c3"}', values: '0+60x20'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-1",To="c3"}', values: '0+60x20'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-2",server_id="c3"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-2",kind="member_unreachable",member="store-metastore-0"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-2",kind="member_unreachable",member="store-metastore-1"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 9m
        alertname: MetastoreMembersDown
        exp_alerts:
          - exp_labels: {namespace: shop, member: store-metastore-2, severity: warning}
      - eval_time: 15m
        alertname: MetastoreMembersDown
        exp_alerts:
          - exp_labels: {namespace: shop, member: store-metastore-0, severity: warning}
          - exp_labels: {namespace: shop, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, member: store-metastore-2, severity: warning}
  - name: a member restarts within two minutes
    interval: 1m
    input_series:
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="member_unreachable",member="store-metastore-2"}', values: '_x5 1 1 stale'}
      - {series: 'etcd_network_peer_sent_failures_total{namespace="shop",pod="store-metastore-0",To="c3"}', values: '0x4 60 120x15'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-2",server_id="c3"}', values: '1x4 stale _ 1x13'}
    alert_rule_test:
      - {eval_time: 9m, alertname: MetastoreMembersDown, exp_alerts: []}
      - {eval_time: 10m, alertname: MetastoreMembersDown, exp_alerts: []}
      - {eval_time: 11m, alertname: MetastoreMembersDown, exp_alerts: []}
  - name: members are 30 ms apart, 100 ms with jitter into the next bucket, or stall once
    interval: 1m
    input_series:
      - {series: 'etcd_network_peer_round_trip_time_seconds_sum{namespace="shop",pod="store-metastore-0",To="b2"}', values: '0+0.9x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_count{namespace="shop",pod="store-metastore-0",To="b2"}', values: '0+30x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_sum{namespace="shop",pod="store-metastore-0",To="c3"}', values: '0+3.06x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_count{namespace="shop",pod="store-metastore-0",To="c3"}', values: '0+30x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{namespace="shop",pod="store-metastore-0",To="c3",le="0.0512"}', values: '0+0x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{namespace="shop",pod="store-metastore-0",To="c3",le="0.1024"}', values: '0+15x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{namespace="shop",pod="store-metastore-0",To="c3",le="0.2048"}', values: '0+30x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_bucket{namespace="shop",pod="store-metastore-0",To="c3",le="+Inf"}', values: '0+30x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_sum{namespace="shop",pod="store-metastore-1",To="c3"}', values: '0+0.9x5 65+0.9x24'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_count{namespace="shop",pod="store-metastore-1",To="c3"}', values: '0+30x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_sum{namespace="shop",pod="store-metastore-2",To="b2"}', values: '5x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_count{namespace="shop",pod="store-metastore-2",To="b2"}', values: '9x30'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-1",server_id="b2"}', values: '1x30'}
    alert_rule_test:
      - {eval_time: 16m, alertname: MetastoreMemberCommunicationSlow, exp_alerts: []}
      - {eval_time: 30m, alertname: MetastoreMemberCommunicationSlow, exp_alerts: []}
  - name: two members are 200 ms away, and one of them is not scraped
    interval: 1m
    input_series:
      - {series: 'etcd_network_peer_round_trip_time_seconds_sum{namespace="shop",pod="store-metastore-0",To="b2"}', values: '0+6x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_count{namespace="shop",pod="store-metastore-0",To="b2"}', values: '0+30x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_sum{namespace="shop",pod="store-metastore-0",To="c3"}', values: '0+6x30'}
      - {series: 'etcd_network_peer_round_trip_time_seconds_count{namespace="shop",pod="store-metastore-0",To="c3"}', values: '0+30x30'}
      - {series: 'etcd_server_id{namespace="shop",pod="store-metastore-1",server_id="b2"}', values: '1x30'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="slow_network",member="store-metastore-1"}', values: '1x30'}
    alert_rule_test:
      - {eval_time: 10m, alertname: MetastoreMemberCommunicationSlow, exp_alerts: []}
      - eval_time: 15m
        alertname: MetastoreMemberCommunicationSlow
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, pod: store-metastore-0, member: c3, severity: warning}
      - {eval_time: 15m, alertname: MetastoreFinding, exp_alerts: []}
  - name: one member is cut off, and then the quorum is lost
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{namespace="shop",pod="store-metastore-0"}', values: '1x9 0x10'}
      - {series: 'etcd_server_has_leader{namespace="shop",pod="store-metastore-1"}', values: '0x20'}
      - {series: 'etcd_network_active_peers{namespace="shop",pod="store-metastore-0",Remote="b2"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 9m
        alertname: MetastoreNoQuorum
        exp_alerts: []
      - eval_time: 12m
        alertname: MetastoreNoQuorum
        exp_alerts:
          - exp_labels: {namespace: shop, severity: critical}
  - name: a single member without a leader has no quorum to lose
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{namespace="shop",pod="store-metastore-0"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 12m
        alertname: MetastoreNoQuorum
        exp_alerts: []
  - name: one learner is promoted, and one is not
    interval: 1m
    input_series:
      - {series: 'etcd_server_is_learner{namespace="shop",pod="store-metastore-1"}', values: '1x5 0x20'}
      - {series: 'etcd_server_is_learner{namespace="shop",pod="store-metastore-2"}', values: '1x25'}
    alert_rule_test:
      - eval_time: 14m
        alertname: MetastoreLearnerStuck
        exp_alerts: []
      - eval_time: 16m
        alertname: MetastoreLearnerStuck
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-2, severity: warning}
  - name: three members stay after a scale to one
    interval: 1m
    input_series:
      - {series: 'etcd_server_is_leader{namespace="shop",pod="store-metastore-0"}', values: '1x90'}
      - {series: 'etcd_network_active_peers{namespace="shop",pod="store-metastore-0",Remote="b2"}', values: '1x90'}
      - {series: 'etcd_network_active_peers{namespace="shop",pod="store-metastore-0",Remote="c3"}', values: '0x90'}
      - {series: 'etcd_server_is_leader{namespace="shop",pod="store-metastore-1"}', values: '0x90'}
      - {series: 'metastore_sidecar_replicas{namespace="shop",pod="store-metastore-0"}', values: '3x40 1x50'}
      - {series: 'metastore_sidecar_replicas{namespace="shop",pod="store-metastore-1"}', values: '0x90'}
    alert_rule_test:
      - eval_time: 40m
        alertname: MetastoreMemberCountMismatch
        exp_alerts: []
      - eval_time: 70m
        alertname: MetastoreMemberCountMismatch
        exp_alerts: []
      - eval_time: 72m
        alertname: MetastoreMemberCountMismatch
        exp_alerts:
          - exp_labels: {namespace: shop, severity: warning}
  - name: one member stays alone after a scale to three
    interval: 1m
    input_series:
      - {series: 'etcd_server_is_leader{namespace="shop",pod="store-metastore-0"}', values: '1x90'}
      - {series: 'metastore_sidecar_replicas{namespace="shop",pod="store-metastore-0"}', values: '1x40 3x50'}
    alert_rule_test:
      - eval_time: 40m
        alertname: MetastoreMemberCountMismatch
        exp_alerts: []
      - eval_time: 72m
        alertname: MetastoreMemberCountMismatch
        exp_alerts:
          - exp_labels: {namespace: shop, severity: warning}
  - name: the Kubernetes API is away, briefly for one pod
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_kubernetes_up{namespace="shop",pod="store-metastore-0"}', values: '0x3 1x20'}
      - {series: 'metastore_sidecar_kubernetes_up{namespace="shop",pod="store-metastore-1"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 9m
        alertname: MetastoreKubernetesUnreachable
        exp_alerts: []
      - eval_time: 11m
        alertname: MetastoreKubernetesUnreachable
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
  - name: a member sets its data aside
    interval: 1m
    input_series:
      - {series: 'metastore_data_set_aside_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '0x1500'}
      - {series: 'metastore_data_set_aside_timestamp_seconds{namespace="shop",pod="store-metastore-1"}', values: '0x9 600x1500 0x100'}
    alert_rule_test:
      - eval_time: 9m
        alertname: MetastoreDataSetAside
        exp_alerts: []
      - eval_time: 11m
        alertname: MetastoreDataSetAside
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
      - eval_time: 25h
        alertname: MetastoreDataSetAside
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
      - eval_time: 26h
        alertname: MetastoreDataSetAside
        exp_alerts: []
  - name: a member is behind
    interval: 1m
    input_series:
      - {series: 'etcd_server_proposals_committed_total{namespace="shop",pod="store-metastore-0"}', values: '0+100x20'}
      - {series: 'etcd_server_proposals_applied_total{namespace="shop",pod="store-metastore-0"}', values: '0+100x20'}
      - {series: 'etcd_server_proposals_committed_total{namespace="shop",pod="store-metastore-1"}', values: '0+100x5 500x20'}
      - {series: 'etcd_server_proposals_applied_total{namespace="shop",pod="store-metastore-1"}', values: '0+100x5 500x20'}
    alert_rule_test:
      - eval_time: 12m
        alertname: MetastoreMemberBehind
        exp_alerts: []
      - eval_time: 13m
        alertname: MetastoreMemberBehind
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
  - name: a member that is behind catches up, and there are no more writes
    interval: 1m
    input_series:
      - {series: 'etcd_server_proposals_committed_total{namespace="shop",pod="store-metastore-0"}', values: '0+100x5 500x30'}
      - {series: 'etcd_server_proposals_applied_total{namespace="shop",pod="store-metastore-1"}', values: '0x6 500x30'}
    alert_rule_test:
      - eval_time: 8m
        alertname: MetastoreMemberBehind
        exp_alerts: []
      - eval_time: 20m
        alertname: MetastoreMemberBehind
        exp_alerts: []
  - name: a member had other rows
    interval: 1m
    input_series:
      - {series: 'metastore_wrong_rows_replaced{namespace="shop",pod="store-metastore-0"}', values: '0x10'}
      - {series: 'metastore_wrong_rows_replaced{namespace="shop",pod="store-metastore-1"}', values: '0x5 1x5'}
    alert_rule_test:
      - eval_time: 5m
        alertname: MetastoreMemberDiffered
        exp_alerts: []
      - eval_time: 7m
        alertname: MetastoreMemberDiffered
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-1, severity: warning}
  - name: a file is damaged
    interval: 1m
    input_series:
      - {series: 'metastore_files_damaged{namespace="shop",pod="store-metastore-0"}', values: '0x5 1x5'}
    alert_rule_test:
      - eval_time: 5m
        alertname: MetastoreFilesDamaged
        exp_alerts: []
      - eval_time: 7m
        alertname: MetastoreFilesDamaged
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: critical}
  - name: writes get no answer
    interval: 1m
    input_series:
      - {series: 'etcd_server_proposals_failed_total{namespace="shop",pod="store-metastore-0"}', values: '0+600x60'}
    alert_rule_test:
      - eval_time: 40m
        alertname: MetastoreHighNumberOfFailedProposals
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: requests fail
    interval: 1m
    input_series:
      - {series: 'grpc_server_handled_total{namespace="shop",pod="store-metastore-0",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="OK"}', values: '0+90x40'}
      - {series: 'grpc_server_handled_total{namespace="shop",pod="store-metastore-0",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put",grpc_code="Unavailable"}', values: '0+10x40'}
    alert_rule_test:
      - eval_time: 30m
        alertname: MetastoreHighNumberOfFailedGRPCRequests
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, grpc_service: etcdserverpb.KV, grpc_method: Put, severity: warning}
  - name: requests are slow
    interval: 1m
    input_series:
      - {series: 'grpc_server_handling_seconds_bucket{namespace="shop",pod="store-metastore-0",le="0.032",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"}', values: '0+0x400'}
      - {series: 'grpc_server_handling_seconds_bucket{namespace="shop",pod="store-metastore-0",le="8.192",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"}', values: '0+100x400'}
      - {series: 'grpc_server_handling_seconds_bucket{namespace="shop",pod="store-metastore-0",le="+Inf",grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"}', values: '0+100x400'}
    alert_rule_test:
      - eval_time: 30m
        alertname: MetastoreGRPCRequestsSlow
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, grpc_service: etcdserverpb.KV, grpc_method: Put, severity: warning}
  - name: syncs are slow
    interval: 1m
    input_series:
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="0.032"}', values: '0+0x400'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="8.192"}', values: '0+100x400'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="+Inf"}', values: '0+100x400'}
    alert_rule_test:
      - eval_time: 30m
        alertname: MetastoreHighFsyncDurations
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: store writes are slow
    interval: 1m
    input_series:
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="0.032"}', values: '0+0x400'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="8.192"}', values: '0+100x400'}
      - {series: 'etcd_disk_backend_commit_duration_seconds_bucket{namespace="shop",pod="store-metastore-0",le="+Inf"}', values: '0+100x400'}
    alert_rule_test:
      - eval_time: 30m
        alertname: MetastoreHighCommitDurations
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: the quota is nearly used up
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{namespace="shop",pod="store-metastore-0"}', values: '91x20'}
      - {series: 'etcd_server_quota_backend_bytes{namespace="shop",pod="store-metastore-0"}', values: '100x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreDatabaseQuotaLowSpace
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: critical}
  - name: without a quota none is used up
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{namespace="shop",pod="store-metastore-0"}', values: '91x20'}
      - {series: 'etcd_server_quota_backend_bytes{namespace="shop",pod="store-metastore-0"}', values: '-1x20'}
    alert_rule_test:
      - eval_time: 15m
        alertname: MetastoreDatabaseQuotaLowSpace
        exp_alerts: []
      - eval_time: 15m
        alertname: MetastoreExcessiveDatabaseGrowth
        exp_alerts: []
  - name: prefixes reach 80 % of either limit, and two members raise one alert
    interval: 1m
    input_series:
      - {series: 'metastore_prefix_quota_used_bytes{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="false"}', values: '799x4 800x15'}
      - {series: 'metastore_prefix_quota_limit_bytes{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="false"}', values: '1000x20'}
      - {series: 'metastore_prefix_quota_used_keys{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="false"}', values: '1x20'}
      - {series: 'metastore_prefix_quota_limit_keys{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="false"}', values: '10x20'}
      - {series: 'metastore_prefix_quota_used_bytes{namespace="shop",pod="store-metastore-1",prefix="/a/",trial="false"}', values: '799x4 800x15'}
      - {series: 'metastore_prefix_quota_limit_bytes{namespace="shop",pod="store-metastore-1",prefix="/a/",trial="false"}', values: '1000x20'}
      - {series: 'metastore_prefix_quota_used_bytes{namespace="shop",pod="store-metastore-0",prefix="/b/",trial="false"}', values: '799x20'}
      - {series: 'metastore_prefix_quota_used_keys{namespace="shop",pod="store-metastore-0",prefix="/b/",trial="false"}', values: '7x4 8x15'}
      - {series: 'metastore_prefix_quota_limit_keys{namespace="shop",pod="store-metastore-0",prefix="/b/",trial="false"}', values: '10x20'}
      - {series: 'metastore_prefix_quota_used_keys{namespace="shop",pod="store-metastore-0",prefix="/closed/",trial="false"}', values: '0x4 1x15'}
      - {series: 'metastore_prefix_quota_limit_keys{namespace="shop",pod="store-metastore-0",prefix="/closed/",trial="false"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 9m, alertname: MetastorePrefixQuotaAlmostFull, exp_alerts: []}
      - eval_time: 10m
        alertname: MetastorePrefixQuotaAlmostFull
        exp_alerts:
          - exp_labels: {namespace: shop, prefix: /a/, limit: bytes, severity: warning}
          - exp_labels: {namespace: shop, prefix: /b/, limit: keys, severity: warning}
          - exp_labels: {namespace: shop, prefix: /closed/, limit: keys, severity: warning}
  - name: a full trial quota, an unused quota of 0 and a quota that is not measured raise no alert
    interval: 1m
    input_series:
      - {series: 'metastore_prefix_quota_used_bytes{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="true"}', values: '10x20'}
      - {series: 'metastore_prefix_quota_limit_bytes{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="true"}', values: '10x20'}
      - {series: 'metastore_prefix_quota_used_keys{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="true"}', values: '10x20'}
      - {series: 'metastore_prefix_quota_limit_keys{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="true"}', values: '10x20'}
      - {series: 'metastore_prefix_quota_used_keys{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="false"}', values: '10x20'}
      - {series: 'metastore_prefix_quota_limit_keys{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="false"}', values: '100x20'}
      - {series: 'metastore_prefix_quota_used_bytes{namespace="shop",pod="store-metastore-0",prefix="/closed/",trial="false"}', values: '0x20'}
      - {series: 'metastore_prefix_quota_limit_bytes{namespace="shop",pod="store-metastore-0",prefix="/closed/",trial="false"}', values: '0x20'}
      - {series: 'metastore_prefix_quota_used_keys{namespace="shop",pod="store-metastore-0",prefix="/closed/",trial="false"}', values: '0x20'}
      - {series: 'metastore_prefix_quota_limit_keys{namespace="shop",pod="store-metastore-0",prefix="/closed/",trial="false"}', values: '0x20'}
      - {series: 'metastore_prefix_quota_limit_keys{namespace="shop",pod="store-metastore-0",prefix="/new/",trial="false"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 20m, alertname: MetastorePrefixQuotaAlmostFull, exp_alerts: []}
  - name: the store grows
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{namespace="shop",pod="store-metastore-0"}', values: '0+1x300'}
      - {series: 'etcd_server_quota_backend_bytes{namespace="shop",pod="store-metastore-0"}', values: '400x300'}
    alert_rule_test:
      - eval_time: 4h30m
        alertname: MetastoreExcessiveDatabaseGrowth
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: the disk is low
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_disk_level{namespace="shop",pod="store-metastore-0",level="low"}', values: '0x5 1x5'}
    alert_rule_test:
      - eval_time: 5m
        alertname: MetastoreDiskLow
        exp_alerts: []
      - eval_time: 7m
        alertname: MetastoreDiskLow
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, level: low, severity: critical}
  - name: the disk fills
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_disk_level{namespace="shop",pod="store-metastore-0",level="warn"}', values: '1x20'}
      - {series: 'metastore_sidecar_disk_free_bytes{namespace="shop",pod="store-metastore-0"}', values: '30000-100x120'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreDiskWarn
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, level: warn, severity: warning}
      - eval_time: 2h
        alertname: MetastoreDiskPredictFull
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: the disk does not fill
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_disk_free_bytes{namespace="shop",pod="store-metastore-0"}', values: '500x120 400x120 NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN'}
    alert_rule_test:
      - eval_time: 2h
        alertname: MetastoreDiskPredictFull
        exp_alerts: []
      - eval_time: 3h
        alertname: MetastoreDiskPredictFull
        exp_alerts: []
      - eval_time: 4h10m
        alertname: MetastoreDiskPredictFull
        exp_alerts: []
  - name: the disk hangs
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_disk_measured_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '60x20'}
    alert_rule_test:
      - eval_time: 7m
        alertname: MetastoreDiskNotMeasured
        exp_alerts: []
      - eval_time: 10m
        alertname: MetastoreDiskNotMeasured
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: compactions fail
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_compaction_runs_total{namespace="shop",pod="store-metastore-0",result="failed"}', values: '0 0 1 2 3x180'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '0x180'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="compaction_overdue"}', values: '1x180'}
    alert_rule_test:
      - eval_time: 2h
        alertname: MetastoreCompactionFailing
        exp_alerts:
          - exp_labels: {namespace: shop, severity: warning}
      - {eval_time: 2h, alertname: MetastoreFinding, exp_alerts: []}
  - name: compactions fail at two leaders, and then succeed at a third
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_compaction_runs_total{namespace="shop",pod="store-metastore-0",result="failed"}', values: '0x20 1 2x40'}
      - {series: 'metastore_sidecar_compaction_runs_total{namespace="shop",pod="store-metastore-1",result="failed"}', values: '0x30 1 2x30'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '60x60'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-2"}', values: '0x44 2700x15'}
    alert_rule_test:
      - {eval_time: 30m, alertname: MetastoreCompactionFailing, exp_alerts: []}
      - eval_time: 44m
        alertname: MetastoreCompactionFailing
        exp_alerts:
          - exp_labels: {namespace: shop, severity: warning}
      - {eval_time: 45m, alertname: MetastoreCompactionFailing, exp_alerts: []}
  - name: a compaction succeeds right after three failures
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_compaction_runs_total{namespace="shop",pod="store-metastore-0",result="failed"}', values: '0x20 3x40'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '60x20 1230x40'}
    alert_rule_test:
      - {eval_time: 21m, alertname: MetastoreCompactionFailing, exp_alerts: []}
      - {eval_time: 40m, alertname: MetastoreCompactionFailing, exp_alerts: []}
  - name: a new sidecar fails three times in its first minute, and then succeeds
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_compaction_runs_total{namespace="shop",pod="store-metastore-0",result="failed"}', values: '_x20 0 3x20'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '_x20 0 1250x20'}
    alert_rule_test:
      - {eval_time: 30m, alertname: MetastoreCompactionFailing, exp_alerts: []}
  - name: no member has compacted for six hours
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '60x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-1"}', values: '0x11 3600x84'}
      - {series: 'metastore_sidecar_compaction_lag_revisions{namespace="shop",pod="store-metastore-0"}', values: '500x96'}
      - {series: 'metastore_sidecar_compaction_lag_revisions{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'etcd_debugging_mvcc_compact_revision{namespace="shop",pod="store-metastore-0"}', values: '278x96'}
      - {series: 'etcd_debugging_mvcc_compact_revision{namespace="shop",pod="store-metastore-1"}', values: '0x11 278x84'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="compaction_overdue"}', values: '1x96'}
    alert_rule_test:
      - {eval_time: 7h, alertname: MetastoreCompactionStale, exp_alerts: []}
      - eval_time: 7h20m
        alertname: MetastoreCompactionStale
        exp_alerts:
          - exp_labels: {namespace: shop, severity: warning}
      - {eval_time: 7h20m, alertname: MetastoreFinding, exp_alerts: []}
  - name: a former leader keeps the time of its last compaction
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '60x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-1"}', values: '0+300x96'}
    alert_rule_test:
      - {eval_time: 7h, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: no running sidecar has ever compacted
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-2"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-2"}', values: '0x96'}
    alert_rule_test:
      - {eval_time: 30m, alertname: MetastoreCompactionStale, exp_alerts: []}
      - {eval_time: 6h, alertname: MetastoreCompactionStale, exp_alerts: []}
      - eval_time: 6h20m
        alertname: MetastoreCompactionStale
        exp_alerts:
          - exp_labels: {namespace: shop, severity: warning}
  - name: a cluster starts, and has not compacted yet
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '_x84 0x12'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '_x84 0x12'}
    alert_rule_test:
      - {eval_time: 8h, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: the sidecar that compacted last restarts
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '0+300x80 0x15'}
    alert_rule_test:
      - {eval_time: 8h, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: compaction is turned off, and on again after seven hours
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '0 1x83 0x11'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '60x96'}
    alert_rule_test:
      - {eval_time: 6h30m, alertname: MetastoreCompactionStale, exp_alerts: []}
      - {eval_time: 8h, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: a leader without a sidecar compacts by itself
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_lag_revisions{namespace="shop",pod="store-metastore-1"}', values: '500x96'}
      - {series: 'etcd_debugging_mvcc_compact_revision{namespace="shop",pod="store-metastore-1"}', values: '0+100x96'}
    alert_rule_test:
      - {eval_time: 7h, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: there is no history to remove
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_lag_revisions{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'etcd_debugging_mvcc_compact_revision{namespace="shop",pod="store-metastore-1"}', values: '278x96'}
    alert_rule_test:
      - {eval_time: 7h, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: a release is removed an hour after its last compaction
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '0x12 stale'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '60x12 stale'}
    alert_rule_test:
      - {eval_time: 6h30m, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: one core of a standby is down, and then all of them
    interval: 5m
    input_series:
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '0x96'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-1"}', values: '0x96'}
      - {series: 'metastore_standby_stopped{namespace="shop",pod="store-metastore-0"}', values: '0x84 stale'}
      - {series: 'metastore_standby_stopped{namespace="shop",pod="store-metastore-1"}', values: '0 stale'}
    alert_rule_test:
      - {eval_time: 7h, alertname: MetastoreCompactionStale, exp_alerts: []}
      - {eval_time: 8h, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: a setting was refused
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_config_last_reload_successful{namespace="shop",pod="store-metastore-0"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 5m
        alertname: MetastoreConfigurationRefused
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: core refused a setting
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_config_last_reload_successful{namespace="shop",pod="store-metastore-0"}', values: '1x20'}
      - {series: 'metastore_sidecar_config_taken_by_core{namespace="shop",pod="store-metastore-0"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 5m
        alertname: MetastoreConfigurationRefused
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
  - name: a limit refuses calls
    interval: 1m
    input_series:
      - {series: 'metastore_rate_limit_calls_total{namespace="shop",pod="store-metastore-0",rule="Put=5/10",trial="false",outcome="refused"}', values: '0+1x20'}
    alert_rule_test:
      - eval_time: 3m
        alertname: MetastoreCallsRefused
        exp_alerts: []
      - eval_time: 15m
        alertname: MetastoreCallsRefused
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, rule: Put=5/10, severity: warning}
  - name: certificates end in 30 days, 10 days, an hour and before now; lists in two days and before now
    interval: 1m
    input_series:
      - {series: 'metastore_tls_expiry_timestamp_seconds{namespace="shop",pod="store-metastore-0",file="trusted_ca_file"}', values: '2592000x20'}
      - {series: 'metastore_tls_expiry_timestamp_seconds{namespace="shop",pod="store-metastore-0",file="cert_file"}', values: '864000x20'}
      - {series: 'metastore_tls_expiry_timestamp_seconds{namespace="shop",pod="store-metastore-0",file="peer_cert_file"}', values: '3600x20'}
      - {series: 'metastore_tls_expiry_timestamp_seconds{namespace="shop",pod="store-metastore-0",file="peer_trusted_ca_file"}', values: '1x20'}
      - {series: 'metastore_tls_expiry_timestamp_seconds{namespace="shop",pod="store-metastore-0",file="client_crl_file"}', values: '172800x20'}
      - {series: 'metastore_tls_expiry_timestamp_seconds{namespace="shop",pod="store-metastore-0",file="peer_crl_file"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 18m
        alertname: MetastoreCertificateExpiring
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, file: cert_file, severity: warning}
          - exp_labels: {namespace: shop, pod: store-metastore-0, file: peer_cert_file, severity: warning}
          - exp_labels: {namespace: shop, pod: store-metastore-0, file: peer_trusted_ca_file, severity: warning}
          - exp_labels: {namespace: shop, pod: store-metastore-0, file: peer_crl_file, severity: warning}
      - eval_time: 18m
        alertname: MetastoreCertificateExpired
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, file: peer_cert_file, severity: critical}
          - exp_labels: {namespace: shop, pod: store-metastore-0, file: peer_trusted_ca_file, severity: critical}
  - name: the files of one port stay unusable, those of the other are swapped one by one
    interval: 1m
    input_series:
      - {series: 'metastore_tls_reload_failed{namespace="shop",pod="store-metastore-0",port="peer"}', values: '1x20'}
      - {series: 'metastore_tls_reload_failed{namespace="shop",pod="store-metastore-0",port="client"}', values: '0x4 1 1 0x10'}
    alert_rule_test:
      - eval_time: 6m
        alertname: MetastoreCertificateReloadFailed
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, port: peer, severity: warning}
  - name: backups, log and proof stop after four hours; one member knows of no backup
    interval: 5m
    input_series:
      - {series: 'metastore_backup_enabled{namespace="shop",pod="store-metastore-0"}', values: '1x100'}
      - {series: 'metastore_backup_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '0+300x48 14400x52'}
      - {series: 'metastore_backup_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-1"}', values: '0x100'}
      - {series: 'metastore_backup_log_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '0+300x48 14400x52'}
      - {series: 'metastore_backup_last_verified_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '0+300x48 14400x52'}
    alert_rule_test:
      - {eval_time: 4h, alertname: MetastoreBackupLogStale, exp_alerts: []}
      - {eval_time: 6h, alertname: MetastoreBackupStale, exp_alerts: []}
      - {eval_time: 7h, alertname: MetastoreBackupNotVerified, exp_alerts: []}
      - eval_time: 4h20m
        alertname: MetastoreBackupLogStale
        exp_alerts:
          - exp_labels: {namespace: shop, severity: warning}
      - eval_time: 7h
        alertname: MetastoreBackupStale
        exp_alerts:
          - exp_labels: {namespace: shop, severity: critical}
      - eval_time: 8h
        alertname: MetastoreBackupNotVerified
        exp_alerts:
          - exp_labels: {namespace: shop, severity: warning}
  - name: backups are off for four hours, and then on without ever reaching the store
    interval: 5m
    input_series:
      - {series: 'metastore_backup_enabled{namespace="shop",pod="store-metastore-0"}', values: '0x48 1x52'}
    alert_rule_test:
      - {eval_time: 4h, alertname: MetastoreBackupStale, exp_alerts: []}
      - {eval_time: 7h, alertname: MetastoreBackupNotVerified, exp_alerts: []}
      - eval_time: 5h
        alertname: MetastoreBackupStale
        exp_alerts:
          - exp_labels: {namespace: shop, severity: critical}
      - eval_time: 8h
        alertname: MetastoreBackupNotVerified
        exp_alerts:
          - exp_labels: {namespace: shop, severity: warning}
  - name: a healthy standby skips every compaction, and loses its source for three minutes
    interval: 1m
    input_series:
      - {series: 'metastore_standby_lag_seconds{namespace="shop",pod="store-metastore-0"}', values: '0x10 60 120 180 0x20'}
      - {series: 'metastore_standby_stopped{namespace="shop",pod="store-metastore-0"}', values: '0x33'}
      - {series: 'metastore_standby_hashes_agree{namespace="shop",pod="store-metastore-0"}', values: '_ 1x32'}
      - {series: 'metastore_standby_task_failing{namespace="shop",pod="store-metastore-0",task="lag"}', values: '0x10 1 1 1 0x20'}
      - {series: 'metastore_sidecar_compaction_runs_total{namespace="shop",pod="store-metastore-0",result="skipped"}', values: '0+1x400'}
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '0x400'}
      - {series: 'metastore_sidecar_compaction_runs_total{namespace="shop",pod="store-metastore-0",result="failed"}', values: '0x400'}
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '0x400'}
    alert_rule_test:
      - {eval_time: 13m, alertname: MetastoreStandbyLagging, exp_alerts: []}
      - {eval_time: 13m, alertname: MetastoreStandbyStopped, exp_alerts: []}
      - {eval_time: 13m, alertname: MetastoreStandbyDiffers, exp_alerts: []}
      - {eval_time: 13m, alertname: MetastoreStandbyTaskFailing, exp_alerts: []}
      - {eval_time: 6h30m, alertname: MetastoreCompactionFailing, exp_alerts: []}
      - {eval_time: 6h30m, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: a primary has compacted, and then hands over
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_compaction_last_success_timestamp_seconds{namespace="shop",pod="store-metastore-0"}', values: '60x400'}
      - {series: 'metastore_sidecar_compaction_paused{namespace="shop",pod="store-metastore-0"}', values: '0x400'}
      - {series: 'metastore_standby_stopped{namespace="shop",pod="store-metastore-0"}', values: '_x10 0x390'}
    alert_rule_test:
      - {eval_time: 6h30m, alertname: MetastoreCompactionStale, exp_alerts: []}
  - name: the source is lost, and returns without the standby's next revision
    interval: 1m
    input_series:
      - {series: 'metastore_standby_lag_seconds{namespace="shop",pod="store-metastore-0"}', values: '0+60x40'}
      - {series: 'metastore_standby_task_failing{namespace="shop",pod="store-metastore-0",task="lag"}', values: '0 1x20 0x18'}
      - {series: 'metastore_standby_stopped{namespace="shop",pod="store-metastore-0"}', values: '0x20 1x19'}
      - {series: 'metastore_standby_stopped{namespace="shop",pod="store-metastore-1"}', values: '0x20 1x19'}
    alert_rule_test:
      - {eval_time: 6m, alertname: MetastoreStandbyLagging, exp_alerts: []}
      - eval_time: 7m
        alertname: MetastoreStandbyLagging
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, severity: warning}
      - {eval_time: 20m, alertname: MetastoreStandbyTaskFailing, exp_alerts: []}
      - {eval_time: 20m, alertname: MetastoreStandbyStopped, exp_alerts: []}
      - eval_time: 21m
        alertname: MetastoreStandbyStopped
        exp_alerts:
          - exp_labels: {namespace: shop, severity: critical}
      - {eval_time: 21m, alertname: MetastoreStandbyLagging, exp_alerts: []}
  - name: a standby keeps up, but cannot copy users, and its hash differs
    interval: 1m
    input_series:
      - {series: 'metastore_standby_lag_seconds{namespace="shop",pod="store-metastore-0"}', values: '0x20'}
      - {series: 'metastore_standby_task_failing{namespace="shop",pod="store-metastore-0",task="users"}', values: '1x20'}
      - {series: 'metastore_standby_task_failing{namespace="shop",pod="store-metastore-0",task="leases"}', values: '0x20'}
      - {series: 'metastore_standby_hashes_agree{namespace="shop",pod="store-metastore-0"}', values: '1x4 0x15'}
      - {series: 'metastore_standby_hashes_agree{namespace="shop",pod="store-metastore-1"}', values: '1x4 0x15'}
    alert_rule_test:
      - {eval_time: 4m, alertname: MetastoreStandbyDiffers, exp_alerts: []}
      - eval_time: 5m
        alertname: MetastoreStandbyDiffers
        exp_alerts:
          - exp_labels: {namespace: shop, severity: critical}
      - {eval_time: 9m, alertname: MetastoreStandbyTaskFailing, exp_alerts: []}
      - eval_time: 10m
        alertname: MetastoreStandbyTaskFailing
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-0, task: users, severity: warning}
  - name: every member reports a finding, with gaps; another finding is brief
    interval: 1m
    input_series:
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="cpu_throttled",member="store-metastore-2"}', values: '1 1 stale 1 1 stale 1x4 stale'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-1",kind="cpu_throttled",member="store-metastore-2"}', values: '1 1 stale 1 1 stale 1x4 stale'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-2",kind="cpu_throttled",member="store-metastore-2"}', values: '1 1 stale 1 1 stale 1x4 stale'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="memory_low",member="store-metastore-0"}', values: '_ _ _ 1 1 stale'}
    alert_rule_test:
      - {eval_time: 4m, alertname: MetastoreFinding, exp_alerts: []}
      - eval_time: 5m
        alertname: MetastoreFinding
        exp_alerts:
          - exp_labels: {namespace: shop, kind: cpu_throttled, member: store-metastore-2, severity: warning}
      - eval_time: 8m
        alertname: MetastoreFinding
        exp_alerts:
          - exp_labels: {namespace: shop, kind: cpu_throttled, member: store-metastore-2, severity: warning}
      - {eval_time: 13m, alertname: MetastoreFinding, exp_alerts: []}
  - name: findings that no other alert reports, also of an unknown kind
    interval: 1m
    input_series:
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="not_healthy",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="member_stalled",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="member_behind",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="slow_disk",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="calls_refused",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="calls_time_out",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="connections_refused",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="memory_low",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="clock_skew",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="of_a_later_release",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="quota_almost_full"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="prefix_quota_full"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="compaction_overdue"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="backup_failing"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="standby_lagging"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 10m
        alertname: MetastoreFinding
        exp_alerts:
          - exp_labels: {namespace: shop, kind: not_healthy, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: member_stalled, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: member_behind, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: slow_disk, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: calls_refused, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: calls_time_out, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: connections_refused, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: memory_low, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: clock_skew, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: of_a_later_release, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: quota_almost_full, severity: warning}
          - exp_labels: {namespace: shop, kind: prefix_quota_full, severity: warning}
          - exp_labels: {namespace: shop, kind: compaction_overdue, severity: warning}
          - exp_labels: {namespace: shop, kind: backup_failing, severity: warning}
          - exp_labels: {namespace: shop, kind: standby_lagging, severity: warning}
  - name: findings that other alerts always report
    interval: 1m
    input_series:
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="core_down",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="starting",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="not_ready",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="no_quorum",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="member_unreachable",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="link_broken",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="slow_network",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="sidecar_lost",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="certificate_expired",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="certificate_expiring",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="tls_reload_failed",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="files_damaged",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="data_set_aside",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="disk_low",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="prefix_quota_almost_full",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="standby_stopped",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="standby_differs",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="standby_task_failing",member="store-metastore-1"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 10m, alertname: MetastoreFinding, exp_alerts: []}
  - name: one disk takes 200 ms for a sync, and another takes seconds
    interval: 1m
    input_series:
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-1",le="0.128"}', values: '0+0x20'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-1",le="0.256"}', values: '0+100x20'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-1",le="4.096"}', values: '0+100x20'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-1",le="+Inf"}', values: '0+100x20'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-2",le="0.128"}', values: '0+0x20'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-2",le="0.256"}', values: '0+0x20'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-2",le="4.096"}', values: '0+100x20'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{namespace="shop",pod="store-metastore-2",le="+Inf"}', values: '0+100x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="slow_disk",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="slow_disk",member="store-metastore-2"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="memory_low",member="store-metastore-2"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 6m
        alertname: MetastoreFinding
        exp_alerts:
          - exp_labels: {namespace: shop, kind: slow_disk, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: memory_low, member: store-metastore-2, severity: warning}
      - eval_time: 15m
        alertname: MetastoreFinding
        exp_alerts:
          - exp_labels: {namespace: shop, kind: slow_disk, member: store-metastore-1, severity: warning}
          - exp_labels: {namespace: shop, kind: memory_low, member: store-metastore-2, severity: warning}
      - eval_time: 15m
        alertname: MetastoreHighFsyncDurations
        exp_alerts:
          - exp_labels: {namespace: shop, pod: store-metastore-2, severity: warning}
  - name: the store passes 80 % and then 90 % of its quota
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{namespace="shop",pod="store-metastore-0"}', values: '85x9 95x10'}
      - {series: 'etcd_server_quota_backend_bytes{namespace="shop",pod="store-metastore-0"}', values: '100x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="quota_almost_full"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 9m
        alertname: MetastoreFinding
        exp_alerts:
          - exp_labels: {namespace: shop, kind: quota_almost_full, severity: warning}
      - {eval_time: 20m, alertname: MetastoreFinding, exp_alerts: []}
  - name: other alerts report a full store and a full prefix
    interval: 1m
    input_series:
      - {series: 'etcd_mvcc_db_total_size_in_bytes{namespace="shop",pod="store-metastore-0"}', values: '100x20'}
      - {series: 'etcd_server_quota_backend_bytes{namespace="shop",pod="store-metastore-0"}', values: '100x20'}
      - {series: 'metastore_prefix_quota_used_keys{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="false"}', values: '10x20'}
      - {series: 'metastore_prefix_quota_limit_keys{namespace="shop",pod="store-metastore-0",prefix="/a/",trial="false"}', values: '10x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="not_healthy",member="store-metastore-0"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="prefix_quota_full"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 6m, alertname: MetastoreFinding, exp_alerts: []}
      - {eval_time: 20m, alertname: MetastoreFinding, exp_alerts: []}
  - name: other alerts report a low disk, a member that is behind, and its failing calls
    interval: 1m
    input_series:
      - {series: 'metastore_sidecar_disk_level{namespace="shop",pod="store-metastore-0",level="low"}', values: '1x20'}
      - {series: 'etcd_server_proposals_committed_total{namespace="shop",pod="store-metastore-0"}', values: '100+100x20'}
      - {series: 'etcd_server_proposals_applied_total{namespace="shop",pod="store-metastore-1"}', values: '0x20'}
      - {series: 'grpc_server_handled_total{namespace="shop",pod="store-metastore-1",grpc_method="Put",grpc_code="DeadlineExceeded"}', values: '0+10x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="not_healthy",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="member_behind",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="calls_time_out",member="store-metastore-1"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 6m, alertname: MetastoreFinding, exp_alerts: []}
      - {eval_time: 20m, alertname: MetastoreFinding, exp_alerts: []}
  - name: other alerts report a rate limit, missing backups and the lag of a standby
    interval: 1m
    input_series:
      - {series: 'metastore_rate_limit_calls_total{namespace="shop",pod="store-metastore-1",rule="Put=5/10",trial="false",outcome="refused"}', values: '0+1x20'}
      - {series: 'metastore_backup_enabled{namespace="shop",pod="store-metastore-0"}', values: '1x20'}
      - {series: 'metastore_standby_lag_seconds{namespace="shop",pod="store-metastore-0"}', values: '90x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="calls_refused",member="store-metastore-1"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="backup_failing",member="store-metastore-0"}', values: '1x20'}
      - {series: 'metastore_finding{namespace="shop",pod="store-metastore-0",kind="standby_lagging",member="store-metastore-0"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 6m, alertname: MetastoreFinding, exp_alerts: []}
      - {eval_time: 20m, alertname: MetastoreFinding, exp_alerts: []}
