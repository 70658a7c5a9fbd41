//! Asks systemd why an announcer is being stopped: because its service is being stopped on request,
//! or because the service has exited.
//!
//! The announcer's unit stops with the service, and gets the same stop job in both cases.
//! The service's state tells them apart. In a requested stop, systemd stops the announcer first, so
//! the service is still active. After a crash or an exit, the service is already inactive.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_fleet::report::StopCause;
use oxetcd_system::host::cgroups::ControlGroups;
use oxetcd_system::host::procfs::SELF;

use crate::health::HealthTracker;
use crate::systemd::{Job, UnitState, list_jobs};

/// The timeout for asking systemd why the announcer is stopping. It is short, because the query
/// delays the removal of the announced key.
const INQUIRY_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks systemd why this process, which announces the unit `service`, is being stopped.
///
/// Returns [`StopCause::Other`] if the service, or a unit that it is bound to, has crashed or exited.
/// Returns `None` if the stop signal did not come from systemd, or systemd does not respond.
pub(super) async fn find_cause(service: Option<&str>) -> Option<StopCause> {
    let cgroups = ControlGroups::read(SELF);
    let announcer = cgroups.find_system_service()?;

    let inquiry = async {
        let jobs = list_jobs().await.ok()?;
        classify(announcer, service, &jobs, UnitState::query).await
    };
    timeout(INQUIRY_TIMEOUT, inquiry).await.ok()?
}

/// Waits until `service` has crashed or exited, if this process is its announce unit, and systemd is too old to stop
/// that unit then. Never returns otherwise.
pub(super) async fn wait_for_unpropagated_end(service: &str) {
    let cgroups = ControlGroups::read(SELF);
    let own_unit = cgroups.find_system_service().unwrap_or_default();
    if !own_unit.starts_with("etcd-announce@") {
        return pending().await;
    }

    let mut tracker = HealthTracker::default();
    while tracker.observe(&[service.to_owned()]).await.is_err() {
        sleep(INQUIRY_TIMEOUT).await;
    }
    if tracker.can_propagate_stop(service) {
        // Close the connection to systemd, which an idle announcer does not need.
        drop(tracker);
        return pending().await;
    }
    tracker.wait_for_end(service).await;
}

/// Determines why systemd is stopping the unit `announcer`. `query` returns the state of a unit.
async fn classify(
    announcer: &str,
    service: Option<&str>,
    jobs: &[Job],
    query: impl AsyncFn(&str) -> Option<UnitState>,
) -> Option<StopCause> {
    if find_job(jobs, "shutdown.target") == Some("start") {
        return Some(StopCause::Shutdown);
    }

    let is_stopping = |unit: &str| matches!(find_job(jobs, unit), Some("stop" | "restart"));
    let cause = match find_job(jobs, announcer)? {
        "stop" => StopCause::Requested,
        // Treat a queued start job as a restart. The announcer is already stopping, so the start
        // job must have replaced its stop job.
        "restart" | "start" => StopCause::Restart,
        _ => return None,
    };

    // The announcer's stop job does not prove that someone requested the stop. systemd also queues
    // that job after a crash of the service, or of a unit that the service is bound to. To rule out
    // a crash, check that those units are still active.
    let mut unvisited = Vec::from_iter(service.into_iter().chain([announcer]).map(String::from));
    let mut visited = BTreeSet::new();
    while let Some(name) = unvisited.pop() {
        if !visited.insert(name.clone()) {
            continue;
        }

        let unit = query(&name).await?;
        if name != announcer && !unit.is_active() {
            return Some(StopCause::Other);
        }

        if is_stopping(&name) {
            unvisited.extend(unit.follows.into_iter().filter(|other| is_stopping(other)));
            unvisited.extend(unit.binds_to);
        }
    }
    Some(cause)
}

/// Returns the type of the job for `unit`, such as "stop".
fn find_job<'a>(jobs: &'a [Job], unit: &str) -> Option<&'a str> {
    let job = jobs.iter().find(|job| job.unit == unit)?;
    Some(&job.kind)
}

#[cfg(test)]
mod tests {
    use super::StopCause::{Other, Requested, Restart, Shutdown};
    use super::*;

    /// The jobs and states are those of systemd 252, for an announcer that is bound to `web`, which is bound to `db`.
    #[tokio::test]
    async fn a_stop_is_requested_only_while_all_bound_units_are_active() {
        let stop_alone = "1 announcer stop running";
        let stop_both = "1 web stop waiting\n2 announcer stop running";
        let restart_both = "1 web restart waiting\n2 announcer restart running";
        let shutdown = "1 shutdown.target start waiting\n2 announcer stop running";

        for (jobs, web, db, expected) in [
            (stop_both, "active", "active", Some(Requested)),
            (stop_alone, "active", "active", Some(Requested)),
            (restart_both, "active", "active", Some(Restart)),
            (shutdown, "active", "active", Some(Shutdown)),
            (stop_alone, "failed", "active", Some(Other)),
            (stop_alone, "inactive", "active", Some(Other)),
            (stop_alone, "deactivating", "active", Some(Other)),
            (restart_both, "activating", "active", Some(Other)),
            (stop_both, "active", "failed", Some(Other)),
            ("", "active", "active", None),
        ] {
            let query = async |unit: &str| {
                Some(UnitState::parse(&match unit {
                    "announcer" => String::from("ActiveState=deactivating,BindsTo=web"),
                    "web" => format!("ActiveState={web},BindsTo=db"),
                    _ => format!("ActiveState={db}"),
                }))
            };
            let queue = Vec::from_iter(jobs.lines().map(|line| {
                let columns = Vec::from_iter(line.split(' '));
                Job {
                    unit: columns[1].to_owned(),
                    kind: columns[2].to_owned(),
                    is_running: columns[3] == "running",
                }
            }));
            assert_eq!(
                classify("announcer", None, &queue, query).await,
                expected,
                "{jobs} {web} {db}"
            );
        }
    }
}
