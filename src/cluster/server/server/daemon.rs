//! Runs a server as a daemon: handles signals, notifies systemd, and reloads the configuration.

use std::fmt;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_lifecycle::bootstrap::{
    DirectoryRecord, arrange_directory, check_force, rearm_force, to_installed,
};
use oxetcd_replication::consensus::{AppliedState, Role};
use oxetcd_store::Store;
use oxetcd_system::config::{Action, ConfigError, MemberConfig, OptionId, Ready};
use oxetcd_system::host::logging::Logging;
use oxetcd_system::host::owner::switch_to_owner;
use oxetcd_system::host::systemd::{self, FOLLOWER, LEADER, Sockets};
use oxetcd_system::host::{Failure, signals};

use crate::http::proxy::Route;
use crate::memory::ImmediatePurge;
use crate::server::proxy::{self, Proxy};
use crate::server::tls::{Fingerprint, fingerprint};
use crate::server::{Condition, Server, Tls, other_etcd};

/// The time by which each notification extends systemd's start timeout. Notifications are repeated,
/// because replaying a large log or waiting for other members can take arbitrarily long.
const START_EXTENSION: Duration = Duration::from_secs(60);
const START_EXTENSION_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum interval between refreshes of the status line for systemd. A change of the server's
/// role triggers an earlier refresh, but a change of the term does not.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// The interval at which that line gets a new store index. systemd signals each new line to every announcer.
const INDEX_INTERVAL: Duration = Duration::from_secs(60);

/// The polling interval for changes of leader or membership, which the status line shows.
const ROLE_INTERVAL: Duration = Duration::from_secs(1);

/// The polling interval while the readiness notification waits for a leader.
const LEADER_INTERVAL: Duration = Duration::from_millis(200);

/// The interval between checks for certificates that expire soon.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Runs a server until a signal stops it. Each reload calls `read` for the new configuration.
///
/// # Errors
///
/// - Any error of [`Server::start`] or [`Server::run`].
/// - [`Failure::Other`]: an inherited socket cannot be used, or the runtime or the signal handlers
///   cannot be set up.
pub(crate) fn run_until_signal(
    mut config: MemberConfig,
    logging: Logging,
    read: impl Fn() -> Result<Action, ConfigError> + Send + 'static,
) -> Result<(), Failure> {
    systemd::check_environment_files()?;
    systemd::check_credentials()?;
    other_etcd::check(&to_installed(&config.data_dir))?;
    let has_force_option = config.force;
    config.force = has_force_option && check_force(&config.data_dir)?;
    check_beside_worker(&config)?;
    let record = DirectoryRecord::open();
    if let Some(record) = &record {
        record.check(&config)?;
    }

    match switch_to_owner(config.find_owned_folder()) {
        Ok(None) => {}
        Ok(Some(user)) => {
            let directory = config.data_dir.display();
            info!("running as {user}, who owns {directory}");
        }
        Err(error) => warn!(
            "cannot run as the owner of {}, who may not be able to use files that are created now: {error}",
            config.data_dir.display()
        ),
    }

    arrange_directory(&mut config)?;
    if !has_force_option {
        rearm_force(&config.data_dir)?;
    }

    // Take the inherited sockets before other threads start. Taking them unsets the `LISTEN_*`
    // variables, and changing the environment is not thread-safe.
    let sockets = Sockets::inherited()?;

    block_on(serve(config, record, sockets, logging, read))
}

/// Refuses to start a member by hand in the data directory of this host's worker, which could then not start again.
fn check_beside_worker(config: &MemberConfig) -> Result<(), Failure> {
    let is_service = std::env::var_os("INVOCATION_ID").is_some();
    if is_service || config.proxy.is_some() || config.force {
        return Ok(());
    }

    match systemd::find_worker_directory(&config.data_dir) {
        Some(directory) => Err(Failure::Directory(format!(
            "{} belongs to etcd.service, which is a worker and would not start beside a member's data: choose another \
             -data-dir, or use -force to make this host a member",
            directory.display()
        ))),
        None => Ok(()),
    }
}

/// Runs a daemon's main task in a new runtime.
pub(crate) fn block_on(serving: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let runtime = tokio::runtime::Runtime::new()
        .map_err(|error| format!("cannot start the async runtime: {error}"))?;
    let result = runtime.block_on(serving);

    // Do not wait for the remaining tasks, because a client that does not read its response could block the exit.
    runtime.shutdown_background();
    result
}

async fn serve(
    config: MemberConfig,
    record: Option<DirectoryRecord>,
    sockets: Sockets,
    logging: Logging,
    read: impl Fn() -> Result<Action, ConfigError> + Send + 'static,
) -> Result<(), Failure> {
    let no_signals = |error| format!("cannot listen for signals: {error}");
    let shutdown = signals::shutdown().map_err(no_signals)?;
    let hangups = signals::hangups().map_err(no_signals)?;
    tokio::pin!(shutdown);

    let current = config.clone();
    let certificates = fingerprint(&config);

    logging.set_starting(true);
    let extending = tokio::spawn(extend_start());
    let server = tokio::select! {
        server = Service::bind(config, sockets) => server,
        signal = &mut shutdown => {
            info!(signal, "stopped before serving");
            extending.abort();
            return Ok(());
        }
    };
    extending.abort();
    logging.set_starting(false);
    let server = server?;
    if let Some(record) = record {
        record.save(&current.data_dir);
    }

    let (tls, observed) = match &server {
        Service::Server(server) => (server.tls(), Observed::Server(server.condition())),
        Service::Proxy(proxy) => (proxy.tls.clone(), Observed::Proxy(proxy.route.clone())),
    };

    warn_of_expiry(&tls);
    let reload = Reload {
        current,
        certificates,
        logging,
        tls,
        read,
    };
    let supervising = tokio::spawn(supervise(observed, hangups, reload));

    let stopping = async {
        let signal = shutdown.await;
        supervising.abort();
        systemd::stopping(&format!("stopping after {signal}"));
        signal
    };
    match server {
        Service::Server(server) => server.run(stopping).await?,
        Service::Proxy(proxy) => proxy.run(stopping).await,
    }
    Ok(())
}

/// The daemon's mode: `Proxy` on a worker, and `Server` on a member or a standby.
enum Service {
    Server(Box<Server>),
    Proxy(Box<Proxy>),
}

impl Service {
    async fn bind(config: MemberConfig, sockets: Sockets) -> Result<Self, Failure> {
        Ok(if config.proxy.is_some() {
            Self::Proxy(Box::new(Proxy::bind(config, sockets).await?))
        } else {
            let _purge = ImmediatePurge::begin();
            Self::Server(Box::new(Server::start(config, sockets).await?))
        })
    }
}

enum Observed {
    Server(watch::Receiver<Condition>),
    Proxy(watch::Receiver<Route>),
}

impl Observed {
    fn status(&self, tls: &Tls) -> Status {
        let status = match self {
            Self::Server(condition) => describe(&condition.borrow()),
            Self::Proxy(route) => {
                let route = route.borrow();
                Status::new(proxy::describe(&route), route.fault.is_none())
            }
        };
        Status {
            expired: tls.find_expired(),
            ..status
        }
    }

    /// Waits until the daemon's role or certificate expiry status differs from `known`.
    ///
    /// On a worker, an expired certificate goes unnoticed until the route to the members changes.
    /// The caller must therefore also check for expiry periodically.
    async fn changed(&mut self, known: &Status, tls: &Tls) {
        loop {
            self.wait_for_update().await;
            let current = self.status(tls);
            if current.role != known.role || current.expired != known.expired {
                return;
            }
        }
    }

    /// Waits until the daemon's role may have changed. A worker waits for its route to the members
    /// to change. Other daemons get no notification, so they sleep for one polling interval.
    async fn wait_for_update(&mut self) {
        if let Self::Proxy(route) = self
            && route.changed().await.is_ok()
        {
            return;
        }
        wait_for_tick(ROLE_INTERVAL).await;
    }
}

fn warn_of_expiry(tls: &Tls) {
    for warning in tls.expiry_warnings() {
        warn!("{warning}");
    }
}

async fn extend_start() {
    loop {
        systemd::extend_start(START_EXTENSION);
        sleep(START_EXTENSION_INTERVAL).await;
    }
}

/// Sends readiness, status and watchdog notifications to the service manager, and reloads the
/// configuration on SIGHUP. Runs until the task is aborted.
async fn supervise(
    mut condition: Observed,
    mut hangups: signals::Hangups,
    reload: Reload<impl Fn() -> Result<Action, ConfigError>>,
) {
    let mut expired_cas = reload.tls.describe_expired_cas();
    if reload.current.ready == Ready::Quorum {
        wait_for_leader(&condition, &reload.tls).await;
    }

    let mut reported = condition.status(&reload.tls);
    let mut reported_at = Instant::now();
    let mut expiry_checked = Instant::now();
    let mut certificates = reload.certificates.clone();
    systemd::ready(&reported.to_string());

    let watchdog = systemd::watchdog();
    // Send at least three keep-alives per watchdog period, so that a late one does not trip the watchdog.
    let interval = watchdog.map_or(STATUS_INTERVAL, |period| STATUS_INTERVAL.min(period / 3));

    loop {
        if let Some(period) = watchdog {
            match check_liveness(&condition, period / 3).await {
                Ok(()) => systemd::alive(),
                Err(stalled) => error!("watchdog: {stalled}"),
            }
        }

        let previously_expired =
            std::mem::replace(&mut expired_cas, reload.tls.describe_expired_cas());
        let has_newly_expired_ca = !expired_cas.is_subset(&previously_expired);
        if expiry_checked.elapsed() >= EXPIRY_INTERVAL || has_newly_expired_ca {
            warn_of_expiry(&reload.tls);
            expiry_checked = Instant::now();
        }

        // When configured like etcd 3, reload changed certificates without waiting for a SIGHUP.
        // Users expect this, because etcd 3 rereads its certificates at each handshake.
        if reload.current.is_etcd3 {
            let previous = std::mem::replace(&mut certificates, fingerprint(&reload.current));
            if previous != certificates {
                reload.reload_files();
            }
        }

        let current = condition.status(&reload.tls);
        if current.differs_beyond_index(&reported) || reported_at.elapsed() >= INDEX_INTERVAL {
            if reported.expired.is_none()
                && let Some(expired) = current.expired
            {
                error!(
                    "a certificate of this host expired on {expired}: renew it, and restart etcd"
                );
            }
            systemd::status(&current.to_string());
            reported = current;
            reported_at = Instant::now();
        }

        tokio::select! {
            true = hangups.next() => {
                systemd::reloading();
                reload.run();
                systemd::ready(&reported.to_string());
            }
            () = condition.changed(&reported, &reload.tls) => {}
            () = wait_for_tick(interval) => {}
        }
    }
}

/// Waits until a leader is known, and reports the status to systemd meanwhile.
async fn wait_for_leader(condition: &Observed, tls: &Tls) {
    let mut reported = String::new();
    loop {
        let current = condition.status(tls);
        if current.has_leader {
            return;
        }

        let text = format!("{current}, waiting for a leader");
        if text != reported {
            systemd::status(&text);
            reported = text;
        }

        systemd::extend_start(START_EXTENSION);
        sleep(LEADER_INTERVAL).await;
    }
}

/// A failed liveness check.
#[derive(Debug, thiserror::Error)]
enum Stalled {
    #[error("a write to disk has not completed for {:.1} s", .0.as_secs_f32())]
    Disk(Duration),
    #[error("the driver thread has not responded for {:.1} s", .0.as_secs_f32())]
    Driver(Duration),
}

/// Checks that a member's Raft driver thread and disk respond within `limit`. Always succeeds on a
/// standby or worker, which does not run Raft.
async fn check_liveness(condition: &Observed, limit: Duration) -> Result<(), Stalled> {
    let Observed::Server(condition) = condition else {
        return Ok(());
    };
    let handle = match &*condition.borrow() {
        Condition::Member(handle) => handle.clone(),
        Condition::Starting | Condition::Standby(_) => return Ok(()),
    };

    let start = Instant::now();
    match timeout(limit, handle.driver_health()).await {
        Ok(Ok(health)) if health.unsynced < limit => Ok(()),
        Ok(Ok(health)) => Err(Stalled::Disk(health.unsynced)),
        // Count a stopping member as alive, because the shutdown has its own timeouts.
        Ok(Err(_)) => Ok(()),
        Err(_) => Err(Stalled::Driver(start.elapsed())),
    }
}

/// The parts of the status line that the daemon sends to systemd.
struct Status {
    /// A description of the server's role, its leader and the number of members.
    role: String,
    /// A member's store index, which changes with every write.
    index: Option<u64>,
    /// The end of a member's status line: the term and any divergence warning.
    progress: String,
    /// The time at which the server's client or peer certificate expired. `None` if neither has
    /// expired.
    expired: Option<Timestamp>,
    has_leader: bool,
}

impl Status {
    fn new(role: String, has_leader: bool) -> Self {
        Self {
            role,
            index: None,
            progress: String::new(),
            expired: None,
            has_leader,
        }
    }

    fn differs_beyond_index(&self, other: &Self) -> bool {
        self.role != other.role || self.progress != other.progress || self.expired != other.expired
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Write the role first, because `etcdctl recover` parses the first word.
        f.write_str(&self.role)?;
        if let Some(expired) = self.expired {
            write!(f, ", CERTIFICATE EXPIRED on {expired}")?;
        }
        if let Some(index) = self.index {
            write!(f, ", index {index}")?;
        }
        f.write_str(&self.progress)
    }
}

fn describe(condition: &Condition) -> Status {
    match condition {
        Condition::Starting => Status::new(String::from("starting"), false),
        Condition::Member(handle) => describe_member(&handle.applied()),
        Condition::Standby(leader) => match &*leader.borrow() {
            Some(leader) => Status::new(format!("standby, leader {}", leader.name), true),
            None => Status::new(String::from("standby, no known leader"), false),
        },
    }
}

fn describe_member(view: &AppliedState) -> Status {
    let status = &view.raft_status;
    let members = view.configuration.voters.len();
    let leader = status.leader.and_then(|id| view.store.member(id));

    let mut role = match (status.role, status.leader, leader) {
        (Role::Leader, _, _) => format!("{LEADER} of {members}"),
        (Role::Follower | Role::Candidate, Some(_), Some(leader)) => {
            format!("{FOLLOWER} of {}, one of {members}", leader.name)
        }
        (Role::Follower | Role::Candidate, Some(_), None) => {
            format!("{FOLLOWER}, one of {members}")
        }
        (Role::Follower | Role::Candidate, None, _) => format!("no leader among {members}"),
    };

    if let Some(advice) = describe_absent(&view.store) {
        let lacks_quorum = status.leader.is_none() || view.metrics.quorum_lost_since().is_some();
        if lacks_quorum {
            role.push_str(", NO CLIENT IS SERVED");
        }
        role = format!("{role}, {advice}");
    }

    let damage = if status.diverged {
        ", STORE DIFFERS FROM ANOTHER MEMBER"
    } else {
        ""
    };
    Status {
        index: Some(view.store.index()),
        progress: format!(", term {}{damage}", status.term),
        ..Status::new(role, status.leader.is_some())
    }
}

/// Returns a warning that names the initial voters that have not joined, if any.
///
/// If the cluster is migrating from etcd, those hosts may still run etcd. The warning tells the
/// operator to stop it, because a leftover etcd has no leader and its clients time out.
pub(super) fn describe_absent(store: &Store) -> Option<String> {
    let names = store.name_missing_voters().join(", ");
    (!names.is_empty()).then(|| {
        format!("not joined: {names} (if etcd still runs there, stop it now; then start oxetcd)")
    })
}

struct Reload<Read> {
    current: MemberConfig,
    /// The inodes and ctimes of the certificate files at startup, used to detect their replacement.
    certificates: Fingerprint,
    logging: Logging,
    tls: Tls,
    read: Read,
}

impl<Read: Fn() -> Result<Action, ConfigError>> Reload<Read> {
    /// Reloads the certificates and the secrets. Returns whether that succeeded.
    fn reload_files(&self) -> bool {
        let reloaded = self.tls.reload();
        match &reloaded {
            Ok(true) => {
                info!("certificates and secrets reloaded");
                warn_of_expiry(&self.tls);
            }
            Ok(false) => {}
            Err(error) => {
                error!(
                    "cannot reload certificates or secrets, the old ones stay in effect: {error}"
                )
            }
        }
        reloaded.is_ok()
    }

    /// Reloads the certificates, and the options that can change without a restart.
    fn run(&self) {
        let are_files_reloaded = self.reload_files();

        match (self.read)() {
            Ok(Action::Run { config, notes }) => {
                for note in notes {
                    warn!("{note}");
                }
                self.logging
                    .set_level(config.verbosity, config.etcd3.log_level);
                self.report_changes(&config, are_files_reloaded);
            }
            // Ignore these actions: only command-line flags select them, and a reload cannot change the flags.
            Ok(
                Action::Help | Action::Version | Action::Check { .. } | Action::PrintConfig { .. },
            ) => {}
            Err(error) => {
                error!("cannot reload the configuration, the old one stays in effect: {error}")
            }
        }
    }

    /// Logs the outcome of a reload, including the changed options that need a restart.
    /// `are_files_reloaded` says whether the certificate and secret files were reloaded.
    fn report_changes(&self, config: &MemberConfig, are_files_reloaded: bool) {
        // Leave the verbosity out of the comparison, because verbosity is the only option that can
        // change without a restart.
        let without_verbosity = |config: &MemberConfig| {
            let mut config = config.clone();
            for key in [
                OptionId::Verbose,
                OptionId::VeryVerbose,
                OptionId::VeryVeryVerbose,
            ] {
                config.values.remove(&key);
            }
            config
                .etcd3
                .values
                .retain(|name, _| !matches!(*name, "log-level" | "debug"));
            config
        };

        let old = without_verbosity(&self.current);
        let new = without_verbosity(config);
        let mut changed = old.describe_changes(&new);
        changed.extend(systemd::list_changed_variables());

        let needs_restart = changed.join(", ");
        match (changed.is_empty(), are_files_reloaded) {
            (true, true) => info!("configuration reloaded"),
            (true, false) => {}
            (false, true) => {
                warn!("configuration reloaded; these changes need a restart: {needs_restart}");
            }
            (false, false) => warn!("these changes need a restart: {needs_restart}"),
        }
    }
}
