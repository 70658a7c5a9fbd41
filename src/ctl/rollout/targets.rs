//! The targets of a wait, and the progress of the hosts towards them.
//!
//! From cluster version 5 on, a wait sends a probe, and each host confirms it after reading its keys and its hook file again.
//! Other hosts are judged by the digest of their keys.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use super::blockers::awaits_retry;
use super::explain::{describe, to_line};
use super::hooks::{is_unfinished, list_unregistered};
use super::suspects::find_change;
use crate::agent::hook::{Subject, read_state};
use crate::client::Client;
use crate::ctl::Exit;
use crate::ctl::session::Session;
use crate::fleet::rollout::{
    ChangeProgress, Group, HookResult, HookStage, ListedHalt, ListedHost, ListedRollout, Obstacle,
    Overview, Phase,
};

/// The keys when a wait began, and the confirmations since.
pub(super) struct WaitTargets {
    /// The keys that the caller has named. They replace those of a hook that it may read only in part.
    prefixes: Vec<String>,
    /// The rollouts before the keys were read.
    first: Overview,
    /// The index of the store, and the digest of the keys.
    states: BTreeMap<Vec<Subject>, (u64, String)>,
    /// The index of the last change of tracked keys, for hosts with neither a confirmation nor a visible digest.
    changes: BTreeMap<Vec<Subject>, Option<u64>>,
    probes: BTreeMap<Group, RolloutProbe>,
    /// The selected hooks as the coordinator rates them; none below cluster version 6.
    pub(super) hooks: Vec<HookResult>,
    /// Whether the member may not have heard of all hooks yet.
    pub(super) lacks_reports: bool,
    /// The silent hooks that the wait goes without.
    left_out: Vec<HookResult>,
}

struct RolloutProbe {
    number: u64,
    hosts: BTreeMap<String, HostConfirmation>,
}

/// A host's record at its confirmation. It is kept, since a later change may already occupy the host at the next poll.
struct HostConfirmation {
    index: u64,
    applied_index: Option<u64>,
    has_applied: bool,
}

impl WaitTargets {
    pub(super) fn new(prefixes: Vec<String>, first: Overview) -> Self {
        Self {
            prefixes,
            first,
            states: BTreeMap::new(),
            changes: BTreeMap::new(),
            probes: BTreeMap::new(),
            hooks: Vec::new(),
            lacks_reports: false,
            left_out: Vec::new(),
        }
    }

    /// Reads the keys that have no target yet.
    pub(super) async fn read(
        &mut self,
        client: &Arc<Client>,
        overview: &Overview,
    ) -> Result<(), Exit> {
        for rollout in &overview.rollouts {
            for host in &rollout.hosts {
                let subjects = self.list_subjects(rollout, host);
                if let Entry::Vacant(target) = self.states.entry(subjects) {
                    let state = read_keys(client, target.key()).await?;
                    target.insert(state);
                }
            }
        }
        Ok(())
    }

    /// Reads the last changes of the named keys, which must be tracked. Call it after [`WaitTargets::read`].
    pub(super) async fn read_changes(&mut self, session: &Session, overview: &Overview) {
        for rollout in &overview.rollouts {
            for host in &rollout.hosts {
                let subjects = self.list_subjects(rollout, host);
                if host.lacks_rule
                    && host.state.is_empty()
                    && let Some((index, _)) = self.states.get(&subjects)
                    && let Entry::Vacant(entry) = self.changes.entry(subjects)
                {
                    let keys = Vec::from_iter(entry.key().iter().map(|one| one.key.clone()));
                    let change = find_change(session, rollout.group.api, &keys, *index).await;
                    // A partial record may be from before a time without tracking.
                    entry.insert(change.filter(|one| !one.is_partial).map(|one| one.index));
                }
            }
        }
    }

    /// Lists the rollouts that need a probe.
    pub(super) fn list_unprobed(&self, overview: &Overview) -> Vec<Group> {
        let groups = overview.rollouts.iter().map(|rollout| &rollout.group);
        let is_due = |group: &&Group| self.first.has_rule && !self.probes.contains_key(*group);
        groups.filter(is_due).cloned().collect()
    }

    /// Takes the response to a query that has probed these rollouts.
    pub(super) fn observe(&mut self, overview: &Overview, probed: &[Group]) {
        let mut known = std::mem::take(&mut self.probes);
        for rollout in &overview.rollouts {
            let new = probed.contains(&rollout.group).then(|| RolloutProbe {
                number: rollout.probe,
                hosts: BTreeMap::new(),
            });
            // A restore loses the probe.
            let old = known.remove(&rollout.group);
            let Some(mut probe) = new.or(old.filter(|old| old.number <= rollout.probe)) else {
                continue;
            };

            for host in rollout
                .hosts
                .iter()
                .filter(|host| host.confirmed >= probe.number)
            {
                let seen = (probe.hosts.entry(host.name.clone())).or_insert(HostConfirmation {
                    index: host.index,
                    applied_index: host.applied_index,
                    has_applied: false,
                });
                let has_advanced = host.applied_index > seen.applied_index
                    && host.applied_index >= Some(seen.index);
                seen.has_applied |= !host.is_held() && (is_settled(host) || has_advanced);
            }
            self.probes.insert(rollout.group.clone(), probe);
        }
    }

    /// Takes the coordinator's rating of the hooks. Call it after [`WaitTargets::observe`].
    pub(super) fn observe_hooks(&mut self, overview: &Overview, progress: ChangeProgress) {
        self.hooks = progress.hooks;
        self.lacks_reports = progress.lacks_reports;

        let has_passed_in_rollout = overview.rollouts.iter().any(|rollout| {
            rollout
                .hosts
                .iter()
                .any(|host| !host.is_drained && self.has_passed(rollout, host))
        });
        let has_passed_elsewhere = list_unregistered(overview, &self.hooks)
            .iter()
            .any(|hook| hook.stage == HookStage::Applied);

        // Go without silent hosts only once another host has shown that the keys work.
        self.left_out.clear();
        if (has_passed_in_rollout || has_passed_elsewhere) && !self.lacks_reports {
            let silent = self
                .hooks
                .iter()
                .filter(|hook| hook.stage == HookStage::Silent);
            self.left_out.extend(silent.cloned());
        }
    }

    /// Returns whether the wait goes without a host because it is silent. A halt counts although its host is silent.
    pub(super) fn is_left_out(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        let has_halted = rollout
            .halt
            .as_ref()
            .is_some_and(|halt| halt.host == host.name);
        let is_silent = self
            .left_out
            .iter()
            .any(|hook| hook.group == rollout.group && hook.host == host.name);
        is_silent && !has_halted
    }

    /// Lists the hooks outside the rollouts that keep the wait from succeeding.
    pub(super) fn list_unfinished_hooks(&self, overview: &Overview) -> Vec<&HookResult> {
        let mut hooks = list_unregistered(overview, &self.hooks);
        hooks.retain(|hook| {
            let is_missed = hook.stage == HookStage::Silent && !self.left_out.contains(hook);
            is_missed || is_unfinished(hook.stage)
        });
        hooks
    }

    /// Returns whether the wait needs a host, which has not applied the target or is not healthy with it.
    pub(super) fn is_pending(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        !self.has_passed(rollout, host) && !host.is_drained && !self.is_left_out(rollout, host)
    }

    /// Returns whether a host has said that it cannot try the target, for example because its edited `verify` fails.
    pub(super) fn is_unable(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        let cannot_begin = host.phase == Phase::Waiting && host.reason.is_some();
        self.first.has_coordinator && cannot_begin && !self.is_unconfirmed(rollout, host)
    }

    fn has_passed(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        self.has_applied(rollout, host)
            && host.service_fault.is_none()
            && !has_halted_by_loss(rollout, host)
    }

    /// Returns whether a pending host has tried the target, and the rollout continues without it.
    pub(super) fn is_left_behind(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        if rollout.halt.is_some() || self.is_unconfirmed(rollout, host) {
            return false;
        }

        if host.set_aside.is_none() {
            let is_final = host
                .service_fault
                .as_ref()
                .is_some_and(|fault| fault.is_final);
            return is_final && is_settled(host) && self.has_applied(rollout, host);
        }

        // A host that is set aside keeps that state while it is queued for another attempt.
        let is_queued = host.waits_for.is_some() && !awaits_retry(host);
        let has_failed_earlier = self
            .find_state(rollout, host)
            .is_some_and(|(index, state)| {
                !host.state.is_empty() && host.state != *state && host.index < *index
            });
        let has_tried = self.can_confirm(host) || !has_failed_earlier;
        has_tried && !is_queued && host.phase != Phase::RollingBack
    }

    fn has_applied(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        if self.can_confirm(host) {
            (self.find_confirmation(rollout, host)).is_some_and(|seen| seen.has_applied)
        } else {
            // A host hears only of changes of its own keys, so its index can stay below that of the store.
            self.find_state(rollout, host)
                .is_some_and(|(index, state)| {
                    let is_past = host.applied_index
                        >= Some(self.find_changed(rollout, host).unwrap_or(*index));
                    if host.state.is_empty() {
                        is_past && is_settled(host)
                    } else if host.state == *state {
                        is_settled(host)
                    } else {
                        is_past
                    }
                })
        }
    }

    /// Returns whether a host's confirmation is due.
    pub(super) fn is_unconfirmed(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        self.can_confirm(host)
            && !host.is_drained
            && self.find_confirmation(rollout, host).is_none()
    }

    /// Returns whether a halt keeps hosts from the target, and its host is not about to try again.
    pub(super) fn is_halted(&self, rollout: &ListedRollout) -> bool {
        let Some(halt) = &rollout.halt else {
            return false;
        };
        let is_retrying = |host: &ListedHost| {
            let is_queued = !matches!(host.waits_for, None | Some(Obstacle::Halted { .. }));
            host.name == halt.host
                && !host.is_drained
                && (host.phase == Phase::Changing || is_queued)
        };
        let is_covered = |host: &ListedHost| {
            let is_stopped = matches!(host.waits_for, Some(Obstacle::Halted { .. }))
                || host.name == halt.host && host.phase.is_failure()
                || has_halted_by_loss(rollout, host);
            is_stopped && self.find_confirmation(rollout, host).is_some()
                || !halt.is_of_file
                    && (self.find_state(rollout, host)).is_some_and(|(index, state)| {
                        halt.state == *state
                            || halt.index >= self.find_changed(rollout, host).unwrap_or(*index)
                    })
        };

        let hosts = || rollout.hosts.iter();
        let are_all_drained = hosts().all(|host| host.is_drained);
        !hosts().any(is_retrying)
            && hosts()
                .any(|host| (are_all_drained || self.is_pending(rollout, host)) && is_covered(host))
    }

    /// Returns why a rollout without pending hosts has not applied the target after all: a later state has replaced it
    /// after a failure, or has undone it.
    pub(super) async fn find_reversal(
        &self,
        client: &Arc<Client>,
        rollout: &ListedRollout,
    ) -> Result<Option<String>, Exit> {
        let mut hosts = rollout
            .hosts
            .iter()
            .filter(|host| !host.is_drained && !self.is_left_out(rollout, host));
        let suspicion = hosts.find_map(|host| Some((host, self.suspect_reversal(rollout, host)?)));
        let Some((host, cause)) = suspicion else {
            return Ok(None);
        };
        // A host's digest also differs if it follows other keys than the caller has read.
        let (_, now) = read_keys(client, &self.list_subjects(rollout, host)).await?;
        let has_changed = (self.find_state(rollout, host)).is_some_and(|(_, state)| *state != now);
        Ok(has_changed.then(|| format!("{}: {cause}", describe(&rollout.group))))
    }

    fn suspect_reversal(&self, rollout: &ListedRollout, host: &ListedHost) -> Option<String> {
        let first = (self.first.rollouts.iter()).find(|one| one.group == rollout.group)?;
        let target = self.find_state(rollout, host);
        let (index, state) = target.filter(|(_, state)| host.state != *state)?;
        let halt = (rollout.ended_halt.as_ref()).filter(|_| rollout.ended_halt != first.ended_halt);
        if let Some(halt) = halt.filter(|halt| halt.state == *state || halt.index >= *index) {
            let (host, reason) = (to_line(&halt.host), to_line(&halt.reason));
            return Some(format!(
                "failed on {host}: {reason}; the keys have changed since"
            ));
        }
        if host.state.is_empty() {
            return Some("the keys have changed during the wait".to_owned());
        }
        let is_back = |old: &ListedHost| old.index < *index && old.state == host.state;
        (first.hosts.iter().any(is_back)).then(|| "the keys were changed back".to_owned())
    }

    fn can_confirm(&self, host: &ListedHost) -> bool {
        self.first.has_rule && !host.lacks_rule
    }

    fn find_confirmation(
        &self,
        rollout: &ListedRollout,
        host: &ListedHost,
    ) -> Option<&HostConfirmation> {
        self.probes.get(&rollout.group)?.hosts.get(&host.name)
    }

    fn find_state(&self, rollout: &ListedRollout, host: &ListedHost) -> Option<&(u64, String)> {
        self.states.get(&self.list_subjects(rollout, host))
    }

    fn find_changed(&self, rollout: &ListedRollout, host: &ListedHost) -> Option<u64> {
        let index = self.changes.get(&self.list_subjects(rollout, host))?;
        index.filter(|_| host.lacks_rule)
    }

    /// Lists the keys of a host's hook. If the cluster withholds their digest, lists the part that the caller has named.
    fn list_subjects(&self, rollout: &ListedRollout, host: &ListedHost) -> Vec<Subject> {
        let group = &rollout.group;
        let others = (rollout.keys.iter()).filter(|key| **key != group.key && !host.lacks_rule);
        let mut keys = Vec::from_iter([&group.key].into_iter().chain(others));
        if rollout.hosts.iter().any(|one| one.state.is_empty()) {
            let mut parts = Vec::new();
            for key in keys {
                for prefix in &self.prefixes {
                    if is_within(key, prefix) {
                        parts.push(key);
                    } else if is_within(prefix, key) {
                        parts.push(prefix);
                    }
                }
            }
            keys = parts;
        }
        let to_subject = |key: &String| Subject {
            api: group.api,
            key: key.clone(),
            recursive: host.recursive,
        };
        keys.into_iter().map(to_subject).collect()
    }
}

/// Returns whether a host has the files of its last step. With a turn, `Applied` is from a backup.
fn is_settled(host: &ListedHost) -> bool {
    host.phase == Phase::Applied && !host.has_turn && host.waits_for.is_none()
}

/// Returns whether a host has halted the rollout by losing a service. The halt stays even if the service has come back.
pub(super) fn has_halted_by_loss(rollout: &ListedRollout, host: &ListedHost) -> bool {
    rollout.halt.as_ref().is_some_and(|halt| {
        halt.host == host.name
            && halt.step.as_deref() == Some(ListedHalt::OBSERVATION)
            && !halt.is_of_file
    })
}

fn is_within(key: &str, prefix: &str) -> bool {
    let rest = key.strip_prefix(prefix.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

async fn read_keys(client: &Arc<Client>, subjects: &[Subject]) -> Result<(u64, String), Exit> {
    // A host that follows none of the named keys is past the target at any index.
    if subjects.is_empty() {
        return Ok((0, String::new()));
    }
    let state = read_state(client, subjects).await;
    state.map_err(|error| Exit::refused(error.to_string()))
}
