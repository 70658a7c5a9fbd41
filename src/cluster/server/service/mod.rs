//! Protocol-independent client operations. Request handlers only authenticate the caller and
//! translate the wire format.
//!
//! - `keys`: reads, writes and watches of v2 keys, and the change history.
//! - `v3`: the operations of the v3 API.
//! - `users`: users, roles and passwords, and the other operations of an administrator.
//! - `enrolment`: the hosts and clients of a cluster with managed TLS, and their certificates.
//! - `rollouts`: the requests and decisions of rollouts, drains and reboots.
//! - `departures`: forgetting removed members, and ephemeral workers that are gone.
//! - `views`: read-only views of hooks, services and sites.

mod departures;
pub(super) mod enrolment;
pub(super) mod keys;
pub(super) mod rollouts;
pub(super) mod users;
pub(crate) mod v3;
mod views;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, RwLockReadGuard};
use std::time::{Duration, Instant};

pub(crate) use self::keys::rights::Scope;
pub(crate) use self::keys::watch::{Watch, WatchRequest, WatchStart};
pub(crate) use self::views::output_rights::OutputReader;

use oxetcd_base::access::{self, Rules};
use oxetcd_lifecycle::membership::Administration;
use oxetcd_replication::consensus::input::DriverHealth;
use oxetcd_replication::consensus::{AppliedState, Handle, wall_clock};
pub(crate) use oxetcd_replication::consensus::{Position, Refused, authorship};
use oxetcd_store::{ClusterTime, WallTime};
use oxetcd_system::config::V3Limits;
use oxetcd_system::net::managed::MemberTls;

/// How long the Raft driver thread may take to respond before the member counts as stalled.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(3);

/// The operations that a member offers to clients, independent of the protocol that carries them.
pub(crate) struct Service {
    handle: Handle,
    pub(crate) limits: V3Limits,
    pub(crate) started: Instant,
    watches: AtomicU64,
    tokens: v3::Tokens,
    jwt_key: Option<crate::jwt::JwtKey>,
    pub(crate) passwords: users::passwords::Passwords,
    /// A lock that lets only one waiting request at a time poll for drain changes.
    drain_poller: tokio::sync::Mutex<()>,
    bystanders: rollouts::bystanders::Bystanders,
    waiting_jobs: keys::waiting_jobs::WaitingJobs,
    coordination: OnceLock<rollouts::coordination::Coordination>,
    turn_watchers: rollouts::turn_watch::TurnWatchers,
    /// The state for enrolling hosts, or `None` without `-tls managed`.
    registrar: Option<enrolment::hosts::Registrar>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceError {
    #[error("permission denied")]
    Denied,
    #[error(transparent)]
    Store(#[from] oxetcd_store::Error),
    /// The request is a retry of a write that was already applied, and the original response is no
    /// longer cached.
    #[error(transparent)]
    Duplicate(oxetcd_store::Error),
    /// A change of users or roles was refused, for example because the user does not exist.
    #[error("{0}")]
    Access(access::Refusal),
    /// The request got no result, for example because there is no leader or the request timed out.
    /// Depending on the cause, a write can still take effect.
    #[error("cluster unavailable: {0:?}")]
    Unavailable(Refused),
}

impl From<Refused> for ServiceError {
    fn from(refused: Refused) -> Self {
        Self::Unavailable(refused)
    }
}

/// A reading of the cluster's clock, for converting deadlines to TTLs and dates.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    pub(crate) now: ClusterTime,
    /// The wall-clock time at which the cluster's clock read zero. Adding a cluster time to it
    /// gives a wall-clock time.
    pub(crate) zero: WallTime,
}

impl Clock {
    fn read(applied: &AppliedState) -> Self {
        let now = applied.now();
        let mut zero = applied.store.wall_clock_zero();
        if zero == WallTime::default() {
            // Estimate the wall time at which the cluster's clock read zero, so that TTL deadlines
            // can be shown as dates. If that time was not recorded when the cluster was created, it
            // stays unset until a TTL or lease exists.
            let wall = oxetcd_replication::consensus::wall_clock().as_nanos();
            zero = WallTime::from_nanos(wall.saturating_sub(now.as_nanos()));
        }

        Self { now, zero }
    }
}

impl Service {
    /// Creates the service for a member without managed TLS.
    pub(crate) fn new(handle: Handle, limits: V3Limits) -> Arc<Self> {
        Self::with_tls(handle, limits, None, None)
    }

    /// Creates the service. If `managed` is set, the member uses managed TLS and can enrol hosts.
    pub(crate) fn with_tls(
        handle: Handle,
        limits: V3Limits,
        jwt_key: Option<crate::jwt::JwtKey>,
        managed: Option<(Arc<MemberTls>, Administration)>,
    ) -> Arc<Self> {
        Arc::new(Self {
            handle,
            registrar: managed.map(|(tls, members)| enrolment::hosts::Registrar::new(tls, members)),
            limits,
            watches: AtomicU64::new(0),
            drain_poller: tokio::sync::Mutex::default(),
            bystanders: rollouts::bystanders::Bystanders::default(),
            waiting_jobs: keys::waiting_jobs::WaitingJobs::default(),
            coordination: OnceLock::new(),
            started: Instant::now(),
            turn_watchers: rollouts::turn_watch::TurnWatchers::default(),
            tokens: v3::Tokens::new(limits.token_ttl),
            jwt_key,
            passwords: users::passwords::Passwords::default(),
        })
    }

    /// Waits until everything committed so far is applied here, which makes the next read or watch linearizable.
    pub(crate) fn barrier(&self) -> impl Future<Output = Result<(), Refused>> {
        self.handle.barrier()
    }

    pub(crate) fn has_access_control(&self) -> bool {
        self.applied().store.access().enabled
    }

    /// Returns whether the cluster issues its own certificates.
    pub(crate) fn has_managed_tls(&self) -> bool {
        self.registrar.is_some()
    }

    /// Returns the current users and roles.
    pub(crate) fn rules(&self) -> Arc<Rules> {
        self.applied().store.access().clone()
    }

    pub(crate) fn clock(&self) -> Clock {
        Clock::read(&self.applied())
    }

    /// Read-locks the applied state, for status and metrics. This bypasses access control, so never use it to serve keys.
    pub(crate) fn applied(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.handle.applied()
    }

    /// Returns whether the cluster version allows a write to carry a note for the history.
    pub(crate) fn accepts_notes(&self) -> bool {
        self.applied().store.accepts_notes()
    }

    /// Sends a health check to the thread that runs Raft, and waits for its response.
    pub(crate) async fn driver_health(&self) -> Result<DriverHealth, Refused> {
        self.handle.driver_health().await
    }

    /// Returns why the member is stalled, or `None` if its driver thread responds in time.
    pub(crate) async fn find_stall(&self) -> Option<&'static str> {
        match tokio::time::timeout(DRIVER_TIMEOUT, self.driver_health()).await {
            Ok(Ok(_)) => None,
            Ok(Err(Refused::Stopping)) => Some("the member is stopping"),
            Ok(Err(_)) | Err(_) => Some("the driver thread has not responded for 3 s"),
        }
    }

    pub(crate) fn pending_writes(&self) -> usize {
        self.handle.pending_writes()
    }

    pub(crate) fn open_watches(&self) -> u64 {
        self.watches.load(Ordering::Relaxed)
    }
}

/// Returns the Unix time in seconds.
pub(crate) fn unix_time() -> u64 {
    wall_clock().as_nanos() / 1_000_000_000
}
