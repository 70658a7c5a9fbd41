//! The drain of this host, as its announcers and locks follow it.
//!
//! Only the local daemon knows the name of the host, so it is asked also while other requests fail over to other members.

use std::future::pending;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use crate::client::{Client, Credentials};
use crate::cluster::Address;
use crate::ctl::client_config::find_socket;
use crate::ctl::terminal::output::escape_controls;
use crate::ctl::{GlobalOptions, session};

/// The longest time for one check.
pub(in crate::ctl) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout of a long poll, which the daemon ends after 30 s.
const POLL_TIMEOUT: Duration = Duration::from_secs(35);

/// The delay after a request that failed, and the shortest time between two checks.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The time after which a server without drains is asked again, since it may have been upgraded.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(30);

/// The result of the last check that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::ctl) enum HostState {
    Unknown,
    Active,
    /// Drained, with a sentence that has the reasons.
    Drained(String),
}

impl HostState {
    /// Returns the reason for a drain.
    pub(in crate::ctl) fn reason(&self) -> Option<&str> {
        match self {
            Self::Drained(reason) => Some(reason),
            Self::Unknown | Self::Active => None,
        }
    }
}

/// An observer of this host's drains.
pub(in crate::ctl) struct DrainWatch {
    /// None if drains do not apply.
    daemon: Option<Daemon>,
    state: watch::Sender<HostState>,
    /// Orders the checks, so that an older result does not replace a newer one.
    checking: Mutex<()>,
}

/// The daemon that may run on this host.
struct Daemon {
    client: Client,
    /// Whether the command was given other endpoints, and so works without the daemon.
    is_optional: bool,
    /// The command's own endpoints, if they do not include the daemon, which may then belong to another cluster.
    cluster: Option<Client>,
}

impl Daemon {
    fn find(global: &GlobalOptions) -> Option<Self> {
        let user = global.credentials.clone();
        // Each caller on the host may ask.
        let global = GlobalOptions {
            credentials: None,
            debug: false,
            ..global.clone()
        };
        let is_local = |address: &&Address| address.is_socket() || address.is_loopback();
        let mut local = Vec::from_iter(global.members.iter().filter(is_local).cloned());
        let is_optional = local.is_empty() || global.endpoints.len() > 1;
        let mut cluster = None;
        if local.is_empty() {
            local.push(find_socket(&[])?);
            cluster = Some(session::client(&global, global.members.clone()));
        }
        let client = session::client(&global, local);
        if let Some(mut files) = global.credential_files {
            // It needs a renewed certificate too. The command's own client reports the reload.
            let mut current = Credentials {
                user,
                tls: global.tls,
            };
            client.set_credential_source(Box::new(move || {
                current = files.read(&current).ok()??;
                Some(Credentials {
                    user: None,
                    tls: current.tls.clone(),
                })
            }));
        }
        Some(Self {
            client,
            is_optional,
            cluster,
        })
    }

    async fn is_foreign(&self) -> bool {
        let Some(cluster) = &self.cluster else {
            return false;
        };
        if cluster.cluster_id().is_none() {
            let _ = cluster.sync().await;
        }
        matches!((cluster.cluster_id(), self.client.cluster_id()), (Some(one), Some(other)) if one != other)
    }
}

impl DrainWatch {
    pub(in crate::ctl) fn new(global: &GlobalOptions) -> Self {
        Self::of(Daemon::find(global))
    }

    /// Creates an observer that never reports a drain.
    pub(in crate::ctl) fn disabled() -> Self {
        Self::of(None)
    }

    fn of(daemon: Option<Daemon>) -> Self {
        let state = daemon
            .as_ref()
            .map_or(HostState::Active, |_| HostState::Unknown);
        Self {
            daemon,
            state: watch::Sender::new(state),
            checking: Mutex::default(),
        }
    }

    pub(in crate::ctl) fn state(&self) -> HostState {
        self.state.borrow().clone()
    }

    pub(in crate::ctl) fn subscribe(&self) -> watch::Receiver<HostState> {
        self.state.subscribe()
    }

    /// Waits until the host is drained, and returns the reason.
    pub(in crate::ctl) async fn drained(&self) -> String {
        let mut changes = self.subscribe();
        loop {
            if let HostState::Drained(reason) = &*changes.borrow_and_update() {
                return reason.clone();
            }
            let _ = changes.changed().await;
        }
    }

    /// Waits until the host is known not to be drained.
    pub(in crate::ctl) async fn resumed(&self) {
        let _ = self
            .subscribe()
            .wait_for(|state| *state == HostState::Active)
            .await;
    }

    /// Updates the state by a linearizable read. Returns the revision of the drains, if the server has any.
    pub(in crate::ctl) async fn check(&self, limit: Duration) -> Result<Option<u64>, String> {
        let Some(daemon) = &self.daemon else {
            return Ok(None);
        };
        let checked = timeout(limit, self.read(daemon))
            .await
            .unwrap_or_else(|_| Err(String::from("no response")));
        if checked.is_err() && daemon.is_optional && self.state() == HostState::Unknown {
            self.state.send_replace(HostState::Active);
        }
        checked.map_err(|why| format!("cannot tell whether this host is drained: {why}"))
    }

    async fn read(&self, daemon: &Daemon) -> Result<Option<u64>, String> {
        let _checking = self.checking.lock().await;
        let fetched = daemon.client.fetch_own_records().await;
        let (state, revision) = match fetched {
            _ if daemon.is_foreign().await => (HostState::Active, None),
            Ok(records) if records.drains.is_empty() => (HostState::Active, Some(records.revision)),
            Ok(records) => {
                let reasons = Vec::from_iter(
                    records
                        .drains
                        .iter()
                        .map(|drain| escape_controls(&drain.reason)),
                );
                let reason = format!("this host is drained: {}", reasons.join("; "));
                (HostState::Drained(reason), Some(records.revision))
            }
            Err(error) if error.is_unsupported() || error.is_hostless() => {
                (HostState::Active, None)
            }
            Err(error) => {
                daemon.client.reload_credentials();
                return Err(error.to_string());
            }
        };
        if state != self.state() {
            self.state.send_replace(state);
        }
        Ok(revision)
    }

    /// Keeps the state current. Never returns.
    pub(in crate::ctl) async fn follow<T>(&self) -> T {
        let Some(Daemon { client, .. }) = &self.daemon else {
            return pending().await;
        };
        loop {
            match self.check(CHECK_TIMEOUT).await {
                // The poll is only a trigger: a member that lags behind may respond to it.
                Ok(Some(revision)) => {
                    let poll = timeout(POLL_TIMEOUT, client.wait_for_own_drains(revision));
                    let _ = tokio::join!(poll, sleep(RETRY_AFTER));
                }
                Ok(None) => sleep(UNSUPPORTED_PAUSE).await,
                Err(_) => sleep(RETRY_AFTER).await,
            }
        }
    }
}
