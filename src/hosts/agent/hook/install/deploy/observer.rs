//! Collects the inputs for a turn's decisions: this host's report, its services' systemd units, and the cluster's state.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use oxetcd_base::access::site_layout::parse_instance_key;
use oxetcd_client::report::read_own_report;
use oxetcd_client::{Client, Fault};
use oxetcd_fleet::report::{ANNOUNCED, CUT_OFF, Item, NOT_RUNNING, STOPPING, StopCause, UNKNOWN};
use oxetcd_fleet::rollout::state::FollowerName;
use oxetcd_rollout::host::turn::{
    AnnouncementState, Arrival, AwaitedFollower, Observation, ServiceStatus, StopRequest,
    TurnPhase, UnitProgress,
};

use super::arrivals::ArrivalWatch;
use crate::services::{LocalService, has_queued_announcer, is_incomplete, is_only_drained};
use crate::systemd::{UnitState, UnitWatch};

/// The pause between the linearizable reads that check whether the cluster is reachable.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for the read that checks whether the cluster is reachable. A timeout counts as an
/// outage.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A monitor that a hook runs during its turn. It tracks the state of the services that the hook
/// affects, and whether the cluster is reachable. It sends no requests if the hook affects no
/// services.
pub(crate) struct ServiceObserver {
    client: Arc<Client>,
    services: Vec<LocalService>,
    /// The earlier states of each service's systemd unit, by service name, used to detect a restart
    /// or crash. Recording starts just before the hook's command runs.
    units: BTreeMap<String, UnitHistory>,
    watch: UnitWatch,
    arrivals: Vec<ArrivalWatch>,
    cluster: watch::Sender<ClusterState>,
    _probing: JoinSet<()>,
}

#[derive(Clone, Default)]
struct ClusterState {
    is_down: bool,
    taken_over: Vec<String>,
}

/// The earlier states of a systemd unit, from which a restart or a crash is detected.
#[derive(Default)]
struct UnitHistory {
    /// The unit's state before the hook's command ran. `None` if no unit was found for the service.
    before: Option<UnitState>,
    /// The time of the first start after the hook's command. A later start shows a crash.
    started_at: Option<u64>,
    progress: UnitProgress,
}

impl ServiceObserver {
    pub(crate) fn start(client: &Arc<Client>, services: &[LocalService]) -> Self {
        let cluster = watch::Sender::new(ClusterState::default());
        let mut probing = JoinSet::new();
        if !services.is_empty() {
            probing.spawn_local(keep_probing(Arc::clone(client), cluster.clone()));
        }

        Self {
            client: Arc::clone(client),
            services: services.to_vec(),
            units: BTreeMap::new(),
            watch: UnitWatch::default(),
            arrivals: Vec::new(),
            cluster,
            _probing: probing,
        }
    }

    /// Returns the statuses of this host's announcers. The list is empty if there are no services
    /// to observe, or if the host's report cannot be read.
    pub(crate) async fn read_announcers(&self) -> Vec<Item> {
        if self.services.is_empty() {
            return Vec::new();
        }

        let report = read_own_report(&self.client).await;
        report
            .map(|report| report.items.services)
            .unwrap_or_default()
    }

    /// Returns a failing hook, such as a load balancer's, for which an observed service is waiting.
    pub(crate) async fn find_failing_follower(&self) -> Option<FollowerName> {
        let announcers = self.read_announcers().await;
        let follower = self
            .services
            .iter()
            .flat_map(|service| service.select(&announcers))
            .filter_map(|item| item.announcer.as_ref()?.waits_for.clone())
            .find(|follower| follower.is_failing)?;

        Some(FollowerName {
            host: follower.host,
            hook: follower.hook,
        })
    }

    /// Records the state of each systemd unit, as the baseline for detecting restarts and crashes.
    ///
    /// A site's instance runs as `site_unit`, although its announcer may still name an earlier unit.
    pub(crate) async fn note_units(&mut self, site_unit: Option<&str>) {
        let announcers = self.read_announcers().await;

        for service in &self.services {
            let before = match site_unit {
                Some(unit) if parse_instance_key(&service.key).is_some() => {
                    UnitState::query(unit).await
                }
                Some(_) | None => query_unit(service, &announcers).await,
            };
            let history = UnitHistory {
                before,
                ..UnitHistory::default()
            };
            self.units.insert(service.name.clone(), history);
        }
    }

    /// Begins to watch the announcers of `names`, including those that the command will start.
    pub(crate) async fn expect_services(&mut self, names: &[String]) {
        if !names.is_empty()
            && let Ok(report) = read_own_report(&self.client).await
        {
            let watches = names
                .iter()
                .map(|name| ArrivalWatch::new(name, &report.items.services));
            self.arrivals = watches.collect();
        }
    }

    /// Returns the most serious obstacle to announcing the expected services.
    pub(crate) async fn observe_arrivals(&mut self, phase: TurnPhase) -> Option<Arrival> {
        if self.arrivals.is_empty() {
            return None;
        }
        let report = match read_own_report(&self.client).await {
            Ok(report) => report,
            Err(error) => {
                return (error.kind() == ErrorKind::NotConnected).then_some(Arrival::Disconnected);
            }
        };

        let mut worst = None;
        for watch in &mut self.arrivals {
            if phase != TurnPhase::Returning {
                watch.postpone();
            }
            worst = worst.max(watch.observe(&report.items.services, &self.services).await);
        }
        worst
    }

    /// Checks immediately whether the cluster is available, instead of waiting for the periodic
    /// check.
    pub(crate) async fn probe_cluster(&self) {
        if !self.services.is_empty() {
            probe(&self.client, &self.cluster).await;
        }
    }

    /// Returns the current state of the services and the cluster.
    ///
    /// Set `is_after_command` to check the services' systemd units too. Until the hook's command
    /// has finished, it is normal for those units to stop and start.
    pub(crate) async fn observe(&mut self, is_after_command: bool) -> Observation {
        let mut observed = Observation::default();
        if self.services.is_empty() {
            return observed;
        }

        let report = read_own_report(&self.client).await;
        let cluster = self.cluster.borrow().clone();
        observed.is_cluster_down = cluster.is_down;
        observed.is_daemon_down = match &report {
            Ok(report) => is_incomplete(report, Timestamp::now()),
            // Without a report, an instance that is still announced would pass for withdrawn.
            Err(_) => true,
        };

        for service in &self.services {
            let mut status = match &report {
                Ok(report) => find_status(service, &report.items.services),
                Err(error) => ServiceStatus {
                    announcement: AnnouncementState::Absent(format!("unknown ({error})")),
                    ..ServiceStatus::default()
                },
            };

            status.is_taken_over = service.is_among(&cluster.taken_over);
            if is_after_command && let Some(unit) = self.units.get_mut(&service.name) {
                unit.refresh(&status, &mut self.watch).await;
                status.unit = unit.progress;
            }
            observed.services.insert(service.name.clone(), status);
        }
        observed
    }
}

impl UnitHistory {
    async fn refresh(&mut self, status: &ServiceStatus, watch: &mut UnitWatch) {
        if let Some(before) = &self.before {
            if let Some(state) = watch.query(&before.name).await {
                self.progress = self.rate(before.started_at, &state);
            }
        } else if status.announcement == AnnouncementState::NotRunning
            && has_queued_announcer().await
        {
            self.progress = UnitProgress::Starting;
        } else {
            self.progress = UnitProgress::Unknown;
        }
    }

    fn rate(&mut self, earlier_start: u64, state: &UnitState) -> UnitProgress {
        if state.started_at > earlier_start {
            self.started_at.get_or_insert(state.started_at);
        }

        if let Some(started_at) = self.started_at
            && (state.is_stopped() || state.has_died() || state.started_at > started_at)
        {
            UnitProgress::Died
        } else if state.is_stopped() && state.has_died() {
            UnitProgress::Failed
        } else if state.is_stopped() {
            UnitProgress::Stopped
        } else if state.is_starting() {
            // A failed unit counts as starting while systemd has a job or a restart pending for it.
            // For example, the hook's command can kill the service and rely on `Restart=`.
            UnitProgress::Starting
        } else {
            UnitProgress::Running
        }
    }
}

/// Queries systemd for the unit that runs `service`.
async fn query_unit(service: &LocalService, announcers: &[Item]) -> Option<UnitState> {
    UnitState::query(service.find_unit(announcers)?).await
}

fn find_status(service: &LocalService, announcers: &[Item]) -> ServiceStatus {
    let statuses = service.select(announcers).map(to_status);
    statuses
        .max_by_key(|status| (status.announcement.clone(), status.is_settling))
        .unwrap_or_default()
}

fn to_status(item: &Item) -> ServiceStatus {
    let facts = item.announcer.clone().unwrap_or_default();
    let announcement = match item.state.as_str() {
        NOT_RUNNING => AnnouncementState::NotRunning,
        STOPPING => AnnouncementState::Stopping,
        ANNOUNCED => AnnouncementState::Announced,
        CUT_OFF | UNKNOWN => AnnouncementState::Disconnected,
        _ if is_only_drained(item) => AnnouncementState::Drained,
        _ => AnnouncementState::Absent(item.describe()),
    };

    // Treat an announced service as not ready if its last health check failed. This state is
    // temporary: either a later check passes, or the announcer withdraws the service.
    let is_suspect = announcement == AnnouncementState::Announced && facts.has_failed_check;
    let mut status = ServiceStatus {
        announcement,
        is_settling: item.is_settling || is_suspect,
        run: item.announcer.as_ref().map(|facts| facts.run.clone()),
        stop: match facts.stop {
            Some(StopCause::Requested) => Some(StopRequest::Stop),
            Some(StopCause::Restart | StopCause::Shutdown) => Some(StopRequest::Restart),
            Some(StopCause::Other) | None => None,
        },
        ..ServiceStatus::default()
    };

    if item.is_settling {
        status.follower = facts.waits_for.map(|follower| AwaitedFollower {
            name: format!("the hook {} on {}", follower.hook, follower.host),
            is_failing: follower.is_failing,
        });
    }
    status
}

async fn keep_probing(client: Arc<Client>, cluster: watch::Sender<ClusterState>) {
    loop {
        probe(&client, &cluster).await;
        sleep(PROBE_INTERVAL).await;
    }
}

async fn probe(client: &Client, cluster: &watch::Sender<ClusterState>) {
    let response = timeout(PROBE_TIMEOUT, Box::pin(client.fetch_own_records())).await;

    cluster.send_modify(|state| match response {
        Ok(Ok(records)) => {
            state.is_down = false;
            state.taken_over = records.taken_over;
        }
        Ok(Err(error)) => state.is_down = error.fault() == Fault::Unavailable,
        Err(_) => state.is_down = true,
    });
}
