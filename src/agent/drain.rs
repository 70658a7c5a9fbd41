//! The drain of this host, as its announcers and locks follow it.
//!
//! Only the local daemon knows the name of the host. While it is down or has no quorum, the other members are asked by that name.

use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Once};
use std::time::Duration;

use futures_util::future::{Either, select_ok};
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use crate::client::{Client, RecordError};
use crate::cluster::Address;
use crate::fleet::rollout::HostDrains;
use crate::host::stderr::{self, escape_controls};

/// The longest time for one check.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout of a poll, which the daemon ends after 30 s. Each [`DrainWatch::confirm`] restarts it.
const POLL_TIMEOUT: Duration = Duration::from_secs(35);

/// The delay after a request that failed, and the shortest time between two checks.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The longest time for the local daemon to respond, before the other members are asked too.
const HEDGE_AFTER: Duration = Duration::from_millis(500);

/// The time after which a server without drains is asked again, since it may have been upgraded.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(30);

/// The result of the last check that succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HostState {
    Unknown,
    Active,
    /// Drained, with a sentence that has the reasons.
    Drained(String),
}

impl HostState {
    /// Returns the reason for a drain.
    pub(crate) fn reason(&self) -> Option<&str> {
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
pub(crate) struct DrainWatch {
    /// None if drains do not apply.
    daemon: Option<Daemon>,
    state: watch::Sender<HostState>,
    /// The name of this host, once it is known. Held during a check, so that an older result does not replace a newer one.
    name: Mutex<Option<String>>,
    /// The revision of the last change of any drain, as the last shared renewal has found it.
    confirmations: watch::Sender<u64>,
    /// The warning that drains have no effect; none for a command that ignores them anyway.
    warning: Option<Once>,
}

/// The response to a check.
enum Checked {
    ByDaemon(HostDrains),
    ByOtherMember(HostDrains),
    /// Drains do not apply to this command.
    Inapplicable,
    /// They would apply, but the endpoint does not tell which host this is.
    Hidden(String),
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
    async fn is_foreign(&self) -> bool {
        if self.is_endpoint {
            return false;
        }
        matches!((self.cluster.fetch_cluster_id().await, self.client.cluster_id()), (Some(one), Some(other)) if one != other)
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
        let members = self.cluster.members();
        let error = match timeout(hedge, &mut local).await {
            Ok(Ok(checked)) => return Ok(checked),
            Ok(Err(error)) => error,
            Err(_) => {
                let (busy, mut others) = (self.client.members(), members.clone());
                others.retain(|member| busy.first() != Some(member));
                let other = pin!(self.fetch_by_name(name, &others));
                match select_ok([Either::Left(local), Either::Right(other)]).await {
                    Ok((checked, _)) => return Ok(checked),
                    Err(error) => error,
                }
            }
        };
        // The daemon is asked too: a standby that cannot forward still redirects.
        self.fetch_by_name(name, &members).await.or(Err(error))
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
    if error.is_hostless() {
        Ok(Checked::Hidden(error.to_string()))
    } else if error.is_final() {
        Ok(Checked::Inapplicable)
    } else {
        Err(error)
    }
}

impl DrainWatch {
    /// Creates the observer for a client. `connect` makes a client of the daemon, which needs no user.
    pub(crate) fn new(
        cluster: &Arc<Client>,
        has_several_endpoints: bool,
        connect: impl FnOnce(Vec<Address>) -> Client,
    ) -> Self {
        let daemon = cluster.local_daemon();
        let is_endpoint = !daemon.endpoints().is_empty();
        let addresses = if is_endpoint {
            Some(daemon.endpoints().to_vec())
        } else {
            daemon.socket().map(|socket| vec![socket])
        };
        Self::of(addresses.map(|addresses| Daemon {
            client: connect(addresses),
            is_optional: !is_endpoint || has_several_endpoints,
            is_endpoint,
            cluster: Arc::clone(cluster),
        }))
    }

    /// Creates an observer that never reports a drain.
    pub(crate) fn disabled() -> Self {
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
            confirmations: watch::Sender::default(),
            warning: Some(Once::new()),
        }
    }

    pub(crate) fn without_warning(mut self) -> Self {
        self.warning = None;
        self
    }

    pub(crate) fn state(&self) -> HostState {
        self.state.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<HostState> {
        self.state.subscribe()
    }

    /// Waits until the host is drained, and returns the reason.
    pub(crate) async fn drained(&self) -> String {
        let mut changes = self.subscribe();
        loop {
            if let HostState::Drained(reason) = &*changes.borrow_and_update() {
                return reason.clone();
            }
            let _ = changes.changed().await;
        }
    }

    /// Waits until the host is known not to be drained.
    pub(crate) async fn resumed(&self) {
        let _ = self
            .subscribe()
            .wait_for(|state| *state == HostState::Active)
            .await;
    }

    /// Records the revision of the last change of any drain, which must be current. This replaces the periodic check.
    pub(crate) fn confirm(&self, revision: u64) {
        self.confirmations.send_replace(revision);
    }

    /// Updates the state by a linearizable read.
    pub(crate) async fn check(&self, limit: Duration) -> Result<(), String> {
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
            Checked::Hidden(why) => {
                if let Some(warning) = &self.warning {
                    let line = format!("warning: a drain of this host has no effect: {why}");
                    warning.call_once(|| stderr::line(&line));
                }
                HostState::Active
            }
        };
        if state != self.state() {
            self.state.send_replace(state);
        }
        Ok(checked)
    }

    /// Keeps the state current. Never returns.
    pub(crate) async fn follow<T>(&self) -> T {
        let Some(daemon) = &self.daemon else {
            return pending().await;
        };

        let mut confirmations = self.confirmations.subscribe();
        loop {
            match self.read(daemon, CHECK_TIMEOUT).await {
                // The poll is only a trigger: a member that lags behind may respond to it.
                Ok(Checked::ByDaemon(HostDrains { revision, .. })) => {
                    let is_confirmed = confirmations.borrow_and_update().has_changed();
                    let poll = self.wait_for_change(&daemon.client, revision, is_confirmed);
                    tokio::join!(poll, sleep(RETRY_AFTER));
                }
                Ok(Checked::Inapplicable | Checked::Hidden(_)) => sleep(UNSUPPORTED_PAUSE).await,
                // Only here: the limit of another check may be too short to conclude that.
                Err(_) if daemon.is_optional && self.state() == HostState::Unknown => {
                    self.state.send_replace(HostState::Active);
                }
                Ok(Checked::ByOtherMember(_)) | Err(_) => sleep(RETRY_AFTER).await,
            }
        }
    }

    /// Waits until a drain may have changed after `revision`, or until neither the daemon nor a renewal has ruled that out for
    /// [`POLL_TIMEOUT`].
    async fn wait_for_change(&self, daemon: &Client, revision: u64, expects_confirmations: bool) {
        let mut confirmations = self.confirmations.subscribe();
        let confirming = async {
            while timeout(POLL_TIMEOUT, confirmations.changed()).await.is_ok() {
                if *confirmations.borrow_and_update() > revision {
                    break;
                }
            }
        };

        tokio::select! {
            _ = daemon.wait_long_for_own_drains(revision), if expects_confirmations => {}
            _ = daemon.wait_for_own_drains(revision), if !expects_confirmations => {}
            () = confirming => {}
        }
    }
}
