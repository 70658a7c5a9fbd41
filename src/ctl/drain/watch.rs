//! The drain of this host, as its announcers and locks follow it.
//!
//! Only the local daemon knows the name of the host. While it is down or has no quorum, the other members are asked by that name.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select_ok};
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use crate::client::{Client, Credentials, RecordError, Request};
use crate::cluster::Address;
use crate::ctl::client_config::find_socket;
use crate::ctl::terminal::output::escape_controls;
use crate::ctl::{GlobalOptions, session};
use crate::rollout::HostDrains;

/// The longest time for one check.
pub(in crate::ctl) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout of a long poll, which the daemon ends after 30 s.
const POLL_TIMEOUT: Duration = Duration::from_secs(35);

/// The delay after a request that failed, and the shortest time between two checks.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The longest time for the local daemon to respond, before the other members are asked too.
const HEDGE_AFTER: Duration = Duration::from_millis(500);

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

impl From<&HostDrains> for HostState {
    fn from(own: &HostDrains) -> Self {
        // Another member tells the reasons only to root.
        let reasons = own.drains.iter().map(|drain| match drain.reason.as_str() {
            "" => String::from("see etcdctl host list"),
            reason => escape_controls(reason).into(),
        });
        let reasons = Vec::from_iter(reasons).join("; ");
        if reasons.is_empty() {
            Self::Active
        } else {
            Self::Drained(format!("this host is drained: {reasons}"))
        }
    }
}

/// An observer of this host's drains.
pub(in crate::ctl) struct DrainWatch {
    /// None if drains do not apply.
    daemon: Option<Daemon>,
    state: watch::Sender<HostState>,
    /// The name of this host, once it is known. Held during a check, so that an older result does not replace a newer one.
    name: Mutex<Option<String>>,
}

/// The response to a check.
enum Checked {
    ByDaemon(HostDrains),
    ByOtherMember(HostDrains),
    /// Drains do not apply to this command.
    Inapplicable,
}

/// The daemon that may run on this host.
struct Daemon {
    client: Client,
    /// Whether the command was given other endpoints, and so works without the daemon.
    is_optional: bool,
    /// Whether the command's endpoints include it. Otherwise it may belong to another cluster.
    is_endpoint: bool,
    /// The command's own client.
    cluster: Arc<Client>,
}

impl Daemon {
    fn find(global: &GlobalOptions, cluster: Arc<Client>) -> Option<Self> {
        let user = global.credentials.clone();
        // Each caller on the host may ask.
        let global = GlobalOptions {
            credentials: None,
            debug: false,
            ..global.clone()
        };
        let is_local = |address: &&Address| address.is_socket() || address.is_loopback();
        let mut local = Vec::from_iter(global.members.iter().filter(is_local).cloned());
        let is_endpoint = !local.is_empty();
        let is_optional = !is_endpoint || global.endpoints.len() > 1;
        if !is_endpoint {
            local.push(find_socket(&[])?);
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
            is_endpoint,
            cluster,
        })
    }

    async fn is_foreign(&self) -> bool {
        if self.is_endpoint {
            return false;
        }
        if self.cluster.cluster_id().is_none() {
            let _ = self.cluster.send(&Request::page("/v2/machines")).await;
        }
        matches!((self.cluster.cluster_id(), self.client.cluster_id()), (Some(one), Some(other)) if one != other)
    }

    /// Fetches the drains from the daemon or, if that fails or takes longer than `hedge`, from another member.
    async fn fetch(
        &self,
        name: &mut Option<String>,
        hedge: Duration,
    ) -> Result<Checked, RecordError> {
        let mut local = pin!(async {
            let fetched = self.client.fetch_own_records().await;
            let fetched = fetched.map(|own| Checked::ByDaemon(own.into()));
            (fetched.or_else(accept_final)).inspect_err(|_| _ = self.client.reload_credentials())
        });
        let mut members = self.cluster.members();
        match timeout(hedge, &mut local).await {
            Ok(Ok(checked)) => Ok(checked),
            // The daemon is asked too: a standby that cannot forward still redirects.
            Ok(Err(error)) => self.fetch_by_name(name, &members).await.or(Err(error)),
            Err(_) => {
                let busy = self.client.members();
                members.retain(|member| busy.first() != Some(member));
                let other = pin!(self.fetch_by_name(name, &members));
                let both = [Either::Left(local), Either::Right(other)];
                Ok(select_ok(both).await?.0)
            }
        }
    }

    async fn fetch_by_name(
        &self,
        name: &mut Option<String>,
        members: &[Address],
    ) -> Result<Checked, RecordError> {
        let fetching = async {
            let name = match name {
                Some(name) => name,
                None => name.insert(self.client.fetch_own_name().await?),
            };
            self.cluster.fetch_drains(name, members).await
        };
        let fetched = fetching.await.map(Checked::ByOtherMember);
        fetched.or_else(accept_final)
    }
}

fn accept_final(error: RecordError) -> Result<Checked, RecordError> {
    if error.is_final() {
        Ok(Checked::Inapplicable)
    } else {
        Err(error)
    }
}

impl DrainWatch {
    pub(in crate::ctl) fn new(global: &GlobalOptions, cluster: &Arc<Client>) -> Self {
        Self::of(Daemon::find(global, Arc::clone(cluster)))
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
            name: Mutex::default(),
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

    /// Updates the state by a linearizable read.
    pub(in crate::ctl) async fn check(&self, limit: Duration) -> Result<(), String> {
        let Some(daemon) = &self.daemon else {
            return Ok(());
        };
        let checked = self.read(daemon, limit).await.map(drop);
        checked.map_err(|why| format!("cannot tell whether this host is drained: {why}"))
    }

    async fn read(&self, daemon: &Daemon, limit: Duration) -> Result<Checked, String> {
        let checked = timeout(limit, self.update(daemon, HEDGE_AFTER.min(limit / 3))).await;
        checked.unwrap_or_else(|_| Err(String::from("no response")))
    }

    async fn update(&self, daemon: &Daemon, hedge: Duration) -> Result<Checked, String> {
        let mut name = self.name.lock().await;
        let checked = match daemon.fetch(&mut name, hedge).await {
            _ if daemon.is_foreign().await => Checked::Inapplicable,
            fetched => fetched.map_err(|error| error.to_string())?,
        };
        let state = match &checked {
            Checked::ByDaemon(own) | Checked::ByOtherMember(own) => {
                *name = Some(own.host.clone());
                HostState::from(own)
            }
            Checked::Inapplicable => HostState::Active,
        };
        if state != self.state() {
            self.state.send_replace(state);
        }
        Ok(checked)
    }

    /// Keeps the state current. Never returns.
    pub(in crate::ctl) async fn follow<T>(&self) -> T {
        let Some(daemon) = &self.daemon else {
            return pending().await;
        };
        loop {
            match self.read(daemon, CHECK_TIMEOUT).await {
                // The poll is only a trigger: a member that lags behind may respond to it.
                Ok(Checked::ByDaemon(HostDrains { revision, .. })) => {
                    let poll = timeout(POLL_TIMEOUT, daemon.client.wait_for_own_drains(revision));
                    let _ = tokio::join!(poll, sleep(RETRY_AFTER));
                }
                Ok(Checked::Inapplicable) => sleep(UNSUPPORTED_PAUSE).await,
                // Only here: the limit of another check may be too short to conclude that.
                Err(_) if daemon.is_optional && self.state() == HostState::Unknown => {
                    self.state.send_replace(HostState::Active);
                }
                Ok(Checked::ByOtherMember(_)) | Err(_) => sleep(RETRY_AFTER).await,
            }
        }
    }
}
