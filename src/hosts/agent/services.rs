//! Lists this host's services from their announcers' statuses, so that hooks and reboots can wait
//! for the services to come back after a disruption.

use std::io;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use oxetcd_client::Client;
use oxetcd_client::report::read_own_report;
use oxetcd_fleet::report::{ANNOUNCED, CUT_OFF, DRAINED, Item, NOT_RUNNING, Report, STOPPING};
use oxetcd_fleet::rollout::{matches_service_name, to_service_keys};

use super::systemd::{UnitState, list_jobs};

/// The interval between reads of the host report. It can be short, because the reads are local.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time that announcers and locks need to resend their statuses to a restarted daemon, in milliseconds.
const STATUS_DELAY_MS: i64 = 3000;

/// The maximum time to wait for the local daemon's report while the daemon may be restarting.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LocalService {
    pub(crate) key: String,
    /// The key, with the prefix `v3:` if it is a v3 key. This name identifies the instance in the
    /// cluster.
    pub(crate) name: String,
}

impl LocalService {
    /// Returns the statuses of this service's announcers.
    pub(crate) fn select<'a>(&self, announcers: &'a [Item]) -> impl Iterator<Item = &'a Item> {
        announcers.iter().filter(|item| item.label() == self.name)
    }

    /// Returns the systemd unit that this service's announcer is bound to.
    pub(crate) fn find_unit<'a>(&self, announcers: &'a [Item]) -> Option<&'a str> {
        self.select(announcers).find_map(to_unit)
    }

    /// Returns whether a hook whose `services` setting is `names` affects this service. `None` matches every service.
    pub(crate) fn is_affected(&self, names: Option<&[String]>, announcers: &[Item]) -> bool {
        let unit = self.find_unit(announcers);
        names.is_none_or(|names| {
            names
                .iter()
                .any(|name| matches_service_name(name, &self.key, unit))
        })
    }

    /// Returns whether this service is in `keys`, a list of service keys from the cluster's records.
    pub(crate) fn is_among(&self, keys: &[String]) -> bool {
        contains_key(keys, &self.name)
    }
}

/// Normalizes `key` to the form in which the cluster records service keys, and returns whether
/// `recorded` contains it.
pub(crate) fn contains_key(recorded: &[String], key: &str) -> bool {
    to_service_keys(&[&[key.to_owned()]])
        .iter()
        .any(|key| recorded.contains(key))
}

/// A service's progress towards being announced again after a reboot.
///
/// The order of the variants matters: if a key has several announcers, the service's state is the
/// maximum of their states.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ServiceReturn {
    /// The service has no announcer, or only one that has stopped or is stopping.
    Stopped,
    Complete,
    /// The service would be announced if the host were not drained.
    Drained,
    /// The service is announced, but load balancers may not have picked it up yet.
    Settling,
    /// The service is not announced.
    Missing,
}

impl ServiceReturn {
    pub(crate) fn of(key: &str, services: &[Item]) -> Self {
        let announcers = services.iter().filter(|item| item.key_or_name() == key);
        let states = announcers.map(|item| match item.state.as_str() {
            NOT_RUNNING | STOPPING => Self::Stopped,
            ANNOUNCED if item.is_settling => Self::Settling,
            ANNOUNCED => Self::Complete,
            _ if is_only_drained(item) => Self::Drained,
            _ => Self::Missing,
        });
        states.max().unwrap_or(Self::Stopped)
    }
}

/// Lists the services that must come back after a change: those that this host announces now, or
/// would announce if it were not drained.
///
/// Returns an empty list if the host's status report cannot be read.
pub(crate) async fn list_announced(client: &Client) -> Vec<LocalService> {
    let report = read_complete_report(client).await;
    report.as_ref().map(list_reported).unwrap_or_default()
}

/// Reads this host's status report from the local daemon. Retries briefly if the daemon is
/// restarting.
///
/// # Errors
///
/// The caller lacks permission to read the report, or no daemon responds.
pub(crate) async fn read_complete_report(client: &Client) -> io::Result<Report> {
    let deadline = Instant::now() + DAEMON_TIMEOUT;
    loop {
        let report = read_own_report(client).await;
        let is_restarting = match &report {
            Ok(report) => is_incomplete(report, Timestamp::now()),
            // Assume that the daemon is restarting only if its socket file exists. The systemd
            // units configure a socket path even on hosts that run no daemon.
            Err(error) => {
                error.kind() == io::ErrorKind::NotConnected
                    && client.local_daemon().existing_socket().is_some()
            }
        };

        if !is_restarting || Instant::now() >= deadline {
            return report;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Lists the services in `report` that a rollout turn or a reboot must take into account:
///
/// - Services that are announced, or whose announcer is waiting for the cluster.
/// - Healthy services that are withdrawn only because of a drain.
pub(crate) fn list_reported(report: &Report) -> Vec<LocalService> {
    let items = report.items.services.iter();
    let live = items.filter(|item| may_be_announced(item) || is_only_drained(item));
    let mut services = Vec::from_iter(live.map(|item| LocalService {
        key: item.key_or_name().to_owned(),
        name: item.label(),
    }));

    services.sort();
    services.dedup();
    services
}

/// Returns a warning for each name in a hook's `services` that matches neither an announcer nor a unit of this host.
pub async fn warn_of_unknown_names(names: &[String], announcers: &[Item]) -> Vec<String> {
    let keys: Vec<String> = announcers.iter().map(Item::label).collect();
    let known = if keys.is_empty() {
        String::from("none")
    } else {
        keys.join(", ")
    };

    let mut warnings = Vec::new();
    for name in names {
        let has_announcer = announcers.iter().any(|item| is_named(item, name));
        if !has_announcer && UnitState::query(name).await.is_none() {
            warnings.push(format!(
                "`services` names {name}, which matches no unit or announcer of this host, so a turn withdraws nothing for it, and counts as affecting all services; correct the \
                 name, or start its announcer (known announcers: {known})"
));
        }
    }
    warnings
}

/// Returns whether `name`, from a hook's `services`, matches the key or the unit of `announcer`.
pub(crate) fn is_named(announcer: &Item, name: &str) -> bool {
    matches_service_name(name, announcer.key_or_name(), to_unit(announcer))
}

pub(super) fn to_unit(announcer: &Item) -> Option<&str> {
    announcer.announcer.as_ref()?.unit.as_deref()
}

/// Returns whether the daemon started so recently that some announcers may not have sent it their status yet.
pub(crate) fn is_incomplete(report: &Report, now: Timestamp) -> bool {
    report.is_starting && now.as_millisecond() < report.started.saturating_add(STATUS_DELAY_MS)
}

pub(crate) fn may_be_announced(service: &Item) -> bool {
    [ANNOUNCED, CUT_OFF].contains(&service.state.as_str())
}

pub(crate) fn is_only_drained(service: &Item) -> bool {
    service.state == DRAINED && service.is_failing != Some(true)
}

/// Returns whether systemd has a queued job for an announcer. The job may be waiting for a service
/// that is slow to start.
pub(crate) async fn has_queued_announcer() -> bool {
    let jobs = list_jobs().await.unwrap_or_default();
    jobs.iter()
        .any(|job| job.unit.starts_with("etcd-announce@"))
}

/// Returns whether this host announces one of the services `names`. `None` means all services.
pub(crate) async fn announces_any(client: &Client, names: Option<&[String]>) -> io::Result<bool> {
    let report = read_complete_report(client).await?;
    let mut announced = list_reported(&report).into_iter();
    Ok(announced.any(|service| service.is_affected(names, &report.items.services)))
}

#[cfg(test)]
mod tests {
    use oxetcd_fleet::report::Level;

    use super::*;

    #[test]
    fn the_status_of_a_predecessor_does_not_complete_a_return() {
        for (states, expected) in [
            ([NOT_RUNNING, ANNOUNCED], ServiceReturn::Complete),
            ([STOPPING, ANNOUNCED], ServiceReturn::Complete),
            ([ANNOUNCED, "starting"], ServiceReturn::Missing),
        ] {
            let items = states.map(|state| Item::new("/web", state, Level::Ok));
            assert_eq!(ServiceReturn::of("/web", &items), expected);
            assert_eq!(ServiceReturn::of("/db", &items), ServiceReturn::Stopped);
        }
    }

    #[test]
    fn a_report_is_complete_after_the_delay_also_if_the_clock_was_set_back() {
        let json =
            r#"{"name":"w1","role":"worker","version":"0.9.0","started":9000,"isStarting":true}"#;
        let mut report: Report = serde_json::from_str(json).expect("a report");
        let at = |seconds| Timestamp::from_second(seconds).expect("a time");
        assert!(is_incomplete(&report, at(11)) && !is_incomplete(&report, at(12)));
        report.is_starting = false;
        assert!(!is_incomplete(&report, at(1)));
    }
}
