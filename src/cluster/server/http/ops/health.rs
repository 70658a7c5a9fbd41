//! `/livez`, `/readyz` and `/health`: whether this member lives, and whether it can serve.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use serde::Serialize;
use tokio::time::timeout;

use oxetcd_base::metrics::rare;
use oxetcd_store::Alarm;

use crate::http::ApiState;
use crate::http::reply::{self, Reply};
use crate::http::v2::{json, params};

/// The version of oxetcd.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A member whose log has not been synced for this time is not ready.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// The time in which a quorum must confirm a read. It is below the timeouts of `etcdctl cluster-health` and of the relay,
/// so that both get the reason.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

const UNCONFIRMED: &str = "no quorum confirms a read";

/// etcd's reason in `/health` if no leader is known.
pub(crate) const NO_LEADER: &str = "RAFT NO LEADER";

/// A check of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EtcdCheck {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl EtcdCheck {
    /// The checks of etcd's `/readyz`.
    pub(crate) const ALL: [Self; 4] = [
        Self::DataCorruption,
        Self::SerializableRead,
        Self::LinearizableRead,
        Self::NonLearner,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    /// Returns the names of our checks and alarms that are excluded with it.
    fn counterparts(self) -> &'static [&'static str] {
        match self {
            Self::DataCorruption => &["store", "CORRUPT"],
            Self::SerializableRead => &["driver"],
            Self::LinearizableRead => &["leader"],
            Self::NonLearner => &[],
        }
    }

    /// Runs the check at a member.
    pub(crate) async fn run(self, api: &ApiState) -> Check {
        let failure = match self {
            Self::DataCorruption => {
                let view = api.service.applied();
                let stop = view
                    .store
                    .write_stop_ignoring(|alarm| alarm != Alarm::Corrupt);
                (view.raft_status.diverged || stop.is_some()).then_some("alarm activated: CORRUPT")
            }
            Self::NonLearner => {
                let is_voter = api.service.applied().is_voter(api.member.id);
                (!is_voter).then_some("not supported for learner")
            }
            Self::SerializableRead => api.service.find_stall().await,
            Self::LinearizableRead => {
                // A barrier would wait for a leader, longer than a probe does.
                if let Some(reason) = explain_no_leader(api) {
                    return Check::new(self.name(), Some(reason));
                }
                (!has_quorum(api).await).then_some(UNCONFIRMED)
            }
        };
        Check::new(self.name(), failure)
    }
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Check {
    /// The name of the check.
    pub(crate) name: &'static str,
    /// The reason for its failure; none if it passed.
    pub(crate) failure: Option<String>,
    /// The reason that etcd's `/health` gives for the same failure, if etcd has this check.
    etcd_reason: Option<&'static str>,
}

impl Check {
    /// Returns a check that failed if there is a reason.
    pub(crate) fn new(name: &'static str, failure: Option<impl Into<String>>) -> Self {
        Self {
            name,
            failure: failure.map(Into::into),
            etcd_reason: None,
        }
    }

    fn to_line(&self) -> String {
        match &self.failure {
            Some(why) => format!("[-]{} failed: {why}\n", self.name),
            None => format!("[+]{} ok\n", self.name),
        }
    }

    fn with_etcd_reason(mut self, reason: &'static str) -> Self {
        self.etcd_reason = Some(reason);
        self
    }
}

/// Returns the response of `/livez`: a restart may help if it fails.
pub(crate) async fn live(api: &ApiState, query: Option<&str>) -> Reply {
    if is_from_etcd3(api) {
        let checks = without_excluded(&[EtcdCheck::SerializableRead], query);
        return run_etcd_checks(api, "livez", &checks, query).await;
    }
    record_and_reply("livez", &[check_driver(api).await], query)
}

/// Returns the response of `/readyz`. A cluster that was formed from etcd 3 keeps etcd's checks, which pass while space is
/// lacking: kubeadm restarts a member that does not become ready.
pub(crate) async fn ready(api: &ApiState, query: Option<&str>) -> Reply {
    if is_from_etcd3(api) {
        let checks = without_excluded(&EtcdCheck::ALL, query);
        return run_etcd_checks(api, "readyz", &checks, query).await;
    }
    record_and_reply("readyz", &check_service(api, query).await, query)
}

fn without_excluded(checks: &[EtcdCheck], query: Option<&str>) -> Vec<EtcdCheck> {
    let checks = checks.iter().copied();
    checks
        .filter(|check| !is_excluded(query, check.name()))
        .collect()
}

/// Runs checks of etcd, and responds as etcd does: it lists them all if one fails, or with the query `verbose`.
pub(crate) async fn run_etcd_checks(
    api: &ApiState,
    kind: &str,
    checks: &[EtcdCheck],
    query: Option<&str>,
) -> Reply {
    let mut lines = String::new();
    let mut passed = true;
    for check in checks {
        let result = check.run(api).await;
        record(kind, &result);
        passed &= result.failure.is_none();
        lines.push_str(&result.to_line());
    }

    let text = if !passed {
        format!("{lines}\n")
    } else if is_verbose(query) {
        format!("{lines}ok\n")
    } else {
        "ok\n".to_owned()
    };
    reply::checked(passed, text)
}

fn is_from_etcd3(api: &ApiState) -> bool {
    api.service.applied().store.is_etcd3()
}

/// Returns whether a request for `/health` is etcd's liveness probe, which does not depend on other members.
pub(crate) fn is_serializable(query: Option<&str>) -> bool {
    params::has_pair(query, "serializable=true")
}

/// Returns whether an `exclude` parameter names this check or alarm, or etcd's check for the same. It may be repeated, or
/// hold a list.
fn is_excluded(query: Option<&str>, name: &str) -> bool {
    let mut checks = EtcdCheck::ALL.into_iter();
    let alias = checks.find(|check| check.counterparts().contains(&name));
    let alias = alias.map_or(name, |check| check.name());
    let parameters = query.unwrap_or_default().split('&');
    parameters
        .filter_map(|parameter| parameter.strip_prefix("exclude="))
        .any(|names| {
            let names = percent_decode_str(names).decode_utf8_lossy();
            names
                .split(',')
                .any(|excluded| excluded.eq_ignore_ascii_case(name) || excluded == alias)
        })
}

/// Returns the reason why the member has no leader that serves; none if it has one.
fn explain_no_leader(api: &ApiState) -> Option<String> {
    let view = api.service.applied();
    if view.raft_status.leader.is_none() {
        return Some(String::from("there is no leader"));
    }
    view.metrics.quorum_lost_since().map(|_| {
        let names = view.store.name_missing_voters().join(", ");
        format!("there is no quorum, since initial members that have not joined count too: {names}")
    })
}

fn check_leader(api: &ApiState) -> Check {
    Check::new("leader", explain_no_leader(api)).with_etcd_reason(NO_LEADER)
}

/// Returns whether a quorum confirms a read in time.
async fn has_quorum(api: &ApiState) -> bool {
    let confirmed = timeout(QUORUM_TIMEOUT, api.service.barrier()).await;
    matches!(confirmed, Ok(Ok(())))
}

/// Checks that the leader has a quorum now. A member still knows a leader for a while after the quorum is lost.
async fn check_quorum(api: &ApiState) -> Check {
    if has_quorum(api).await {
        return Check::new("leader", None::<String>);
    }

    // The member may have noticed the loss while it waited.
    let leader = check_leader(api);
    if leader.failure.is_some() {
        return leader;
    }
    Check::new("leader", Some(UNCONFIRMED)).with_etcd_reason("RANGE ERROR")
}

async fn check_driver(api: &ApiState) -> Check {
    Check::new("driver", api.service.find_stall().await)
}

/// Checks whether the member can serve reads and writes, ignoring the alarms that `query` excludes.
async fn check_service(api: &ApiState, query: Option<&str>) -> Vec<Check> {
    // Without the lock on the store, for which the driver would wait.
    let metrics = api.service.applied().metrics.clone();
    let probed = metrics.clone().probe_log().await;
    let is_silent = probed.is_none();
    let vanished = probed.and_then(Result::err).map(|error| error.to_string());
    let (status, now) = {
        let view = api.service.applied();
        (view.raft_status, view.origin.elapsed())
    };
    let unsynced = metrics.unsynced(now);
    let stuck = (unsynced >= SYNC_TIMEOUT).then(|| {
        let seconds = unsynced.as_secs_f64();
        format!("a write to the log has not been synced for {seconds:.1} s")
    });
    let mut checks = vec![
        check_leader(api),
        Check::new(
            "disk",
            vanished
                .or(stuck)
                .or_else(|| status.disk.problem().map(String::from))
                .or_else(|| is_silent.then(|| "the file system does not respond".to_owned())),
        ),
    ];
    checks.extend(check_store(api, query));

    // Wait for the other members only if they decide the result.
    let is_failing = |check: &Check| check.failure.is_some() && !is_excluded(query, check.name);
    if !is_excluded(query, "leader") && !checks.iter().any(is_failing) {
        checks[0] = check_quorum(api).await;
    }
    checks
}

/// Checks the store, and the alarms that `query` does not exclude.
fn check_store(api: &ApiState, query: Option<&str>) -> [Check; 2] {
    let view = api.service.applied();
    let has_diverged = view.raft_status.diverged;
    let difference = has_diverged.then_some("the store differs from another member's");

    let alarm = (view.store).write_stop_ignoring(|alarm| is_excluded(query, alarm.name()));
    let refusal = alarm.map(|alarm| {
        let (name, reason) = (alarm.name(), view.store.explain_alarm(alarm));
        format!("writes are refused, {name}: {reason}")
    });
    let etcd_reason = match alarm {
        Some(Alarm::Corrupt) => "ALARM CORRUPT",
        Some(Alarm::Quota | Alarm::DiskFull) | None => "ALARM NOSPACE",
    };

    [
        Check::new("store", difference).with_etcd_reason("ALARM CORRUPT"),
        Check::new("alarms", refusal).with_etcd_reason(etcd_reason),
    ]
}

/// Adds the checks of a member to the metrics, and returns their response.
fn record_and_reply(kind: &str, checks: &[Check], query: Option<&str>) -> Reply {
    for check in checks
        .iter()
        .filter(|check| !is_excluded(query, check.name))
    {
        record(kind, check);
    }
    to_reply(kind, checks, query)
}

fn record(kind: &str, check: &Check) {
    let has_passed = check.failure.is_none();
    let status = if has_passed { "success" } else { "error" };
    rare::set(
        "etcd_server_healthcheck",
        &[check.name, kind],
        has_passed.into(),
    );
    rare::count(
        "etcd_server_healthchecks_total",
        &[check.name, status, kind],
    );
}

fn is_verbose(query: Option<&str>) -> bool {
    let mut parameters = query.unwrap_or_default().split('&');
    parameters.any(|parameter| parameter.split('=').next() == Some("verbose"))
}

/// Returns the response for `checks`: with the query `verbose` all of them, otherwise those that failed.
pub(crate) fn to_reply(name: &str, checks: &[Check], query: Option<&str>) -> Reply {
    let mut text = String::new();
    let mut passed = true;
    for check in checks {
        let is_excluded = is_excluded(query, check.name);
        match check.failure {
            Some(_) if !is_excluded => {
                passed = false;
                text.push_str(&check.to_line());
            }
            _ if !is_verbose(query) => {}
            _ if is_excluded => text.push_str(&format!("[+]{} excluded: ok\n", check.name)),
            _ => text.push_str(&check.to_line()),
        }
    }
    text.push_str(&if passed {
        "ok\n".to_owned()
    } else {
        format!("{name} check failed\n")
    });
    reply::checked(passed, text)
}

#[derive(Serialize)]
struct Health<'a> {
    /// A string, as in 0.4.6.
    health: &'static str,
    /// Empty if the member is healthy, as in etcd 3.
    reason: String,
    name: &'a str,
    version: &'static str,
    #[serde(rename = "clusterId")]
    cluster_id: String,
    #[serde(rename = "etcdIndex")]
    etcd_index: u64,
    /// False for a learner, which is a member and still receives the log.
    votes: bool,
}

/// Returns the reason for `/health`: etcd's words, which checks may match, and then our sentence. As in etcd, an alarm comes
/// before other failures.
fn choose_reason(checks: Vec<Check>, query: Option<&str>) -> Option<String> {
    let is_alarm = |check: &Check| matches!(check.name, "store" | "alarms");
    let failed = checks
        .into_iter()
        .filter(|check| check.failure.is_some() && !is_excluded(query, check.name))
        .min_by_key(|check| !is_alarm(check))?;

    let sentence = failed.failure?;
    Some(match failed.etcd_reason {
        Some(words) => format!("{words}: {sentence}"),
        None => sentence,
    })
}

/// Returns the response of `/health`.
pub(crate) async fn health(api: &ApiState, query: Option<&str>) -> Reply {
    let checks = if is_serializable(query) {
        // A restart brings no leader, and does not make a disk faster.
        let mut checks = vec![check_driver(api).await];
        checks.extend(check_store(api, query));
        checks
    } else {
        check_service(api, query).await
    };
    let reason = choose_reason(checks, query);
    let (etcd_index, votes) = {
        let view = api.service.applied();
        (view.store.index(), view.is_voter(api.member.id))
    };
    let is_healthy = reason.is_none();
    rare::count(
        if is_healthy {
            "etcd_server_health_success"
        } else {
            "etcd_server_health_failures"
        },
        &[],
    );
    let health = Health {
        health: if is_healthy { "true" } else { "false" },
        reason: reason.unwrap_or_default(),
        name: &api.member.name,
        version: VERSION,
        cluster_id: api.member.cluster.to_short(),
        etcd_index,
        votes,
    };
    reply::health(is_healthy, json::encode_line(&health))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn failed_checks_are_shown_and_all_on_request() {
        let checks = [
            Check::new("leader", Some("there is no leader")),
            Check::new("disk", None::<String>),
        ];
        for (checks, query, status, text) in [
            (
                &checks[..],
                None,
                503,
                "[-]leader failed: there is no leader\nreadyz check failed\n",
            ),
            (&checks[1..], None, 200, "ok\n"),
            (&checks[1..], Some("a=b&verbose"), 200, "[+]disk ok\nok\n"),
            (&checks[1..], Some("verbose=true"), 200, "[+]disk ok\nok\n"),
        ] {
            let reply = to_reply("readyz", checks, query);
            assert_eq!(reply.status().as_u16(), status);
            let body = reply.into_body().collect().await.expect("in memory");
            assert_eq!(body.to_bytes(), text);
        }
    }
}
