//! The inputs of the state machine for one change or rollback: its settings, and periodic
//! observations of the host.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// The settings for one turn, in which this host applies a change or rolls it back.
#[derive(Clone, Debug, Default)]
pub struct TurnPlan {
    pub is_rollback: bool,
    /// Whether this rollback follows a loss of contact, so that it must not wait for the cluster.
    pub is_cut_off: bool,
    /// Whether the command has already succeeded with these files, so that the turn begins with `verify`.
    pub is_resumed: bool,
    pub has_verify: bool,
    pub command_timeout: Duration,
    /// The timeout for `verify` to pass.
    ///
    /// After the `healthy-for` period, the turn also waits up to this long for the services to be
    /// announced again.
    pub verify_timeout: Duration,
    /// A shorter timeout for `verify` to pass, if the turn only reloads a healthy service. Such a
    /// service has no start to wait for, and gets requests while it fails.
    pub reload_timeout: Option<Duration>,
    /// The time for which `verify` must keep passing.
    pub hold: Duration,
    /// Whether one passing run of `verify` is enough if the services have stayed announced. True
    /// for a site's service with `healthy-for: 0`.
    pub verifies_once: bool,
    /// Whether the announcements of the hook's services are suspended until `verify` has passed.
    /// True if the hook lists `services` and its `withdraw` setting is on.
    pub withholds: bool,
    /// Whether root has forced the change. A forced change proceeds even if it takes services down.
    pub is_overridden: bool,
    /// Whether the command includes `before-start`, for which the turn must get the rollout's lock.
    pub needs_lock: bool,
    /// Whether the cluster is told as soon as the command has succeeded.
    pub reports_start: bool,
    /// The affected services that were announced before the turn.
    pub services: Vec<AffectedService>,
}

/// A service that a change affects, and that must be announced again afterwards.
#[derive(Clone, Debug)]
pub struct AffectedService {
    pub key: String,
    /// Whether another instance of the service can take over this instance's traffic.
    pub is_replaceable: bool,
    /// Whether the turn can withdraw the service's announcement. False if the announcer does not follow
    /// withdrawals, or if an earlier attempt has already withdrawn the service.
    pub can_withdraw: bool,
}

/// A snapshot of the host's services, its daemon and its connection to the cluster. A rollout turn
/// chooses its next action from it.
#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// Whether the host's daemon is unresponsive. If so, the state of the services is unknown.
    pub is_daemon_down: bool,
    pub is_cluster_down: bool,
    /// Whether a key change has altered the rendered files since the turn began.
    pub has_newer_files: bool,
    /// The statuses of the affected services, by key. Services without an announcer are absent.
    pub services: BTreeMap<String, ServiceStatus>,
    pub arrival: Option<Arrival>,
    /// The backends of a site's balancer that have no instance, as while their only host restarts.
    pub empty_backends: BTreeSet<String>,
}

/// An obstacle to announcing a service that the hook names, even if the service was not announced
/// before the turn. Later variants are more serious.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Arrival {
    /// The announcer has yet to write its key. The string describes its state.
    Pending(String),
    /// The announcer cannot reach the cluster.
    Disconnected,
    /// The cluster has refused the key. The string names the key and the remedy.
    Refused(String),
}

#[derive(Clone, Debug, Default)]
pub struct ServiceStatus {
    pub announcement: AnnouncementState,
    /// Whether the service's announcement is not yet stable. This is true in two cases:
    ///
    /// - The announcer has written or removed its key, and is still waiting for `stop-delay` to
    ///   elapse or for hooks to apply that change.
    /// - The service is still announced, but has failed its last health check.
    pub is_settling: bool,
    /// A hook, such as a load balancer's, that watches the service's key and has not yet applied
    /// the key's last write or removal.
    pub follower: Option<AwaitedFollower>,
    /// An id that differs for each start of the announcer. `None` if the announcer has not reported one.
    pub run: Option<String>,
    /// Whether the announcer was asked to stop or to restart. `None` unless systemd confirms such a
    /// request.
    pub stop: Option<StopRequest>,
    pub unit: UnitProgress,
    pub is_taken_over: bool,
}

/// The state of an announcer.
///
/// The order of the variants matters: if a key has several announcers, the maximum of their states
/// is used for the service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum AnnouncementState {
    #[default]
    NotRunning,
    Stopping,
    Announced,
    /// The service would be announced if the host were not drained.
    Drained,
    /// The service is not announced. The string says why: it is starting, it is failing, or a hook
    /// keeps it withdrawn.
    Absent(String),
    /// The announcer cannot reach the cluster, so its key may or may not exist.
    Disconnected,
}

/// A hook that reads an announced key, and has not yet applied the key's last change.
#[derive(Clone, Debug)]
pub struct AwaitedFollower {
    /// The hook's description for messages, such as "the hook nginx on lb1".
    pub name: String,
    /// Whether this hook is failing.
    ///
    /// If true, the announcer has only failing hooks left to wait for: all healthy hooks have
    /// applied the change, and `--stop-delay` has elapsed.
    pub is_failing: bool,
}

/// The kind of request that deliberately stopped an announcer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopRequest {
    Stop,
    Restart,
}

/// The state of a service's systemd unit, compared with its state before the command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnitProgress {
    /// The host has no systemd, or the unit is not known.
    #[default]
    Unknown,
    Starting,
    Running,
    /// The unit has stopped cleanly, and was not started again.
    Stopped,
    /// The unit has stopped with an error, and was not started again.
    Failed,
    /// The unit started and then exited. This state remains even if systemd has restarted the unit
    /// since.
    Died,
}

/// An external dependency that holds up a rollout turn: the local daemon, the cluster, or another
/// hook, such as a load balancer's. The turn's timeouts are paused while it waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delay {
    Daemon,
    Cluster,
    Follower(String),
}

impl Observation {
    /// Returns the outage that keeps the announcers from working, if there is one.
    pub(super) fn find_outage(&self) -> Option<Delay> {
        let is_disconnected =
            |status: &ServiceStatus| status.announcement == AnnouncementState::Disconnected;

        if self.is_daemon_down {
            Some(Delay::Daemon)
        } else if self.is_cluster_down
            || self.arrival == Some(Arrival::Disconnected)
            || self.services.values().any(is_disconnected)
        {
            Some(Delay::Cluster)
        } else {
            None
        }
    }
}

impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Daemon => f.write_str("waiting for the etcd of this host"),
            Self::Cluster => f.write_str("waiting for the cluster"),
            Self::Follower(name) => write!(f, "waiting for {name}"),
        }
    }
}
