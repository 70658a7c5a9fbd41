//! The table of metrics.

use Kind::{Counter, Gauge, Histogram};
use Unit::{Bytes, Count, Seconds};

/// A metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    /// Its name, as in the text format of Prometheus.
    pub name: &'static str,
    /// Its type.
    pub kind: Kind,
    /// Its unit.
    pub unit: Unit,
    /// The names of its labels.
    pub labels: &'static [&'static str],
    /// What it is.
    pub help: &'static str,
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// It only grows while the process runs.
    Counter,
    /// It rises and falls.
    Gauge,
    /// Durations, counted by their length.
    Histogram,
}

/// The unit of a metric; its name ends with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A number without a unit.
    Count,
    /// Seconds.
    Seconds,
    /// Bytes.
    Bytes,
}

impl Kind {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

impl Unit {
    /// The ending of a metric's name.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::Count => "",
            Self::Seconds => "_seconds",
            Self::Bytes => "_bytes",
        }
    }
}

/// Short for the rows below.
const fn row(
    name: &'static str,
    kind: Kind,
    unit: Unit,
    labels: &'static [&'static str],
    help: &'static str,
) -> Metric {
    Metric {
        name,
        kind,
        unit,
        labels,
        help,
    }
}

/// The metrics that every member has. Those that mean the same as in etcd have its name.
#[rustfmt::skip]
pub static TABLE: &[Metric] = &[
    row("oxetcd_build_info", Gauge, Count, &["version"], "Version of oxetcd; always 1."),
    row("oxetcd_commit_info", Gauge, Count, &["commit"], "Commit from which the package was built, or unknown; always 1."),
    row("oxetcd_member_info", Gauge, Count, &["name", "id"], "Name and id of this member; always 1."),
    row("oxetcd_leader_info", Gauge, Count, &["leader"], "Name of the leader that this member follows, or is; always 1."),
    row("oxetcd_clock_timestamp_seconds", Gauge, Seconds, &[], "Wall clock of this host, in seconds since 1970."),

    row("etcd_server_version", Gauge, Count, &["server_version"], "Release of etcd whose v3 API is served; always 1."),
    row("etcd_cluster_version", Gauge, Count, &["cluster_version"], "Its major and minor number, as in etcdcluster of /version; always 1."),
    row("etcd_server_id", Gauge, Count, &["server_id"], "Id of this member, in hexadecimal without leading zeros; always 1."),
    row("etcd_server_has_leader", Gauge, Count, &[], "Whether this member knows a leader that has a quorum."),
    row("etcd_server_is_leader", Gauge, Count, &[], "Whether this member is the leader."),
    row("etcd_server_is_learner", Gauge, Count, &[], "Whether this member is a learner, which has no vote."),
    row("etcd_server_leader_changes_seen_total", Counter, Count, &[], "Number of times that this member saw a new leader."),
    row("etcd_server_proposals_committed_total", Counter, Count, &[], "Index of the last entry that this member knows to be committed."),
    row("etcd_server_proposals_applied_total", Counter, Count, &[], "Index of the last entry that this member has applied."),
    row("etcd_server_proposals_pending", Gauge, Count, &[], "Writes of this member's clients that are not answered yet."),
    row("etcd_server_proposals_failed_total", Counter, Count, &[], "Writes of this member's clients that were not applied within 5 seconds."),
    row("etcd_server_slow_apply_total", Counter, Count, &[], "Number of times that applying entries took more than 50 milliseconds."),
    row("oxetcd_raft_term", Gauge, Count, &[], "Raft's term."),
    row("oxetcd_members", Gauge, Count, &["role"], "Number of voters and of learners in the cluster."),
    row("oxetcd_missing_voters", Gauge, Count, &["names"], "Number of initial voters that have not joined, and their names. They count for the quorum."),
    row("oxetcd_election_timeout_seconds", Gauge, Seconds, &[], "Time without a heartbeat before an election (-peer-election-timeout)."),
    row("oxetcd_alarm", Gauge, Count, &["alarm"], "Whether this member has an alarm: CORRUPT (its store differs from another member's) or NOSPACE (its disk is full, or its store has reached the quota)."),
    row("etcd_server_quota_backend_bytes", Gauge, Bytes, &[], "Length of all keys and values above which writes are refused: -quota-backend-bytes, or less if the memory holds less; 0 for no limit."),

    row("etcd_disk_wal_fsync_duration_seconds", Histogram, Seconds, &[], "Time to write a batch of entries to the log and sync it."),
    row("oxetcd_wal_unsynced_seconds", Gauge, Seconds, &[], "Age of the oldest write to the log that is not on disk yet."),
    row("oxetcd_wal_vanished", Gauge, Count, &[], "1 if the data directory was deleted, emptied, moved or replaced; the member then stops."),
    row("oxetcd_wal_longest_write_seconds", Gauge, Seconds, &[], "Longest write to the log in this minute and the one before."),
    row("oxetcd_wal_written_bytes_total", Counter, Bytes, &[], "Bytes of entries written to the log."),
    row("oxetcd_wal_size_bytes", Gauge, Bytes, &[], "Size of the log on disk."),
    row("oxetcd_snapshot_duration_seconds", Histogram, Seconds, &[], "Time to encode a snapshot and write it to disk."),
    row("oxetcd_snapshot_failures_total", Counter, Count, &[], "Snapshots that could not be written."),
    row("oxetcd_snapshot_size_bytes", Gauge, Bytes, &[], "Size of the last snapshot that this process wrote; 0 before the first."),
    row("oxetcd_disk_free_bytes", Gauge, Bytes, &[], "Free space of the file system with the data directory, for this process."),
    row("oxetcd_disk_size_bytes", Gauge, Bytes, &[], "Size of that file system."),
    row("oxetcd_backup_timer_unused", Gauge, Count, &[], "Whether this member runs as etcd.service, and etcd-backup.timer is neither enabled, running nor masked."),
    row("oxetcd_keys_outside_member_folder", Gauge, Count, &[], "Whether this member has etcd 3's options or layout, and its keys are outside the folder member of the data directory."),
    row("oxetcd_migration_copy", Gauge, Count, &[], "Whether the data directory still holds a folder before-version-N, the copy of its data from before a migration."),

    row("oxetcd_apply_duration_seconds", Histogram, Seconds, &[], "Time to apply a batch of committed entries."),
    row("oxetcd_cluster_version", Gauge, Count, &[], "Cluster version in effect."),
    row("oxetcd_cluster_version_supported", Gauge, Count, &[], "Highest cluster version that this member supports."),
    row("oxetcd_store_index", Gauge, Count, &[], "Index of the last change of the store (X-Etcd-Index)."),
    row("oxetcd_store_keys", Gauge, Count, &[], "Number of keys and directories of the v2 tree."),
    row("oxetcd_store_size_bytes", Gauge, Bytes, &[], "Size that counts towards the quota: the keys and values of the v2 tree, and all v3 versions and leases."),
    row("oxetcd_store_overhead_bytes", Gauge, Bytes, &[], "Estimated memory of the store that does not count towards the quota: indexes of keys, and histories. It lowers a quota that the memory limits."),
    row("oxetcd_store_expired_total", Counter, Count, &[], "Keys and directories that expired."),
    row("oxetcd_store_expiry_lag_seconds", Gauge, Seconds, &[], "Time since the earliest deadline of a key that still exists; 0 if none has passed."),
    row("oxetcd_history_events", Gauge, Count, &[], "Number of events in the history."),
    row("oxetcd_history_size_bytes", Gauge, Bytes, &[], "Size of the history in memory."),
    row("oxetcd_history_oldest_index", Gauge, Count, &[], "Lowest index at which a watch can start."),
    row("oxetcd_watches", Gauge, Count, &[], "Number of watches that wait for an event."),
    row("oxetcd_watches_lagged_total", Counter, Count, &[], "Watches that were ended because their client read too slowly."),

    row("etcd_mvcc_db_total_size_in_bytes", Gauge, Bytes, &[], "The same as oxetcd_store_size_bytes, for the quota alerts of etcd's mixin."),
    row("etcd_mvcc_db_total_size_in_use_in_bytes", Gauge, Bytes, &[], "The same again: the store has no space to defragment."),
    row("etcd_debugging_mvcc_current_revision", Gauge, Count, &[], "Revision of the v3 keyspace."),
    row("etcd_debugging_mvcc_compact_revision", Gauge, Count, &[], "Revision of its last compaction; 0 before the first."),
    row("oxetcd_v3_keys", Gauge, Count, &[], "Number of v3 keys."),
    row("oxetcd_v3_size_bytes", Gauge, Bytes, &[], "Size of all versions of v3 keys, with a fixed cost for each."),
    row("oxetcd_v3_history_size_bytes", Gauge, Bytes, &[], "Size of the old versions among them, which a compaction frees."),
    row("oxetcd_v3_leases", Gauge, Count, &[], "Number of leases."),
    row("oxetcd_v3_watch_streams", Gauge, Count, &[], "Number of v3 watch streams at this member."),
    row("oxetcd_v3_watches", Gauge, Count, &[], "Number of watches in these streams."),
    row("oxetcd_guest_may_write", Gauge, Count, &[], "Whether access control is enabled and clients without a user may write keys of the v2 tree."),
    row("oxetcd_guest_may_write_all", Gauge, Count, &[], "Whether access control is enabled and clients without a user may write every key of the v2 tree."),
    row("oxetcd_joining_blocked", Gauge, Count, &[], "Whether access control is enabled and this member has no secret or other proof by which a new host could join."),
    row("oxetcd_foreign_peers", Gauge, Count, &["addresses"], "Number of this member's peers that belong to another cluster, with their addresses."),
    row("oxetcd_awaited_members", Gauge, Count, &[], "Number of hosts of a static list that have yet to join the new cluster."),
    row("oxetcd_exposed_addresses", Gauge, Count, &["port"], "Number of public addresses at which the client, peer or metrics port serves public callers without a certificate or a user."),
    row("oxetcd_hosts", Gauge, Count, &["state"], "Number of hosts that this member knows, by state: reporting, silent, unknown or revoked."),
    row("oxetcd_hosts_failing", Gauge, Count, &["check"], "Number of hosts with a problem, by check: hook, service, lock, backup, certificate, rollout, name, report, or silent without a drain."),

    row("etcd_network_peer_round_trip_time_seconds", Histogram, Seconds, &["To"], "Time from a heartbeat to its answer, by follower."),
    row("etcd_network_peer_sent_bytes_total", Counter, Bytes, &["To"], "Bytes of messages sent, by peer."),
    row("etcd_network_peer_received_bytes_total", Counter, Bytes, &["From"], "Bytes of messages received, by peer."),
    row("etcd_network_peer_sent_failures_total", Counter, Count, &["To"], "Heartbeats and appends that could not be sent, by peer."),

    row("etcd_http_received_total", Counter, Count, &["method"], "Requests to the client port, by method."),
    row("etcd_http_failed_total", Counter, Count, &["method", "code"], "Requests that were answered with an error, by method and status."),
    row("etcd_http_successful_duration_seconds", Histogram, Seconds, &["method"], "Time from the head of a request to that of its answer, by method; without errors and watches."),
    row("grpc_server_started_total", Counter, Count, &["grpc_method", "grpc_service", "grpc_type"], "Calls of the v3 API that were started, by gRPC or by the gateway."),
    row("grpc_server_handled_total", Counter, Count, &["grpc_code", "grpc_method", "grpc_service", "grpc_type"], "Calls of the v3 API that have ended, by status code."),
    row("grpc_server_handling_seconds", Histogram, Seconds, &["grpc_method", "grpc_service", "grpc_type"], "Time from the start of a call of the v3 API to its response, or to the end of its stream."),
    row("etcd_network_client_grpc_received_bytes_total", Counter, Bytes, &[], "Bytes of the request messages of the v3 API: protobuf, or JSON at the gateway."),
    row("etcd_network_client_grpc_sent_bytes_total", Counter, Bytes, &[], "Bytes of its response messages."),
    row("oxetcd_limit_used", Gauge, Count, &["port", "resource"], "What clients use of a limited resource, by port."),
    row("oxetcd_limit", Gauge, Count, &["port", "resource"], "Limit of that resource."),
    row("oxetcd_limit_refused_total", Counter, Count, &["port", "resource"], "Clients that were refused because of a limit."),
    row("oxetcd_certificate_expiry_timestamp_seconds", Gauge, Seconds, &["port"], "When the certificate of a port expires, in seconds since 1970."),
    row("oxetcd_ca_expiry_timestamp_seconds", Gauge, Seconds, &["port"], "When the CA in the CA file of a port expires, in seconds since 1970."),
    row("oxetcd_expired_cas", Gauge, Count, &["port", "certificates"], "CAs in the CA file of a port that have expired, by whether their certificates are accepted or refused."),
    row("oxetcd_ca_info", Gauge, Count, &["id"], "1 for the CA of each secret with -tls managed; otherwise 0, with an empty id."),

    row("process_cpu_seconds_total", Counter, Seconds, &[], "Processor time that this process has used."),
    row("process_resident_memory_bytes", Gauge, Bytes, &[], "Memory of this process."),
    row("oxetcd_memory_limit_bytes", Gauge, Bytes, &[], "Memory of the host, or the limit of this process's cgroup if that is lower."),
    row("process_open_fds", Gauge, Count, &[], "Open file descriptors."),
    row("process_max_fds", Gauge, Count, &[], "Limit of open file descriptors."),
    row("process_start_time_seconds", Gauge, Seconds, &[], "When the process started, in seconds since 1970."),
];

/// The other stable metrics of etcd, for existing alerts. As there, a series with labels may begin with its first event.
#[rustfmt::skip]
pub static ETCD_TABLE: &[Metric] = &[
    row("etcd_mvcc_range_total", Counter, Count, &[], "Ranges that this member has read, without those of comparisons."),
    row("etcd_mvcc_put_total", Counter, Count, &[], "Puts that this member has applied."),
    row("etcd_mvcc_delete_total", Counter, Count, &[], "Deletions of ranges that this member has applied, and keys that ended with their lease."),
    row("etcd_mvcc_txn_total", Counter, Count, &[], "Transactions that ran more than one operation."),
    row("etcd_mvcc_hash_duration_seconds", Histogram, Seconds, &[], "Time to read the hash of the store."),
    row("etcd_mvcc_hash_rev_duration_seconds", Histogram, Seconds, &[], "Time to hash the v3 keys."),
    row("etcd_server_apply_duration_seconds", Histogram, Seconds, &["op", "success", "version"], "Time to apply a v3 operation. All puts count; 1 in 16 is timed."),
    row("etcd_server_request_duration_seconds", Histogram, Seconds, &["success", "type"], "Time from the start of a call on keys, leases, alarms or users to its response. A transaction that only reads is a Txn too."),
    row("etcd_server_range_duration_seconds", Histogram, Seconds, &["success"], "Time to read the keys for a call of Range."),
    row("etcd_server_client_requests_total", Counter, Count, &["client_api_version", "type"], "Calls of the v3 API, by the version that the client names."),
    row("etcd_server_health_success", Counter, Count, &[], "Requests for /health that passed."),
    row("etcd_server_health_failures", Counter, Count, &[], "Requests for /health that failed."),
    row("etcd_server_healthcheck", Gauge, Count, &["name", "type"], "Whether a check of /livez or /readyz passed when it ran last."),
    row("etcd_server_healthchecks_total", Counter, Count, &["name", "status", "type"], "Results of these checks."),
    row("etcd_server_heartbeat_send_failures_total", Counter, Count, &[], "Heartbeats that this leader sent more than one interval late."),
    row("etcd_server_learner_promote_successes", Counter, Count, &[], "Promotions that were requested at this member, and succeeded."),
    row("etcd_server_learner_promote_failures", Counter, Count, &["Reason"], "Promotions that were requested at this member, and failed."),
    row("etcd_server_read_indexes_failed_total", Counter, Count, &[], "Linearizable reads that timed out without a leader."),
    row("etcd_server_slow_read_indexes_total", Counter, Count, &[], "Linearizable reads that timed out with a leader."),
    row("etcd_server_snapshot_apply_in_progress_total", Gauge, Count, &[], "Snapshots of the leader that this member is storing."),
    row("etcd_disk_wal_write_bytes_total", Counter, Bytes, &[], "Bytes of entries written to the log."),
    row("etcd_disk_wal_write_duration_seconds", Histogram, Seconds, &[], "Time of a write to the log, without its sync."),
    row("etcd_disk_backend_commit_duration_seconds", Histogram, Seconds, &[], "The same as etcd_disk_wal_fsync_duration_seconds, because the sync of the log is the only commit."),
    row("etcd_disk_backend_defrag_duration_seconds", Histogram, Seconds, &[], "Duration of a call of Defragment."),
    row("etcd_disk_backend_snapshot_duration_seconds", Histogram, Seconds, &[], "Time to send a snapshot to a v3 client."),
    row("etcd_disk_defrag_inflight", Gauge, Count, &[], "Calls of Defragment in progress."),
    row("etcd_snap_fsync_duration_seconds", Histogram, Seconds, &[], "Time of the last sync of a snapshot file."),
    row("etcd_snap_db_fsync_duration_seconds", Histogram, Seconds, &[], "Time to sync and rename a received snapshot."),
    row("etcd_snap_db_save_total_duration_seconds", Histogram, Seconds, &[], "Time to store a received snapshot."),
    row("etcd_network_known_peers", Gauge, Count, &["Local", "Remote"], "Ids of the members; always 1."),
    row("etcd_network_active_peers", Gauge, Count, &["Local", "Remote"], "Whether this member has a link to a peer."),
    row("etcd_network_disconnected_peers_total", Counter, Count, &["Local", "Remote"], "Links to a peer that have ended."),
    row("etcd_network_peer_received_failures_total", Counter, Count, &["From"], "Links from a peer that ended with an invalid message."),
    row("etcd_network_snapshot_send_success", Counter, Count, &["To"], "Snapshots that a peer has stored."),
    row("etcd_network_snapshot_send_failures", Counter, Count, &["To"], "Snapshots that could not be sent."),
    row("etcd_network_snapshot_send_inflights_total", Gauge, Count, &["To"], "Snapshots that are being sent."),
    row("etcd_network_snapshot_send_total_duration_seconds", Histogram, Seconds, &["To"], "Time to send a snapshot."),
    row("etcd_network_snapshot_receive_success", Counter, Count, &["From"], "Snapshots that were received."),
    row("etcd_network_snapshot_receive_failures", Counter, Count, &["From"], "Snapshots that could not be received."),
    row("etcd_network_snapshot_receive_inflights_total", Gauge, Count, &["From"], "Snapshots that are being received."),
    row("etcd_network_snapshot_receive_total_duration_seconds", Histogram, Seconds, &["From"], "Time to receive a snapshot."),
    row("grpc_server_msg_received_total", Counter, Count, &["grpc_method", "grpc_service", "grpc_type"], "Request messages of the v3 API."),
    row("grpc_server_msg_sent_total", Counter, Count, &["grpc_method", "grpc_service", "grpc_type"], "Response messages of the v3 API."),
    row("process_virtual_memory_bytes", Gauge, Bytes, &[], "Size of the address space of this process."),
    row("process_virtual_memory_max_bytes", Gauge, Bytes, &[], "Limit of that size; 2^64 for none."),
    row("os_fd_used", Gauge, Count, &[], "Open file descriptors."),
    row("os_fd_limit", Gauge, Count, &[], "Limit of open file descriptors."),
];

/// The metrics of hooks, which `etcdctl hook metrics` prints.
#[rustfmt::skip]
pub static HOOK_TABLE: &[Metric] = &[
    row("oxetcd_hook_up", Gauge, Count, &["hook"], "Whether a process runs the hook."),
    row("oxetcd_hook_failing", Gauge, Count, &["hook"], "Whether the last attempt failed: to run the command, to write a file, to read the keys, or to load a hook from a key."),
    row("oxetcd_hook_held", Gauge, Count, &["hook"], "Whether the hook changes nothing, because a new cluster lacks its keys or its new definition is unusable. It then also counts as failing."),
    row("oxetcd_hook_rolled_back", Gauge, Count, &["hook"], "Whether the hook has its last good files, because the present state has failed."),
    row("oxetcd_hook_waiting", Gauge, Count, &["hook"], "Whether the hook cannot reach the cluster or may not read its keys."),
    row("oxetcd_hook_running_seconds", Gauge, Seconds, &["hook"], "Time since the start of the command that has run longest; 0 if none runs."),
    row("oxetcd_hook_index", Gauge, Count, &["hook"], "Index up to which changes are handled; 0 before the cluster was reached."),
    row("oxetcd_hook_last_success_timestamp_seconds", Gauge, Seconds, &["hook"], "When an attempt succeeded last, in seconds since 1970; 0 for never."),
    row("oxetcd_hook_successes_total", Counter, Count, &["hook"], "Attempts that succeeded since the process of the hook was started."),
    row("oxetcd_hook_failures_total", Counter, Count, &["hook"], "Attempts that failed since then."),
    row("oxetcd_hook_failing_keys", Gauge, Count, &["hook"], "Keys for which the command of an event hook has failed, and has yet to succeed."),
    row("oxetcd_hook_skips_total", Counter, Count, &["hook"], "Times that an event hook had to skip changes, because the cluster had dropped their events or the command could not handle them."),
    row("oxetcd_backup_failing", Gauge, Count, &[], "Whether the last run of etcd-backup.service failed."),
    row("oxetcd_backup_overdue", Gauge, Count, &[], "Whether the timer is on and the newest backup is too old."),
    row("oxetcd_backup_last_success_timestamp_seconds", Gauge, Seconds, &[], "Time of the newest backup, in seconds since 1970; 0 for none."),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_end_with_unit_and_type() {
        let all = || TABLE.iter().chain(HOOK_TABLE).chain(ETCD_TABLE);
        let names: BTreeSet<&str> = all().map(|metric| metric.name).collect();
        assert_eq!(names.len(), all().count());
        for metric in all() {
            let name = metric.name.strip_suffix("_total");
            // Some of etcd's names break this rule.
            if !ETCD_TABLE.contains(metric) {
                assert_eq!(name.is_some(), metric.kind == Counter, "{}", metric.name);
            }
            let name = name.unwrap_or(metric.name);
            let unit = [Seconds, Bytes]
                .into_iter()
                .find(|unit| name.ends_with(unit.suffix()));
            assert_eq!(unit.unwrap_or(Count), metric.unit, "{}", metric.name);
            assert!(metric.help.ends_with('.'), "{}", metric.name);
        }
    }

    #[test]
    fn alerts_use_metrics_of_the_table_and_say_what_to_do() {
        let rules = include_str!("../../../../packaging/prometheus/etcd.rules.yml");
        let rules: serde_yaml::Value = serde_yaml::from_str(rules).expect("YAML");
        let rules = rules["groups"][0]["rules"].as_sequence().expect("a list");
        let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let mut count = 0;
        for rule in rules.iter().filter(|rule| rule.get("alert").is_some()) {
            let expression = rule["expr"].as_str().expect("an expression");
            let words = expression.split(|c| !is_part(c));
            for word in words.filter(|word| {
                let prefixes = ["etcd_", "oxetcd_", "process_"];
                prefixes.iter().any(|prefix| word.starts_with(prefix))
            }) {
                let endings = ["_bucket", "_sum", "_count"];
                let base = endings.iter().find_map(|ending| word.strip_suffix(ending));
                let is_known = |metric: &Metric| match base {
                    Some(base) => metric.name == base && metric.kind == Histogram,
                    None => metric.name == word,
                };
                let is_known = TABLE.iter().chain(HOOK_TABLE).any(is_known);
                assert!(is_known, "{word} in {expression}");
                count += 1;
            }
            for annotation in ["summary", "action"] {
                let text = rule["annotations"][annotation].as_str();
                assert!(text.is_some_and(|text| text.ends_with('.')), "{rule:?}");
            }
        }
        assert!(count >= rules.len(), "the metrics were not found");
    }
}
