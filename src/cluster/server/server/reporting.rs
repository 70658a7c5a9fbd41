//! Publishes this host's status report, which `etcdctl host list` shows.
//!
//! A worker or standby sends its report to a member. A member keeps its own report locally, and
//! saves its hook and service statuses to disk so that they survive a restart.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{HeaderMap, HeaderValue};
use hyper::{Method, Request, Response, Uri};
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use oxetcd_base::cluster::{Address, Member, peer_address};
use oxetcd_base::util::pace::Pace;
use oxetcd_fleet::report::instance::Instance;
use oxetcd_fleet::report::own::{DigestedReport, Reporter, summarize};
use oxetcd_fleet::report::restarts::{ORDERS_HEADER, RestartOrder};
use oxetcd_fleet::report::{
    self, FLEET_PATH, HEARTBEAT_HEADER, Heartbeat, Items, KNOWN, Report, Role, WANTED, to_json,
};
use oxetcd_lifecycle::membership::enrolment::Verdict;
use oxetcd_lifecycle::membership::reports::watch_own_report;
use oxetcd_replication::transport::http;
use oxetcd_replication::wal::{RealDisk, load_statuses, save_statuses};
use oxetcd_system::config::{MemberConfig, hostname};
use oxetcd_system::host::log_limit::RepeatFilter;
use oxetcd_system::net::tls::{Acceptor, Connector};

use super::Tls;
use crate::http::proxy::{Upstream, mark_instance};

/// The interval between a standby's heartbeats, and between a worker's attempts to find a member that accepts reports.
const INTERVAL: Duration = Duration::from_secs(2);

/// The interval between reports that keep changing. Changes during the pause are batched into the next report.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// The interval at which a member polls its hook and service statuses for changes to save to disk.
/// Polling is needed because not every change sends a notification.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// The variable with the path that the service manager creates before it stops this daemon for a power-off.
const POWER_OFF_MARK: &str = "OXETCD_POWER_OFF_MARK";

/// The longest time for which the last report delays a power-off.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn open(config: &MemberConfig, tls: &Tls, role: Role) -> Arc<Reporter> {
    let report = Report {
        name: config.name.clone(),
        role,
        hostname: hostname(),
        address: None,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started: Timestamp::now().as_millisecond(),
        instance: Some(Instance::own().id),
        machine: std::fs::read_to_string("/etc/machine-id")
            .ok()
            .map(|id| report::digest_machine_id(&id)),
        is_starting: true,
        is_powering_off: false,
        certificate_expiry: None,
        stale_peers: None,
        refusal: None,
        refused: Vec::new(),
        items: Items::default(),
    };

    let tls = tls.clone();
    Arc::new(Reporter::new(report, move || {
        // Skip managed certificates, because they do not expire.
        let ports = [&tls.client, &tls.peer].into_iter().flatten();
        let ports = ports.filter(|port| port.managed.is_none());
        let connector_expiry = tls
            .access
            .pages
            .expiry()
            .map(|expiry| expiry.time.as_second());
        let expiries = ports.map(Acceptor::expiry).chain(connector_expiry);
        expiries.filter(|expiry| *expiry != 0).min()
    }))
}

/// Tells the cluster if this daemon stops because its host powers off. `send` delivers the current report.
pub(super) async fn report_power_off(reporter: &Reporter, send: impl Future<Output = ()>) {
    let is_marked = std::env::var_os(POWER_OFF_MARK).is_some_and(|mark| Path::new(&mark).exists());
    if !is_marked {
        return;
    }

    info!("host powering off");
    reporter.note_power_off();
    // Ignore a failure, because the members also notice the host's silence.
    let _ = timeout(LAST_REPORT_TIMEOUT, send).await;
}

/// Restores the hook and service statuses from the member's last run. Returns a future that saves
/// them in the data directory whenever they change.
pub(super) fn keep_statuses(reporter: Arc<Reporter>, disk: RealDisk) -> impl Future<Output = ()> {
    let mut saved = summarize(Items::default());
    match load_statuses(&disk) {
        Ok(None) => {}
        Ok(Some(json)) => {
            reporter.restore(&json);
            saved = json;
        }
        Err(error) => warn!(%error, "last statuses of this host not restored"),
    }

    let mut changes = watch_own_report(&reporter);
    async move {
        loop {
            let _ = timeout(SAVE_INTERVAL, changes.changed()).await;

            let json = summarize(reporter.report().items);
            let disk = disk.clone();
            if json != saved {
                saved.clone_from(&json);
                if let Ok(Err(error)) = spawn_blocking(move || save_statuses(&disk, &json)).await {
                    warn!(%error, "statuses of this host not saved for the next start");
                }
            }
        }
    }
}

/// The sender of a worker's status reports.
///
/// The worker polls a member regularly, and includes only a digest of its report in each poll. It
/// sends the full report when the report changes, or when the member asks for it.
pub(super) struct WorkerReports {
    reporter: Arc<Reporter>,
    /// The address of the last polled member, and its reply in `HEARTBEAT_HEADER`. The reply says
    /// whether the member needs this worker's full report.
    polled: watch::Sender<Option<(Address, Option<HeaderValue>)>>,
    /// The member that has last asked this worker to be its witness, and the number of that round.
    pub(super) witness_request: watch::Sender<Option<(Address, u64)>>,
}

impl WorkerReports {
    pub(super) fn new(reporter: Arc<Reporter>) -> Arc<Self> {
        let polled = watch::Sender::new(None);
        Arc::new(Self {
            reporter,
            polled,
            witness_request: watch::Sender::new(None),
        })
    }

    /// Builds the `/v2/leader` request that polls a member, with this worker's heartbeat in a header.
    pub(super) fn make_poll(&self) -> Request<Full<Bytes>> {
        make_heartbeat(Method::GET, "/v2/leader", &self.report())
    }

    /// Returns whether this worker's hook service has opted in to a site.
    pub(super) fn has_site(&self) -> bool {
        self.report().report.items.find_site().is_some()
    }

    fn report(&self) -> DigestedReport {
        self.reporter.report_with_digest()
    }

    /// Stores the polled member's address and its response to the heartbeat, for `run` to act on.
    pub(super) fn record(&self, member: &Address, response: &Response<Bytes>) {
        keep_orders(&self.reporter, response.headers());
        let result = response.headers().get(HEARTBEAT_HEADER).cloned();
        self.polled.send_replace(Some((member.clone(), result)));
    }

    /// Tells a member if this worker stops because its host powers off.
    pub(super) async fn report_power_off(&self, upstream: &Upstream) {
        let send = async {
            let members = upstream.route.borrow().members.clone();
            for member in &members {
                let sending = fetch(upstream, member, make_put(&self.report().report));
                if let Ok(Ok(response)) = timeout(LAST_REPORT_TIMEOUT / 3, sending).await
                    && response.status().is_success()
                {
                    return;
                }
            }
        };
        report_power_off(&self.reporter, send).await;
    }

    /// Sends this host's report whenever it changes or a member asks for it. Runs separately from
    /// the polling of the members, so that sending does not delay a poll. Never returns.
    pub(super) async fn run(self: Arc<Self>, upstream: Arc<Upstream>) {
        let mut polled = self.polled.subscribe();
        let mut refusals = RepeatFilter::default();
        let mut substitute = 0;
        let mut pace = Pace::default();
        let mut changes = watch_own_report(&self.reporter);

        loop {
            let has_changed = tokio::select! {
                _ = polled.changed() => false,
                _ = changes.changed() => true,
            };
            let Some((mut member, mut result)) = polled.borrow_and_update().clone() else {
                continue;
            };

            // If `member` ignored this worker's heartbeat, send the heartbeat to another member.
            if result.is_none() {
                let mut others = upstream.route.borrow().members.clone();
                others.retain(|other| *other != member);
                if let Some(other) = others.get(substitute % others.len().max(1)) {
                    member = other.clone();
                    let response = fetch(&upstream, &member, self.make_poll()).await.ok();
                    result = response
                        .and_then(|response| response.headers().get(HEARTBEAT_HEADER).cloned());
                }
            }

            match result {
                None => {
                    substitute += 1;
                    sleep(INTERVAL).await;
                }
                Some(result) if result == KNOWN && !has_changed => log_refusal(&mut refusals, None),
                Some(result) if result == KNOWN || result == WANTED => {
                    changes.mark_unchanged();

                    // Do not retry on failure, because the member asks for the report again at the next poll.
                    let request = make_put(&self.report().report);
                    if let Ok(response) = fetch(&upstream, &member, request).await {
                        log_refusal(&mut refusals, read_refusal(response.body()).as_deref());
                    }
                    pace.pause(REPORT_PAUSE).await;
                }
                Some(reason) => log_refusal(&mut refusals, reason.to_str().ok()),
            }
        }
    }
}

pub(super) async fn fetch(
    upstream: &Upstream,
    member: &Address,
    request: Request<Full<Bytes>>,
) -> io::Result<Response<Bytes>> {
    let cluster = upstream.route.borrow().cluster.clone();
    let connection = upstream.connect_for(&request, member, &cluster).await;
    let mut connection = connection.map_err(io::Error::other)?;
    let response = connection.fetch(request).await?;
    upstream.dialer.release(connection);
    Ok(response)
}

/// Keeps a standby's report current at the leader, until the standby becomes a member. Uses the leader's peer port,
/// because that port accepts the standby's certificate.
pub(super) async fn report_as_standby(
    reporter: Arc<Reporter>,
    tls: Connector,
    leader: watch::Receiver<Option<Member>>,
) {
    let mut address = None;
    let mut pace = Pace::default();
    let mut refusals = RepeatFilter::default();
    let mut changes = watch_own_report(&reporter);

    loop {
        let own = reporter.report_with_digest();
        if own.report.role != Role::Standby {
            return;
        }

        let current = leader.borrow().clone();
        address = current
            .and_then(|leader| peer_address(&leader.peer_url).ok())
            .or(address);

        // Ignore connection errors, because the standby already logs when it cannot reach a member.
        let heartbeat = make_heartbeat(Method::PUT, FLEET_PATH, &own);
        if let Some(address) = &address
            && let Ok(response) = http::request(&tls, address, heartbeat, INTERVAL).await
        {
            keep_orders(&reporter, &response.headers);
            let result = response.headers.get(HEARTBEAT_HEADER);
            if result.is_some_and(|result| result == KNOWN) {
                log_refusal(&mut refusals, None);
            } else {
                let put = make_put(&reporter.report_with_digest().report);
                if let Ok(response) = http::request(&tls, address, put, INTERVAL).await {
                    log_refusal(&mut refusals, read_refusal(&response.body).as_deref());
                }
            }
        }

        pace.pause(REPORT_PAUSE).await;
        let _ = timeout(INTERVAL.saturating_sub(REPORT_PAUSE), changes.changed()).await;
    }
}

/// Sends a standby's current report to the leader once.
pub(super) async fn send_as_standby(reporter: &Reporter, tls: &Connector, leader: Option<Member>) {
    if let Some(address) = leader.and_then(|leader| peer_address(&leader.peer_url).ok()) {
        let _ = http::request(tls, &address, make_put(&reporter.report()), INTERVAL).await;
    }
}

/// Keeps the orders in a member's response to a heartbeat for the hooks of this host.
fn keep_orders(reporter: &Reporter, headers: &HeaderMap) {
    let Some(json) = headers.get(ORDERS_HEADER) else {
        return;
    };

    let orders: Vec<RestartOrder> = serde_json::from_slice(json.as_bytes()).unwrap_or_default();
    for order in orders {
        reporter.add_order(order);
    }
}

fn make_heartbeat(
    method: Method,
    path: &'static str,
    own: &DigestedReport,
) -> Request<Full<Bytes>> {
    let heartbeat = Heartbeat {
        name: own.report.name.clone(),
        digest: own.digest,
    };

    let mut request = Request::default();
    *request.method_mut() = method;
    *request.uri_mut() = Uri::from_static(path);
    mark_instance(request.headers_mut());
    if let Ok(value) = HeaderValue::try_from(heartbeat.to_string()) {
        request.headers_mut().insert(HEARTBEAT_HEADER, value);
    }
    request
}

fn make_put(report: &Report) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::from(to_json(report)));
    *request.method_mut() = Method::PUT;
    *request.uri_mut() = Uri::from_static(FLEET_PATH);
    mark_instance(request.headers_mut());
    request
}

fn read_refusal(body: &[u8]) -> Option<String> {
    serde_json::from_slice::<Verdict>(body).ok()?.message
}

/// Logs when a report is refused for a new reason, and when reports are accepted again.
fn log_refusal(refusals: &mut RepeatFilter, reason: Option<&str>) {
    match reason {
        Some(reason) if refusals.is_new(reason) => {
            warn!(
                reason,
                "report refused: etcdctl host list lacks the status of this host"
            );
        }
        None if refusals.clear() => info!("report accepted"),
        Some(_) | None => {}
    }
}
