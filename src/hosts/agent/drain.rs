//! Tracks whether this host is drained (taken out of service), so that announcers can withdraw
//! their keys and lock holders can stop their commands.
//!
//! The drain state comes from the local daemon, or from other members while that daemon is down or
//! has no quorum. The fallback works only after the daemon has once supplied this host's name.

use std::future::pending;
use std::pin::pin;
use std::sync::{Arc, Once};
use std::time::Duration;

use futures_util::future::{Either, select_ok};
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use oxetcd_base::cluster::Address;
use oxetcd_base::util::escape::escape_controls;
use oxetcd_client::{Client, RecordError};
use oxetcd_fleet::rollout::HostDrains;
use oxetcd_system::host::stderr;

/// The timeout for one check of whether this host is drained.
pub const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

/// The time after which a long poll for drain changes is assumed to be lost. The daemon normally
/// responds within 30 s.
///
/// The timer restarts whenever [`DrainWatch::confirm`] reports that the drains are unchanged,
/// because then no change has been missed.
const POLL_TIMEOUT: Duration = Duration::from_secs(35);

/// The delay before retrying a failed request. It is also the minimum interval between two checks
/// of the drain state.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The time to wait for the local daemon to return the drain state, before also asking the other
/// members.
const HEDGE_AFTER: Duration = Duration::from_millis(500);

/// The delay before retrying a server that does not support drains, in case it has been replaced by one that does.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(30);

/// The drain state of this host, according to the last successful check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostState {
    Unknown,
    Active,
    /// The host is drained. The message lists the reasons.
    Drained(String),
}

impl HostState {
    /// Returns the reason given for the drain, or `None` if the host is not known to be drained.
    pub(crate) fn reason(&self) -> Option<&str> {
        match self {
            Self::Drained(reason) => Some(reason),
            Self::Unknown | Self::Active => None,
        }
    }
}

impl From<&HostDrains> for HostState {
    fn from(host: &HostDrains) -> Self {
        // If a drain's reason is empty, show where to look it up. A remote member reveals the
        // reason only to root.
        let reasons = host.drains.iter().map(|drain| match drain.reason.as_str() {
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

/// A watcher that tracks whether this host is drained, and notifies subscribers of changes.
pub struct DrainWatch {
    /// The local daemon to ask about drains. `None` if there is no local daemon, or if this watcher
    /// is disabled.
    daemon: Option<Daemon>,
    state: watch::Sender<HostState>,
    /// The name of this host, once it is known. The mutex also lets only one drain check run at a
    /// time, so that an older result cannot replace a newer result.
    name: Mutex<Option<String>>,
    /// The revision of the latest drain change in the fleet, as reported by the local daemon.
    /// Receiving the same revision again confirms that `state` is still current.
    confirmations: watch::Sender<u64>,
    /// The record of whether the "drain has no effect" warning was printed, so that it appears only
    /// once. `None` disables the warning.
    warning: Option<Once>,
}

/// The result of asking the cluster whether this host is drained.
enum Checked {
    ByDaemon(HostDrains),
    ByOtherMember(HostDrains),
    /// The host is treated as not drained. Either the request failed with a permanent error, or the
    /// local daemon belongs to another cluster.
    Inapplicable,
    /// Drains cannot be checked, because the server cannot tell which host the request comes from.
    /// Holds the error message.
    Hidden(String),
}

/// The connection to this host's daemon, which may not be running.
struct Daemon {
    client: Client,
    /// Whether this process has endpoints other than the local daemon, and so can work without the
    /// daemon.
    is_optional: bool,
    /// Whether the local daemon is among the endpoints that this `etcdctl` command connects to. If
    /// not, the daemon may belong to a different cluster.
    is_endpoint: bool,
    /// The client for the cluster that this `etcdctl` command connects to.
    cluster: Arc<Client>,
}

impl Daemon {
    /// Returns whether the local daemon is known to belong to a different cluster than the one that
    /// this `etcdctl` command connects to.
    async fn is_foreign(&self) -> bool {
        if self.is_endpoint {
            return false;
        }

        let cluster_id = self.cluster.fetch_cluster_id().await;
        let daemon_id = self.client.cluster_id();
        matches!((cluster_id, daemon_id), (Some(cluster_id), Some(daemon_id)) if cluster_id != daemon_id)
    }

    /// Fetches this host's drain state from the local daemon. If that request fails or takes longer
    /// than `hedge`, also asks a cluster member directly.
    async fn fetch(
        &self,
        name: &mut Option<String>,
        hedge: Duration,
    ) -> Result<Checked, RecordError> {
        let mut local = pin!(async {
            let fetched = self.client.fetch_own_records().await;
            let fetched = fetched.map(|records| Checked::ByDaemon(records.into()));
            (fetched.or_else(accept_final)).inspect_err(|_| _ = self.client.reload_credentials())
        });

        let members = self.cluster.members();
        let error = match timeout(hedge, &mut local).await {
            Ok(Ok(checked)) => return Ok(checked),
            Ok(Err(error)) => error,
            Err(_) => {
                let busy = self.client.members();
                let mut others = members.clone();
                others.retain(|member| busy.first() != Some(member));

                let other = pin!(self.fetch_by_name(name, &others));
                match select_ok([Either::Left(local), Either::Right(other)]).await {
                    Ok((checked, _)) => return Ok(checked),
                    Err(error) => error,
                }
            }
        };

        // The local server may be etcd, at a port that serves only gRPC and so cannot say that it has no drains.
        let daemon = self.client.members();
        if daemon
            .iter()
            .any(|address| self.cluster.reaches_other_etcd(address))
        {
            return Ok(Checked::Inapplicable);
        }

        // Retry with all endpoints, even the local daemon that has just failed. That daemon could
        // be a standby, which can still redirect a request that it cannot forward.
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
    /// Creates a watch on whether this host is drained. `connect` builds a client for the local
    /// daemon. That client needs no credentials.
    pub fn new(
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

    /// Creates a watcher that never reports a drain.
    pub fn disabled() -> Self {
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

    pub fn without_warning(mut self) -> Self {
        self.warning = None;
        self
    }

    pub(crate) fn state(&self) -> HostState {
        self.state.borrow().clone()
    }

    pub fn subscribe(&self) -> watch::Receiver<HostState> {
        self.state.subscribe()
    }

    /// Waits until the host is drained, and returns the reason.
    pub async fn drained(&self) -> String {
        let mut changes = self.subscribe();
        loop {
            if let HostState::Drained(reason) = &*changes.borrow_and_update() {
                return reason.clone();
            }
            let _ = changes.changed().await;
        }
    }

    /// Waits until a check confirms that this host is in service, with no drain.
    pub async fn resumed(&self) {
        let _ = self
            .subscribe()
            .wait_for(|state| *state == HostState::Active)
            .await;
    }

    /// Tells this watcher the revision at which any host's drain last changed. If that revision is
    /// new to the watcher, it rereads this host's drain state.
    ///
    /// Pass only a revision just received from the daemon, because an old one could hide a new
    /// drain.
    pub(crate) fn confirm(&self, revision: u64) {
        self.confirmations.send_replace(revision);
    }

    /// Refreshes the drain state with a linearizable read.
    pub async fn check(&self, limit: Duration) -> Result<(), String> {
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
            Checked::ByDaemon(drains) | Checked::ByOtherMember(drains) => {
                *name = Some(drains.host.clone());
                HostState::from(drains)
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

    /// Tracks whether this host is drained, by long-polling the local daemon. Never returns.
    pub async fn follow<T>(&self) -> T {
        let Some(daemon) = &self.daemon else {
            return pending().await;
        };

        let mut confirmations = self.confirmations.subscribe();
        loop {
            match self.read(daemon, CHECK_TIMEOUT).await {
                // Long-poll the daemon until the drains may have changed, and then read them again.
                // Ignore the drains in the poll's own response, which may be stale if the member is
                // lagging.
                Ok(Checked::ByDaemon(HostDrains { revision, .. })) => {
                    let is_confirmed = confirmations.borrow_and_update().has_changed();
                    let poll = self.wait_for_change(&daemon.client, revision, is_confirmed);
                    tokio::join!(poll, sleep(RETRY_AFTER));
                }
                Ok(Checked::Inapplicable | Checked::Hidden(_)) => sleep(UNSUPPORTED_PAUSE).await,
                // The local daemon is unreachable, but this process can work without it. Assume
                // that the host is not drained, so that the process can carry on.
                Err(_) if daemon.is_optional && self.state() == HostState::Unknown => {
                    // Keep this fallback out of `Self::check`, whose timeout can be too short to
                    // tell a slow daemon from an unreachable one.
                    self.state.send_replace(HostState::Active);
                }
                Ok(Checked::ByOtherMember(_)) | Err(_) => sleep(RETRY_AFTER).await,
            }
        }
    }

    /// Long-polls the daemon until the host's drains might have changed since `revision`.
    ///
    /// Set `expects_confirmations` if `confirm` is being called regularly. Those calls reveal a
    /// change even if the poll's response is lost, so the poll can safely stay open for minutes.
    async fn wait_for_change(&self, daemon: &Client, revision: u64, expects_confirmations: bool) {
        // The long poll's response can get lost, so use calls to `confirm` as a fallback. Stop
        // waiting if a call brings a newer revision, or if no call comes within `POLL_TIMEOUT`.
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
