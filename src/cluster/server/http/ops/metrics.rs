//! `/metrics`: the metrics of this member, for Prometheus.

use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::ACCEPT;

use oxetcd_base::cluster::{ClusterVersion, Member, peer_address};
use oxetcd_base::metrics::{Format, Sample, WAL_WRITES, rare};
use oxetcd_fleet::report::Level;
use oxetcd_fleet::report::view::{Check, Host, Presence};
use oxetcd_replication::consensus::{AppliedState, Metrics, Role};
use oxetcd_replication::transport::stats::Reading;
use oxetcd_system::net::exposure::{PortKind, list_exposed};

use crate::http::reply::{self, Reply};
use crate::http::v2::alarms;
use crate::http::{ApiState, ServerMetrics};

/// Returns the metrics of a member.
pub(crate) async fn member(api: &ApiState, request: &HeaderMap) -> Reply {
    encode(sample_member(api).await, request)
}

pub(super) async fn sample_member(api: &ApiState) -> Sample {
    let mut sample = Sample::default();
    {
        let view = api.service.applied();
        sample_raft(&mut sample, api, &view);
        sample_formation(&mut sample, &api.policy.metrics, &view);
        sample_store(&mut sample, &view);
        sample_v3(&mut sample, &view);
        sample_exposure(&mut sample, view.store.access().refuses_guest_writes());
        sample_driver(&mut sample, &view.metrics, view.origin.elapsed());
    }
    let driver = api.service.applied().metrics.clone();
    let has_vanished = matches!(driver.probe_log().await, Some(Err(_)));
    sample.set("oxetcd_wal_vanished", has_vanished.into());
    let is_blocked = api.administration.is_joining_blocked();
    sample.set("oxetcd_joining_blocked", is_blocked.into());
    let (streams, watches) = api.service.count_streams();
    sample.set("oxetcd_v3_watch_streams", streams as u64);
    sample.set("oxetcd_v3_watches", watches as u64);
    let pending = api.service.pending_writes();
    sample.set("etcd_server_proposals_pending", pending as u64);
    sample_peers(
        &mut sample,
        api,
        &api.member.traffic.read(std::time::Instant::now()),
    );
    let hosts = api.administration.reports.list_hosts();
    sample_hosts(&mut sample, &hosts, api.service.count_expiring_clients());
    api.policy.metrics.sample(&mut sample).await;
    rare::complete(&mut sample);
    sample
}

/// Returns the metrics of a server that is not a member.
pub(crate) async fn server(metrics: &ServerMetrics, request: &HeaderMap) -> Reply {
    let mut sample = Sample::default();
    metrics.sample(&mut sample).await;
    sample_exposure(&mut sample, false);
    encode(sample, request)
}

/// Adds what keeps the hosts in this member's options from being one cluster.
fn sample_formation(sample: &mut Sample, server: &ServerMetrics, view: &AppliedState) {
    // A peer may have joined since its last probe.
    let members = view.store.members();
    let own = members.flat_map(|member| peer_address(&member.peer_url));
    let own = Vec::from_iter(own.map(|address| address.to_string()));
    let mut foreign = server.foreign_peers.list();
    foreign.retain(|address| !own.contains(address));
    let addresses = foreign.join(", ");
    sample.set_for("oxetcd_foreign_peers", [&addresses], foreign.len() as u64);

    // Once a member has been removed, the list may name hosts that are gone for good.
    let is_new = view.store.removed_ids().next().is_none();
    let expected = if is_new { server.listed_size } else { 0 };
    let joined = view.store.members().count() as u64;
    sample.set("oxetcd_awaited_members", expected.saturating_sub(joined));
}

fn sample_exposure(sample: &mut Sample, needs_user: bool) {
    for kind in PortKind::ALL {
        let count = list_exposed(kind, needs_user).len();
        sample.set_for("oxetcd_exposed_addresses", [kind.name()], count as u64);
    }
}

fn encode(sample: Sample, request: &HeaderMap) -> Reply {
    let accept = request.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    let format = Format::for_accept(accept.unwrap_or_default());
    reply::metrics(sample.encode(format), format.content_type())
}

fn sample_raft(sample: &mut Sample, api: &ApiState, view: &AppliedState) {
    let (member, status) = (&api.member, &view.raft_status);
    let id = member.id.to_string();
    sample.set_for("oxetcd_member_info", [&member.name, &id], 1);
    sample.set_for("etcd_server_id", [&format!("{:x}", member.id.get())], 1);
    let leader = status.leader.and_then(|id| view.store.member(id));
    let leader = leader.map_or("", |leader| &leader.name);
    sample.set_for("oxetcd_leader_info", [leader], 1);
    let missing = view.store.name_missing_voters();
    sample.set_for(
        "oxetcd_missing_voters",
        [&missing.join(", ")],
        missing.len() as u64,
    );
    let has_quorum = view.metrics.quorum_lost_since().is_none();
    let flags = [
        (
            "etcd_server_has_leader",
            status.leader.is_some() && has_quorum,
        ),
        ("etcd_server_is_leader", status.role == Role::Leader),
        ("etcd_server_is_learner", !view.is_voter(member.id)),
    ];
    for (name, flag) in flags {
        sample.set(name, flag.into());
    }
    for (alarm, is_active) in alarms::of_member(view, member.id) {
        sample.set_for("oxetcd_alarm", [alarm], is_active.into());
    }
    sample.set("etcd_server_proposals_applied_total", view.raft_index);
    sample.set("oxetcd_raft_term", status.term);
    let configuration = &view.configuration;
    for (role, ids) in [
        ("voter", &configuration.voters),
        ("learner", &configuration.learners),
    ] {
        sample.set_for("oxetcd_members", [role], ids.len() as u64);
    }
    let timeout = api.policy.metrics.election_timeout.as_secs_f64();
    sample.set_fraction("oxetcd_election_timeout_seconds", timeout);
}

fn sample_store(sample: &mut Sample, view: &AppliedState) {
    let (store, size) = (&view.store, view.store.size());
    sample.set("oxetcd_cluster_version", store.version().0.into());
    sample.set(
        "oxetcd_cluster_version_supported",
        ClusterVersion::LATEST.0.into(),
    );
    sample.set("oxetcd_store_index", store.index());
    sample.set("oxetcd_store_keys", size.keys as u64);
    sample.set("oxetcd_store_size_bytes", size.bytes as u64);
    sample.set(
        "oxetcd_store_overhead_bytes",
        view.metrics.overhead_bytes.get(),
    );
    sample.set(
        "etcd_server_quota_backend_bytes",
        view.metrics.quota_bytes.get(),
    );
    sample.set("oxetcd_store_expired_total", store.counters().expire_count);
    let deadline = store.next_deadline();
    let lag = deadline.map_or(Duration::ZERO, |deadline| view.now().since(deadline));
    sample.set_fraction("oxetcd_store_expiry_lag_seconds", lag.as_secs_f64());
    sample.set("oxetcd_history_events", size.events as u64);
    sample.set("oxetcd_history_size_bytes", size.event_bytes as u64);
    sample.set("oxetcd_history_oldest_index", size.oldest_index);
}

fn sample_v3(sample: &mut Sample, view: &AppliedState) {
    let (store, keyspace) = (&view.store, view.store.keyspace());
    for (name, number) in [
        ("etcd_mvcc_db_total_size_in_bytes", store.size().bytes),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            store.size().bytes,
        ),
        ("oxetcd_v3_keys", keyspace.count()),
        ("oxetcd_v3_size_bytes", keyspace.bytes()),
        ("oxetcd_v3_history_size_bytes", keyspace.past_bytes()),
        ("oxetcd_v3_leases", store.leases().count()),
    ] {
        sample.set(name, number as u64);
    }
    for (name, revision) in [
        ("etcd_debugging_mvcc_current_revision", keyspace.revision()),
        ("etcd_debugging_mvcc_compact_revision", keyspace.compacted()),
    ] {
        sample.set(name, u64::try_from(revision).unwrap_or(0));
    }
    let rules = store.access();
    sample.set(
        "oxetcd_guest_may_write",
        (rules.enabled && !rules.refuses_guest_writes()).into(),
    );
    sample.set(
        "oxetcd_guest_may_write_all",
        rules.lets_guests_write_all().into(),
    );
}

/// Adds numbers of hosts. Their names are only for root.
fn sample_hosts(sample: &mut Sample, hosts: &[Host], expiring_clients: usize) {
    for state in Presence::ALL {
        let count = hosts.iter().filter(|host| host.state == state).count();
        sample.set_for("oxetcd_hosts", [state.name()], count as u64);
    }
    for check in Check::ALL {
        let failing = hosts.iter().filter(|host| {
            let is_missed = check == Check::Silent && host.drain.is_none();
            let mut problems = host.problems.iter();
            problems.any(|one| one.check == check && (is_missed || one.level == Level::Problem))
        });
        let mut count = failing.count();
        if check == Check::Certificate {
            // Clients send no reports.
            count += expiring_clients;
        }
        sample.set_for("oxetcd_hosts_failing", [check.name()], count as u64);
    }
}

/// Adds what the driver and the thread of the log measure.
fn sample_driver(sample: &mut Sample, metrics: &Metrics, now: Duration) {
    metrics.operations.sample(sample);
    for (name, number) in [
        (
            "etcd_server_leader_changes_seen_total",
            &metrics.leader_changes,
        ),
        ("etcd_server_proposals_committed_total", &metrics.committed),
        ("etcd_server_proposals_failed_total", &metrics.failed_writes),
        ("etcd_server_slow_apply_total", &metrics.slow_applies),
        (
            "etcd_server_heartbeat_send_failures_total",
            &metrics.late_heartbeats,
        ),
        ("etcd_server_slow_read_indexes_total", &metrics.slow_reads),
        (
            "etcd_server_read_indexes_failed_total",
            &metrics.leaderless_reads,
        ),
        (
            "etcd_disk_wal_write_bytes_total",
            &metrics.log_written_bytes,
        ),
        ("oxetcd_watches", &metrics.watches),
        ("oxetcd_watches_lagged_total", &metrics.lagged_watches),
        ("oxetcd_wal_written_bytes_total", &metrics.log_written_bytes),
        ("oxetcd_wal_size_bytes", &metrics.log_bytes),
        ("oxetcd_snapshot_size_bytes", &metrics.snapshot_bytes),
        ("oxetcd_snapshot_failures_total", &metrics.failed_snapshots),
    ] {
        sample.set(name, number.get());
    }
    for (name, histogram) in [
        ("etcd_disk_wal_fsync_duration_seconds", &metrics.log_writes),
        (
            "etcd_disk_backend_commit_duration_seconds",
            &metrics.log_writes,
        ),
        ("etcd_disk_wal_write_duration_seconds", &*WAL_WRITES),
        ("oxetcd_apply_duration_seconds", &metrics.applies),
        ("oxetcd_snapshot_duration_seconds", &metrics.snapshots),
    ] {
        sample.set_durations(name, histogram.read());
    }
    let longest = metrics.longest_log_write.get(now);
    sample.set_fraction("oxetcd_wal_longest_write_seconds", longest.as_secs_f64());
    let unsynced = metrics.unsynced(now);
    sample.set_fraction("oxetcd_wal_unsynced_seconds", unsynced.as_secs_f64());
}

fn sample_peers(sample: &mut Sample, api: &ApiState, reading: &Reading) {
    let members = Vec::from_iter(api.service.applied().store.members().cloned());
    for Member { id, name, .. } in members {
        let ids = [api.member.id, id].map(|id| format!("{:x}", id.get()));
        sample.set_for(
            "etcd_network_known_peers",
            ids.each_ref().map(String::as_str),
            1,
        );
        let Some(peer) = reading.followers.get(&id) else {
            continue;
        };
        let labels = [name.as_str()];
        for (metric, count) in [
            ("etcd_network_peer_sent_bytes_total", peer.sent_bytes),
            (
                "etcd_network_peer_received_bytes_total",
                peer.received_bytes,
            ),
            ("etcd_network_peer_sent_failures_total", peer.fail),
        ] {
            sample.set_for(metric, labels, count);
        }
        let round_trips = peer.round_trips;
        sample.set_durations_for(
            "etcd_network_peer_round_trip_time_seconds",
            labels,
            round_trips,
        );
    }
}
