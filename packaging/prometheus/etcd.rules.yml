# Alerts for oxetcd. The annotation `action` says what to do, and `etcdctl doctor` on a member says more.
#
# Give the members of each cluster a job of their own. Metrics that other programs have too count only for the targets of
# oxetcd:member:up, so the rules can share a Prometheus with other clusters and services.
groups:
  - name: etcd
    rules:
      # A target is a member if its metrics have said so within a week. A target of the job `etcd` also counts while
      # nothing is known of it, because a member may have been down for longer, or since Prometheus started.
      - record: oxetcd:member:up
        expr: >-
          up and on (job, instance) last_over_time(oxetcd_member_info[7d])
          or up{job="etcd"} unless on (job, instance) last_over_time(etcd_server_go_version[7d])

      - alert: EtcdMemberDown
        expr: oxetcd:member:up == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          action: "Start it (systemctl status etcd). If its host is lost, start a new one with the same name."

      - alert: EtcdNoTolerance
        expr: >-
          count by (job) (oxetcd:member:up == 1) <= floor(count by (job) (oxetcd:member:up) / 2) + 1
          and count by (job) (oxetcd:member:up == 1) < count by (job) (oxetcd:member:up)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The next member that fails stops all writes."
          action: "Start the members that are down, or replace them now."

      - alert: EtcdNoLeader
        expr: etcd_server_has_leader == 0 and on (job, instance) oxetcd:member:up
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader: writes fail there."
          action: "Start the other members, and check that they reach each other at their peer addresses. See 'A lost quorum' in docs/operate/troubleshooting.md."

      - alert: EtcdAlarm
        expr: oxetcd_alarm == 1
        labels: {severity: critical}
        annotations:
          summary: "Alarm {{ $labels.alarm }} at {{ $labels.instance }}."
          action: "CORRUPT: a member that differs from the majority repairs itself; of two members that differ, compare /hash and restart one with an empty data directory. NOSPACE: make room on its disk, or delete keys (etcdctl alarm list has the reason)."

      - alert: EtcdQuota
        expr: oxetcd_store_size_bytes > 0.8 * etcd_server_quota_backend_bytes and etcd_server_quota_backend_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The store of {{ $labels.instance }} has {{ $value | humanize1024 }}B, more than 80 % of its quota. At the quota, writes are refused."
          action: "Delete keys, compact old v3 revisions, or raise -quota-backend-bytes on all members."

      - alert: EtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[15m]) > 3 and on (job, instance) oxetcd:member:up
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} new leaders in 15 minutes."
          action: "Look for a slow disk or network (etcdctl doctor), or raise -peer-election-timeout on all members."

      - alert: EtcdStuckDisk
        expr: oxetcd_wal_unsynced_seconds > 1 or oxetcd_wal_longest_write_seconds > 1
        labels: {severity: critical}
        annotations:
          summary: "A write to the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }}."
          action: "Check the disk (dmesg, smartctl) and what else writes to it. Stop the member if it does not recover."

      - alert: EtcdSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.1 and on (job, instance) oxetcd:member:up
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One in a hundred writes to the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }}."
          action: "Give the data directory a faster disk, or one that nothing else writes to."

      - alert: EtcdDiskFilling
        expr: oxetcd_disk_free_bytes / oxetcd_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} are free."
          action: "Make room, or move the data directory to a larger disk."

      - alert: EtcdWritesFail
        expr: rate(etcd_server_proposals_failed_total[5m]) > 0 and on (job, instance) oxetcd:member:up
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Writes at {{ $labels.instance }} are not applied within 5 seconds."
          action: "Check for a lost quorum and slow disks: etcdctl doctor."

      - alert: EtcdErrors
        expr: >-
          (sum by (job, instance) (rate(etcd_http_failed_total{code=~"5.."}[5m]))
          / sum by (job, instance) (rate(etcd_http_received_total[5m])) > 0.01
          or sum by (job, instance) (rate(grpc_server_handled_total{grpc_code=~"Unavailable|DataLoss"}[5m]))
          / sum by (job, instance) (rate(grpc_server_started_total[5m])) > 0.01)
          and on (job, instance) oxetcd:member:up
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.instance }} fail."
          action: "The answers say why; so does etcdctl doctor."

      - alert: EtcdBehind
        expr: >-
          max by (job) (etcd_server_proposals_applied_total and on (job, instance) oxetcd:member:up)
          - on (job) group_right () etcd_server_proposals_applied_total > 10000
          and on (job, instance) oxetcd:member:up
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanize }} entries behind."
          action: "Check its disk and network. If it never catches up, restart it with an empty data directory."

      - alert: EtcdExpiryLate
        expr: oxetcd_store_expiry_lag_seconds > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Keys at {{ $labels.instance }} should have expired {{ $value | humanizeDuration }} ago."
          action: "Only the leader removes them: check that there is one, and that its disk is not stuck."

      - alert: EtcdSlowNetwork
        expr: >-
          10 * rate(etcd_network_peer_round_trip_time_seconds_sum[5m])
          / rate(etcd_network_peer_round_trip_time_seconds_count[5m])
          > on (job, instance) group_left () oxetcd_election_timeout_seconds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Heartbeats of {{ $labels.instance }} to {{ $labels.To }} are slow for the election timeout."
          action: "Check the network, or set -peer-election-timeout to ten round trips at least, on all members."

      - alert: EtcdCertificateExpires
        expr: oxetcd_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the {{ $labels.port }} port of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          action: "Renew it, then on one member at a time: systemctl restart etcd."

      - alert: EtcdDescriptors
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) oxetcd:member:up
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors."
          action: "Find the clients that keep connections open, or raise LimitNOFILE of the unit."

      - alert: EtcdClientsRefused
        expr: increase(oxetcd_limit_refused_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused clients: too many {{ $labels.resource }} at the {{ $labels.port }} port."
          action: "The log of the member names the client and the option of the limit."

      - alert: EtcdHookFailing
        expr: oxetcd_hook_failing == 1 or oxetcd_hook_waiting == 1 or oxetcd_hook_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The hook {{ $labels.hook }} of {{ $labels.instance }} fails, cannot read its keys, or does not run."
          action: "etcdctl hook status, on that host, has the reason."

      - alert: EtcdBackupFailing
        expr: oxetcd_backup_failing == 1 or oxetcd_backup_overdue == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last backup on {{ $labels.instance }} failed, or the next one is overdue."
          action: "journalctl -u etcd-backup, on that host, has the reason. Then: systemctl start etcd-backup."

      - alert: EtcdHostFailing
        # A fault of 5 minutes. The window bridges a restart of the host or of the only member.
        # The check `rollout` includes waits that no pending turn can end.
        expr: max by (job, check) (max_over_time(oxetcd_hosts_failing{check!="silent"}[2m])) > 0
        for: 7m
        labels: {severity: warning}
        annotations:
          summary: "Hosts with a failing {{ $labels.check }}: {{ $value }}."
          action: "etcdctl doctor, as root on a member, names them and the causes."

      - alert: EtcdHostSilent
        expr: min by (job) (oxetcd_hosts_failing{check="silent"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Hosts that do not report and are not drained: {{ $value }}."
          action: "etcdctl host list names them. Start etcd there, or run etcdctl host forget for one that is gone."
