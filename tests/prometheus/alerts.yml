# Each alert, made to fire by the values of its cause; and a healthy cluster, for which none fires.
rule_files: [../../packaging/prometheus/etcd.rules.yml]
evaluation_interval: 15s
tests:
  - name: EtcdMemberDown
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 0x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdMemberDown", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdNoTolerance
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 0x40}
      - {series: 'up{job="etcd",instance="n2"}', values: 1x40}
      - {series: 'up{job="etcd",instance="n3"}', values: 1x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdNoTolerance", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdNoLeader
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'etcd_server_has_leader{job="etcd",instance="n1"}', values: 0x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdNoLeader", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdAlarm
    interval: 15s
    input_series:
      - {series: 'oxetcd_alarm{job="etcd",instance="n1",alarm="CORRUPT"}', values: 1x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdAlarm", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdLeaderChanges
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd",instance="n1"}', values: 1+1x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdLeaderChanges", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdStuckDisk
    interval: 15s
    input_series:
      - {series: 'oxetcd_wal_unsynced_seconds{job="etcd",instance="n1"}', values: 3x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdStuckDisk", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdSlowDisk
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd",instance="n1",le="0.064"}', values: 0x40}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd",instance="n1",le="0.256"}', values: 0+9x40}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd",instance="n1",le="+Inf"}', values: 0+9x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdSlowDisk", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdDiskFilling
    interval: 15s
    input_series:
      - {series: 'oxetcd_disk_free_bytes{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'oxetcd_disk_size_bytes{job="etcd",instance="n1"}', values: 100x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdDiskFilling", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdWritesFail
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'etcd_server_proposals_failed_total{job="etcd",instance="n1"}', values: 0+1x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdWritesFail", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdErrors
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'up{job="etcd",instance="n2"}', values: 1x40}
      - {series: 'etcd_http_failed_total{job="etcd",instance="n1",method="PUT",code="503"}', values: 0+1x40}
      - {series: 'etcd_http_received_total{job="etcd",instance="n1",method="PUT"}', values: 0+2x40}
      - {series: 'grpc_server_handled_total{job="etcd",instance="n2",grpc_code="Unavailable"}', values: 0+1x40}
      - {series: 'grpc_server_started_total{job="etcd",instance="n2"}', values: 0+2x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdErrors", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 2}]
  - name: EtcdBehind
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'up{job="etcd",instance="n2"}', values: 1x40}
      - {series: 'etcd_server_proposals_applied_total{job="etcd",instance="n1"}', values: 7x40}
      - {series: 'etcd_server_proposals_applied_total{job="etcd",instance="n2"}', values: 20000x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdBehind", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdExpiryLate
    interval: 15s
    input_series:
      - {series: 'oxetcd_store_expiry_lag_seconds{job="etcd",instance="n1"}', values: 60x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdExpiryLate", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdSlowNetwork
    interval: 15s
    input_series:
      - {series: 'etcd_network_peer_round_trip_time_seconds_sum{job="etcd",instance="n1",To="n2"}', values: 0+5x40}
      - {series: 'etcd_network_peer_round_trip_time_seconds_count{job="etcd",instance="n1",To="n2"}', values: 0+50x40}
      - {series: 'oxetcd_election_timeout_seconds{job="etcd",instance="n1"}', values: 0.4x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdSlowNetwork", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdCertificateExpires
    interval: 15s
    input_series:
      - {series: 'oxetcd_certificate_expiry_timestamp_seconds{job="etcd",instance="n1",port="client"}', values: 86400x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdCertificateExpires", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdDescriptors
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'process_open_fds{job="etcd",instance="n1"}', values: 900x40}
      - {series: 'process_max_fds{job="etcd",instance="n1"}', values: 1024x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdDescriptors", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdClientsRefused
    interval: 15s
    input_series:
      - {series: 'oxetcd_limit_refused_total{job="etcd",instance="n1",port="client",resource="watches"}', values: 0+1x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdClientsRefused", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdHostFailing
    interval: 15s
    input_series:
      - {series: 'oxetcd_hosts_failing{job="etcd",instance="n1",check="hook"}', values: 1x40}
      - {series: 'oxetcd_hosts_failing{job="etcd",instance="n2",check="hook"}', values: 1x40}
      - {series: 'oxetcd_hosts_failing{job="etcd",instance="n2",check="backup"}', values: 0x40}
    promql_expr_test:
      - expr: count(ALERTS{alertname="EtcdHostFailing", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: EtcdHostFailing outlasts a restart, and ignores a short fault
    interval: 15s
    input_series:
      - {series: 'oxetcd_hosts_failing{job="etcd",instance="n1",check="backup"}', values: 1x36 stale _ 0 0 1x10}
      - {series: 'oxetcd_hosts_failing{job="etcd",instance="n1",check="hook"}', values: 0x20 1x15 0x15}
    promql_expr_test:
      - expr: count by (check) (ALERTS{alertname="EtcdHostFailing", alertstate="firing"})
        eval_time: 11m
        exp_samples: [{labels: '{check="backup"}', value: 1}]
  - name: EtcdHostFailing fires for a wait that stays stuck, and ends after it
    interval: 15s
    input_series:
      - {series: 'oxetcd_hosts_failing{job="etcd",instance="n1",check="rollout"}', values: 1x40 0x20}
    alert_rule_test:
      - {alertname: EtcdHostFailing, eval_time: 6m, exp_alerts: []}
      - alertname: EtcdHostFailing
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: etcd, check: rollout, severity: warning}
            exp_annotations:
              summary: "Hosts with a failing rollout: 1."
              action: "etcdctl doctor, as root on a member, names them and the causes."
      - {alertname: EtcdHostFailing, eval_time: 14m, exp_alerts: []}
  - name: EtcdHostSilent
    interval: 15s
    input_series:
      - {series: 'oxetcd_hosts_failing{job="etcd",instance="n1",check="silent"}', values: 9x120}
      - {series: 'oxetcd_hosts_failing{job="etcd",instance="n2",check="silent"}', values: 0x60 1x60}
    promql_expr_test:
      - expr: count(ALERTS)
        eval_time: 14m
        exp_samples: []
      - expr: count(ALERTS{alertname="EtcdHostSilent", alertstate="firing"})
        eval_time: 29m
        exp_samples: [{labels: '{}', value: 1}]
  - name: a healthy cluster
    interval: 15s
    input_series:
      - {series: 'up{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'etcd_server_has_leader{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'oxetcd_alarm{job="etcd",instance="n1",alarm="CORRUPT"}', values: 0x40}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'oxetcd_wal_unsynced_seconds{job="etcd",instance="n1"}', values: 0x40}
      - {series: 'oxetcd_wal_longest_write_seconds{job="etcd",instance="n1"}', values: 0.01x40}
      - {series: 'etcd_server_proposals_failed_total{job="etcd",instance="n1"}', values: 0x40}
      - {series: 'etcd_server_proposals_applied_total{job="etcd",instance="n1"}', values: 7+9x40}
      - {series: 'up{job="etcd",instance="n2"}', values: 1x40}
      - {series: 'etcd_server_has_leader{job="etcd",instance="n2"}', values: 1x40}
      - {series: 'oxetcd_alarm{job="etcd",instance="n2",alarm="CORRUPT"}', values: 0x40}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd",instance="n2"}', values: 1x40}
      - {series: 'oxetcd_wal_unsynced_seconds{job="etcd",instance="n2"}', values: 0x40}
      - {series: 'oxetcd_wal_longest_write_seconds{job="etcd",instance="n2"}', values: 0.01x40}
      - {series: 'etcd_server_proposals_failed_total{job="etcd",instance="n2"}', values: 0x40}
      - {series: 'etcd_server_proposals_applied_total{job="etcd",instance="n2"}', values: 7+9x40}
      - {series: 'up{job="etcd",instance="n3"}', values: 1x40}
      - {series: 'etcd_server_has_leader{job="etcd",instance="n3"}', values: 1x40}
      - {series: 'oxetcd_alarm{job="etcd",instance="n3",alarm="CORRUPT"}', values: 0x40}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd",instance="n3"}', values: 1x40}
      - {series: 'oxetcd_wal_unsynced_seconds{job="etcd",instance="n3"}', values: 0x40}
      - {series: 'oxetcd_wal_longest_write_seconds{job="etcd",instance="n3"}', values: 0.01x40}
      - {series: 'etcd_server_proposals_failed_total{job="etcd",instance="n3"}', values: 0x40}
      - {series: 'etcd_server_proposals_applied_total{job="etcd",instance="n3"}', values: 7+9x40}
    promql_expr_test:
      - expr: count(ALERTS)
        eval_time: 10m
  - name: other clusters and services in the same Prometheus cause no alert
    interval: 15s
    input_series:
      # Two healthy clusters of oxetcd.
      - {series: 'up{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'oxetcd_member_info{job="etcd",instance="n1"}', values: 1x40}
      - {series: 'etcd_server_proposals_applied_total{job="etcd",instance="n1"}', values: 7x40}
      - {series: 'up{job="staging",instance="s1"}', values: 1x40}
      - {series: 'oxetcd_member_info{job="staging",instance="s1"}', values: 1x40}
      - {series: 'etcd_server_proposals_applied_total{job="staging",instance="s1"}', values: 12007x40}
      # A failing cluster of upstream's etcd, even in the same job.
      - {series: 'up{job="etcd",instance="k1"}', values: 1x40}
      - {series: 'etcd_server_go_version{job="etcd",instance="k1"}', values: 1x40}
      - {series: 'etcd_server_has_leader{job="etcd",instance="k1"}', values: 0x40}
      - {series: 'etcd_server_proposals_applied_total{job="etcd",instance="k1"}', values: 90000x40}
      - {series: 'etcd_server_proposals_failed_total{job="etcd",instance="k1"}', values: 0+1x40}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd",instance="k1"}', values: 0+1x40}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd",instance="k1",le="0.256"}', values: 0+9x40}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd",instance="k1",le="+Inf"}', values: 0+9x40}
      - {series: 'up{job="etcd",instance="k2"}', values: 1 0x39}
      - {series: 'etcd_server_go_version{job="etcd",instance="k2"}', values: 1 stale}
      # A failing gRPC service.
      - {series: 'up{job="shop",instance="g1"}', values: 1x40}
      - {series: 'grpc_server_handled_total{job="shop",instance="g1",grpc_code="Unavailable"}', values: 0+1x40}
      - {series: 'grpc_server_started_total{job="shop",instance="g1"}', values: 0+2x40}
      - {series: 'process_open_fds{job="shop",instance="g1"}', values: 900x40}
      - {series: 'process_max_fds{job="shop",instance="g1"}', values: 1024x40}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 10m
        exp_samples: []
  - name: the members of a job with another name have alerts
    interval: 15s
    input_series:
      - {series: 'up{job="staging",instance="s1"}', values: 1x40}
      - {series: 'oxetcd_member_info{job="staging",instance="s1"}', values: 1x40}
      - {series: 'etcd_server_has_leader{job="staging",instance="s1"}', values: 0x40}
      - {series: 'up{job="staging",instance="s2"}', values: 1 0x39}
      - {series: 'oxetcd_member_info{job="staging",instance="s2"}', values: 1 stale}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="EtcdNoLeader", instance="s1"}', value: 1}
          - {labels: '{alertname="EtcdMemberDown", instance="s2"}', value: 1}
          - {labels: '{alertname="EtcdNoTolerance"}', value: 1}
