//! `etcdctl rollout wait`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{Selection, Silent, describe, find_silent, name_phase, to_line};
use crate::agent::hook::{Subject, read_state};
use crate::ctl::Exit;
use crate::ctl::session::Session;
use crate::fleet::rollout::{Group, ListedHost, ListedRollout, Overview, Phase};
use crate::plural::counted;

const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The time for a response at the end of the wait, and after it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The index of the store and the digest of the keys when the wait began.
///
/// A host hears only of changes of its own keys, so its index can stay below that of the store. It has then applied the
/// target if it has the same digest.
#[derive(Default)]
struct Targets(BTreeMap<Subject, (u64, String)>);

impl Targets {
    async fn read(session: &Session, rollouts: &[ListedRollout]) -> Result<Self, Exit> {
        let mut targets = Self::default();
        for rollout in rollouts {
            for host in &rollout.hosts {
                let subject = to_subject(&rollout.group, host.recursive);
                if let Entry::Vacant(target) = targets.0.entry(subject) {
                    let subject = target.key();
                    let state = read_state(&session.client, subject).await;
                    let state = state.map_err(|error| Exit::refused(error.explain(subject)))?;
                    target.insert(state);
                }
            }
        }
        Ok(targets)
    }

    /// Returns the target of a host. One that has registered meanwhile may differ from the others in `recursive`.
    fn get(&self, group: &Group, recursive: bool) -> Option<&(u64, String)> {
        let find = |recursive| self.0.get(&to_subject(group, recursive));
        find(recursive).or_else(|| find(!recursive))
    }

    /// Returns the hosts that have not applied the target.
    fn pending<'a>(&self, rollout: &'a ListedRollout) -> impl Iterator<Item = &'a ListedHost> {
        rollout.hosts.iter().filter(|host| {
            self.get(&rollout.group, host.recursive)
                .is_some_and(|(index, state)| {
                    // It may have passed with this state before, and have failed with it since. With a turn, `Applied` is from a backup.
                    let is_same = host.state == *state;
                    let has_passed = is_same && host.phase == Phase::Applied && !host.has_turn;
                    let is_past = !is_same && host.applied_index >= Some(*index);
                    !has_passed && !is_past
                })
        })
    }

    /// Returns whether a halt keeps hosts from the target, and the failed host has finished its rollback.
    fn is_halted(&self, rollout: &ListedRollout) -> bool {
        let (Some(halt), Some(host)) = (&rollout.halt, self.pending(rollout).next()) else {
            return false;
        };
        let is_busy = |host: &ListedHost| {
            host.name == halt.host && matches!(host.phase, Phase::Changing | Phase::RollingBack)
        };
        let target = self.get(&rollout.group, host.recursive);
        target.is_some_and(|(index, state)| halt.state == *state || halt.index >= *index)
            && !rollout.hosts.iter().any(is_busy)
    }

    /// Returns why a rollout without pending hosts has not applied the target after all: a later state has replaced it
    /// after a failure, or has undone it. `first` has the rollouts as they were before the targets were read.
    fn find_reversal(&self, rollout: &ListedRollout, first: &[ListedRollout]) -> Option<String> {
        let (group, name) = (&rollout.group, describe(&rollout.group));
        let first = first.iter().find(|one| one.group == *group)?;
        let halt = (rollout.ended_halt.as_ref()).filter(|_| rollout.ended_halt != first.ended_halt);
        rollout.hosts.iter().find_map(|host| {
            let target = self.get(group, host.recursive);
            let (index, state) = target.filter(|(_, state)| host.state != *state)?;
            if let Some(halt) = halt.filter(|halt| halt.state == *state || halt.index >= *index) {
                let (host, reason) = (&halt.host, to_line(&halt.reason));
                return Some(format!(
                    "{name}: failed on {host}: {reason}; the keys have changed since"
                ));
            }
            let is_back = |old: &ListedHost| old.index < *index && old.state == host.state;
            (first.hosts.iter().any(is_back)).then(|| format!("{name}: the keys were changed back"))
        })
    }
}

fn to_subject(group: &Group, recursive: bool) -> Subject {
    Subject {
        api: group.api,
        key: group.key.clone(),
        recursive,
    }
}

/// Waits until all hosts have applied the keys as they are now, a halt or a later change prevents that, or `limit` has passed.
pub(super) async fn run(
    session: &Session,
    selection: &Selection<'_>,
    overview: Overview,
    limit: Option<Duration>,
) -> Result<(), Exit> {
    let limit = limit.unwrap_or(TIMEOUT);
    let deadline = Instant::now() + limit;
    let targets = Targets::read(session, &overview.rollouts).await?;
    let first = overview.rollouts;
    let mut rollouts = first.clone();
    let mut outage;
    let verdict = loop {
        // The first overview is older than the targets.
        let patience = deadline.max(Instant::now() + RESPONSE_TIMEOUT);
        match timeout_at(patience, session.client.fetch_rollouts()).await {
            Ok(Ok(overview)) => (rollouts, outage) = (selection.filter(overview)?.rollouts, None),
            Ok(Err(error)) => outage = Some(Exit::from(error)),
            Err(_) => outage = Some(Exit::refused("no response")),
        }
        if outage.is_none() {
            if rollouts
                .iter()
                .all(|one| targets.pending(one).next().is_none())
            {
                let reversal = rollouts
                    .iter()
                    .find_map(|one| targets.find_reversal(one, &first));
                break reversal.map(|why| format!("superseded\n{why}"));
            }
            if rollouts.iter().any(|one| targets.is_halted(one)) {
                break Some("halted".to_owned());
            }
        }
        if Instant::now() >= deadline {
            break Some(format!("not complete after {} s", limit.as_secs_f64()));
        }
        sleep(POLL_INTERVAL).await;
    };
    let silent = if verdict.is_some() {
        let survey = timeout(RESPONSE_TIMEOUT, find_silent(session, &rollouts)).await;
        survey.unwrap_or_else(|_| Err("cannot tell which hosts are silent: no response".to_owned()))
    } else {
        Err(String::new())
    };
    let pending = rollouts.iter().flat_map(|one| targets.pending(one));
    let mut json = super::to_json(&rollouts, &silent);
    json["complete"] = json!(verdict.is_none());
    json["pending"] = pending.map(|host| host.name.clone()).collect();
    let Some(verdict) = verdict else {
        let lines = rollouts.iter().map(|one| {
            let hosts = counted(one.hosts.len(), "host", "hosts");
            format!("{}: applied on {hosts}\n", describe(&one.group))
        });
        return Ok(session
            .output
            .print_result(&lines.collect::<String>(), &json)?);
    };
    // A closed pipe must not turn the failure into a success.
    let _ = session.output.print_result("", &json);
    let mut lines = vec![format!("the rollout is {verdict}")];
    lines.extend(
        rollouts
            .iter()
            .flat_map(|one| explain(one, &targets, &silent)),
    );
    lines.extend(silent.err());
    lines.extend(outage.map(|exit| format!("the last request failed: {}", exit.reason())));
    Err(Exit::incomplete(lines.join("\n")))
}

/// Returns a line for the halt, and for each host that lacks the change.
fn explain(rollout: &ListedRollout, targets: &Targets, silent: &Silent) -> Vec<String> {
    let name = describe(&rollout.group);
    let halt = rollout.halt.iter().map(|halt| {
        format!(
            "{name}: failed on {}: {}; change the keys, or run etcdctl rollout resume",
            halt.host,
            to_line(&halt.reason)
        )
    });
    let hosts = targets.pending(rollout).map(|host| {
        let phase = match (host.phase == Phase::Applied, host.has_turn) {
            _ if host.is_held() => "held, since this cluster lacks its keys (restore a backup, or run etcdctl hook accept there)",
            (true, true) => "has not reported since the restore",
            (true, false) => "has not asked for a turn",
            (false, _) => name_phase(rollout, host),
        };
        let is_silent = silent.as_ref().is_ok_and(|all| all.contains(&host.name));
        let notes = [
            is_silent.then_some("silent"),
            Some(phase),
            host.has_turn.then_some("has the turn"),
        ];
        let notes: Vec<&str> = notes.into_iter().flatten().collect();
        let reason = host
            .reason
            .as_deref()
            .map(|text| format!(" ({})", to_line(text)));
        let reason = reason.unwrap_or_default();
        format!("{name}: {}: {}{reason}", host.name, notes.join(", "))
    });
    halt.chain(hosts).collect()
}
