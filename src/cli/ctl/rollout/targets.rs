//! Tracks whether each host has applied the key values that were current when `etcdctl` began to
//! wait.
//!
//! From cluster version 5 on, `etcdctl` sends a *probe*: it asks each host to reread its keys and
//! hook file, and to confirm that it is up to date. Hosts on older releases cannot answer a probe,
//! so the digest of their keys is compared with the expected digest instead.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use oxetcd_agent::hook::read_state;
use oxetcd_base::api::Api;
use oxetcd_client::{Client, RecordError};
use oxetcd_fleet::history::{HistoryEntry, HistoryQuery};
use oxetcd_fleet::rollout::{
    ChangeProgress, Group, HookResult, HookStage, ListedHalt, ListedHost, ListedRollout, Obstacle,
    Overview, Phase,
};
use oxetcd_template::watched::subject::Subject;

use super::blockers::awaits_retry;
use super::explain::{describe, to_line};
use super::hooks::{is_unfinished, list_unregistered};
use super::suspects::find_change;
use crate::Exit;
use crate::session::Session;

/// The goal of a command such as `rollout wait`: the versions of the keys that the hosts must
/// apply, fixed when the wait begins. Also tracks which hosts have confirmed that they are up to
/// date.
pub(super) struct WaitTargets {
    /// The key prefixes that the command was asked to wait for. The wait normally covers all keys
    /// that a hook watches, but is limited to these prefixes if the user lacks permission to read
    /// some of the keys.
    prefixes: Vec<String>,
    /// The state of the rollouts when the wait began, used to detect whether the awaited values
    /// have since been replaced. It must be fetched before those values are read.
    first: Overview,
    /// The version that hosts must apply, for each set of watched keys: a store index, and the
    /// digest of the values at that index. The second version is that of hooks with copies.
    states: BTreeMap<Vec<Subject>, [(u64, String); 2]>,
    /// The index of the last recorded change to each set of watched keys.
    ///
    /// The command waits for this index if the host or cluster is too old to confirm files, and the
    /// user cannot compare digests either. If `None`, it waits for the index in `states`.
    changes: BTreeMap<Vec<Subject>, Option<u64>>,
    probes: BTreeMap<Group, RolloutProbe>,
    /// The progress of each awaited hook, as reported by the cluster. Empty below cluster version
    /// 6.
    pub(super) hooks: Vec<HookResult>,
    /// Whether `hooks` may be incomplete, because the queried member has not yet received all host reports.
    pub(super) lacks_reports: bool,
    /// The hooks that are no longer waited for, because their hosts have stopped reporting.
    left_out: Vec<HookResult>,
    pub(super) starts: BTreeMap<Api, WaitStart>,
}

/// The state of a keyspace at the first poll of a wait.
pub(super) struct WaitStart {
    pub(super) index: Option<u64>,
    /// The IDs of the changes in progress below the awaited prefixes.
    pub(super) open_changes: Vec<u64>,
}

struct RolloutProbe {
    number: u64,
    hosts: BTreeMap<String, HostConfirmation>,
}

/// A host's confirmation that it has reread its keys at the request of `etcdctl`. Only the first
/// confirmation is kept, so that later key changes do not prolong the wait.
struct HostConfirmation {
    /// The store index of the keys that the host had read.
    index: u64,
    /// The store index that the host had applied when it confirmed.
    applied_index: Option<u64>,
    /// Whether the host has applied the keys at `index` by now.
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
            starts: BTreeMap::new(),
        }
    }

    /// Reads the keys that each host's hook watches, and stores their index and digest as the state
    /// to wait for. Each set of keys is read only once.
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

    /// Looks up the index of the last change to the watched keys, if the change history tracks
    /// them, and stores it in `self.changes`.
    ///
    /// Call this after [`WaitTargets::read`].
    pub(super) async fn read_changes(&mut self, session: &Session, overview: &Overview) {
        for rollout in &overview.rollouts {
            for host in &rollout.hosts {
                let subjects = self.list_subjects(rollout, host);
                // Query the change history only if there is no other way to tell whether the host
                // is up to date. That is the case if the host or cluster is too old to confirm it
                // (`lacks_rule`), and this user cannot see the digest of the host's keys (`state`).
                if host.lacks_rule
                    && host.state.is_empty()
                    && let Some([(index, _), _]) = self.states.get(&subjects)
                    && let Entry::Vacant(entry) = self.changes.entry(subjects)
                {
                    let keys =
                        Vec::from_iter(entry.key().iter().map(|subject| subject.key.clone()));
                    let change = find_change(session, rollout.group.api, &keys, *index).await;

                    // Ignore `change` if its history entry is incomplete, because it might not be
                    // the latest change to these keys. The hosts must then apply `index` instead.
                    entry.insert(
                        change
                            .filter(|change| !change.is_partial)
                            .map(|change| change.index),
                    );
                }
            }
        }
    }

    /// Lists the rollouts that still need a probe: a request that their hosts reread their hook
    /// files and keys.
    ///
    /// Returns an empty list if `has_shared_queue` is false. The cluster version is then below 5,
    /// and does not support probes.
    pub(super) fn list_unprobed(&self, overview: &Overview) -> Vec<Group> {
        let groups = overview.rollouts.iter().map(|rollout| &rollout.group);
        let is_due =
            |group: &&Group| self.first.has_shared_queue && !self.probes.contains_key(*group);
        groups.filter(is_due).cloned().collect()
    }

    /// Records which hosts have answered each rollout's probe. A probe asks the hosts to reread
    /// their hook files and keys.
    ///
    /// `probed` lists the rollouts for which a new probe was just sent.
    pub(super) fn observe(&mut self, overview: &Overview, probed: &[Group]) {
        let mut known = std::mem::take(&mut self.probes);
        for rollout in &overview.rollouts {
            let new = probed.contains(&rollout.group).then(|| RolloutProbe {
                number: rollout.probe,
                hosts: BTreeMap::new(),
            });

            // If the saved probe has a higher number than the cluster's latest probe, it was lost
            // in a restore from backup. Drop it, so that the next poll sends a new probe.
            let old = known.remove(&rollout.group);
            let Some(mut probe) = new.or(old.filter(|old| old.number <= rollout.probe)) else {
                continue;
            };

            for host in rollout
                .hosts
                .iter()
                .filter(|host| host.confirmed >= probe.number)
            {
                let confirmation =
                    probe
                        .hosts
                        .entry(host.name.clone())
                        .or_insert(HostConfirmation {
                            index: host.index,
                            applied_index: host.applied_index,
                            has_applied: false,
                        });
                let has_advanced = host.applied_index > confirmation.applied_index
                    && host.applied_index >= Some(confirmation.index);
                confirmation.has_applied |= !host.is_held() && (is_settled(host) || has_advanced);
            }
            self.probes.insert(rollout.group.clone(), probe);
        }
    }

    /// Stores the hook statuses from the coordinator, and decides whether to stop waiting for hosts
    /// that no longer report. Call this after [`WaitTargets::observe`].
    ///
    /// With `needs_rollout`, a hook without `rollout` cannot stand in for silent hosts.
    pub(super) fn observe_hooks(
        &mut self,
        overview: &Overview,
        progress: ChangeProgress,
        needs_rollout: bool,
    ) {
        self.hooks = progress.hooks;
        self.lacks_reports = progress.lacks_reports;

        let has_passed_in_rollout = overview.rollouts.iter().any(|rollout| {
            rollout
                .hosts
                .iter()
                .any(|host| !host.is_drained && self.has_passed(rollout, host))
        });
        let has_passed_elsewhere = !needs_rollout
            && list_unregistered(overview, &self.hooks)
                .iter()
                .any(|hook| hook.stage == HookStage::Applied);

        // Once any host has applied the keys successfully, stop waiting for the hosts that no
        // longer report.
        self.left_out.clear();
        if (has_passed_in_rollout || has_passed_elsewhere) && !self.lacks_reports {
            let silent = self
                .hooks
                .iter()
                .filter(|hook| hook.stage == HookStage::Silent);
            self.left_out.extend(silent.cloned());
        }
    }

    /// Returns whether `host` has stopped reporting, and so is no longer waited for. Always false
    /// for the host that halted the rollout.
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

    /// Lists the hooks that are pending or have failed, except those that take part in a rollout in
    /// `overview`.
    pub(super) fn list_unfinished_hooks(&self, overview: &Overview) -> Vec<&HookResult> {
        let mut hooks = list_unregistered(overview, &self.hooks);
        hooks.retain(|hook| {
            // If a host has stopped reporting, count its hook as pending while `etcdctl` is still
            // waiting for that host.
            let is_missed = hook.stage == HookStage::Silent && !self.left_out.contains(hook);
            is_missed || is_unfinished(hook.stage)
        });
        hooks
    }

    /// Returns whether `host` still has to apply the keys or become healthy. Returns false for a
    /// drained host, and for a host that is skipped because it has stopped reporting.
    pub(super) fn is_pending(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        !self.has_passed(rollout, host) && !host.is_drained && !self.is_left_out(rollout, host)
    }

    /// Returns whether a host reports that it cannot start applying the keys, for example because
    /// its `verify` fails even before the change.
    pub(super) fn is_unable(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        let cannot_begin = host.phase == Phase::Waiting && host.reason.is_some();
        self.first.has_coordinator && cannot_begin && !self.is_unconfirmed(rollout, host)
    }

    fn has_passed(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        self.has_applied(rollout, host)
            && !host.owes_restart()
            && host.service_fault.is_none()
            && !has_halted_by_loss(rollout, host)
    }

    /// Returns whether the rollout is continuing without `host` after that host failed to apply the
    /// keys.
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

        // This host has failed, and the rollout has skipped it. Return false if the host has since
        // been queued for another attempt, which does not clear `set_aside`.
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
            return self
                .find_confirmation(rollout, host)
                .is_some_and(|confirmation| confirmation.has_applied);
        }
        let Some((index, state)) = self.find_state(rollout, host) else {
            return false;
        };

        let target_index = self.find_changed(rollout, host).unwrap_or(*index);
        let has_reached_index = host.applied_index >= Some(target_index);
        if host.state.is_empty() {
            // The digest of the host's keys is hidden from this user, so rely on the index.
            has_reached_index && is_settled(host)
        } else if host.state == *state {
            // The host has the expected values. Ignore its index, which can lag because the host
            // sees only changes to the keys that it watches.
            is_settled(host)
        } else {
            has_reached_index
        }
    }

    /// Returns whether etcdctl is still waiting for `host` to confirm that it has reread its keys
    /// and hook file. etcdctl waits only if the host supports this confirmation and is not drained.
    pub(super) fn is_unconfirmed(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        self.can_confirm(host)
            && !host.is_drained
            && self.find_confirmation(rollout, host).is_none()
    }

    /// Returns whether a halt blocks hosts from applying the keys that this command waits for.
    /// Returns false if the failed host is about to retry.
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

        let is_blocked = |host: &ListedHost| {
            let is_stopped = matches!(host.waits_for, Some(Obstacle::Halted { .. }))
                || (host.name == halt.host && host.phase.is_failure())
                || has_halted_by_loss(rollout, host);
            if is_stopped && self.find_confirmation(rollout, host).is_some() {
                return true;
            }
            if halt.is_of_file {
                return false;
            }

            self.find_state(rollout, host)
                .is_some_and(|(index, state)| {
                    halt.state == *state
                        || halt.index >= self.find_changed(rollout, host).unwrap_or(*index)
                })
        };

        let hosts = || rollout.hosts.iter();
        let are_all_drained = hosts().all(|host| host.is_drained);
        !hosts().any(is_retrying)
            && hosts()
                .any(|host| (are_all_drained || self.is_pending(rollout, host)) && is_blocked(host))
    }

    /// Returns an explanation if the rollout looks complete, but the hosts do not run the values
    /// that this command waits for. This happens if those values were reverted, or were replaced
    /// after a failure.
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

        // Reread the keys to confirm that they have changed during the wait. The host's digest of
        // its keys is not enough evidence, because the host could watch different keys, or the
        // digest could be hidden from this user.
        let current = read_keys(client, &self.list_subjects(rollout, host)).await?;
        let has_changed = self
            .find_state(rollout, host)
            .is_some_and(|(_, state)| current.iter().all(|(_, digest)| digest != state));
        Ok(has_changed.then(|| format!("{}: {cause}", describe(&rollout.group))))
    }

    /// Returns an explanation if a change that was in progress when the wait began has since been
    /// undone. The rollouts need not show that, because another hook may have failed the change.
    pub(super) async fn find_undone_change(
        &self,
        client: &Client,
    ) -> Result<Option<String>, RecordError> {
        for (&api, start) in &self.starts {
            let Some(&oldest) = start.open_changes.iter().min() else {
                continue;
            };
            let mut query = HistoryQuery {
                api: Some(api),
                ..HistoryQuery::default()
            };

            loop {
                let page = client.fetch_history(&query).await?;
                if let Some(undo) = describe_undo(&page.changes, &start.open_changes) {
                    return Ok(Some(undo));
                }
                match page.changes.last() {
                    Some(last) if page.more && last.id > oldest => query.before = Some(last.id),
                    Some(_) | None => break,
                }
            }
        }
        Ok(None)
    }

    fn suspect_reversal(&self, rollout: &ListedRollout, host: &ListedHost) -> Option<String> {
        let first = self
            .first
            .rollouts
            .iter()
            .find(|initial| initial.group == rollout.group)?;
        let target = self.find_state(rollout, host);
        let (index, state) = target.filter(|(_, state)| host.state != *state)?;

        if let Some(halt) = &rollout.ended_halt
            && rollout.ended_halt != first.ended_halt
            && (halt.state == *state || halt.index >= *index)
        {
            let host = to_line(&halt.host);
            let reason = to_line(&halt.reason);
            return Some(format!(
                "failed on {host}: {reason}; the keys have changed since"
            ));
        }

        if host.state.is_empty() {
            return Some("the keys have changed during the wait".to_owned());
        }
        let had_same_state = |old: &ListedHost| old.index < *index && old.state == host.state;
        let is_reverted = first.hosts.iter().any(had_same_state);
        is_reverted.then(|| "the keys were changed back".to_owned())
    }

    fn can_confirm(&self, host: &ListedHost) -> bool {
        self.first.has_shared_queue && !host.lacks_rule
    }

    fn find_confirmation(
        &self,
        rollout: &ListedRollout,
        host: &ListedHost,
    ) -> Option<&HostConfirmation> {
        self.probes.get(&rollout.group)?.hosts.get(&host.name)
    }

    fn find_state(&self, rollout: &ListedRollout, host: &ListedHost) -> Option<&(u64, String)> {
        let [textual, exact] = self.states.get(&self.list_subjects(rollout, host))?;
        let mut halts = rollout.halt.iter().chain(&rollout.ended_halt);
        let has_copies = host.state == exact.1 || halts.any(|halt| halt.state == exact.1);
        Some(if has_copies { exact } else { textual })
    }

    fn find_changed(&self, rollout: &ListedRollout, host: &ListedHost) -> Option<u64> {
        let index = self.changes.get(&self.list_subjects(rollout, host))?;
        if host.lacks_rule { *index } else { None }
    }

    /// Lists the keys that `host` must apply before this command stops waiting. Normally, these are
    /// all the keys that the host's hook watches.
    ///
    /// If the user may not read all of them, lists only the keys at or below the prefixes that the
    /// user has named (`self.prefixes`).
    fn list_subjects(&self, rollout: &ListedRollout, host: &ListedHost) -> Vec<Subject> {
        let group = &rollout.group;
        let others = rollout
            .keys
            .iter()
            .filter(|key| **key != group.key && !host.lacks_rule);
        let mut keys = Vec::from_iter([&group.key].into_iter().chain(others));

        // The cluster blanks `host.state`, the digest of the hook's keys, unless the user is
        // allowed to read all of them.
        let is_digest_hidden = rollout.hosts.iter().any(|host| host.state.is_empty());
        if is_digest_hidden {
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

/// Returns whether `host` has applied its latest change, and neither holds nor waits for a turn.
fn is_settled(host: &ListedHost) -> bool {
    // Check `has_turn` too, because `Applied` can be stale after a restore from backup. The cluster
    // then sets `has_turn` until the host reports again.
    host.phase == Phase::Applied && !host.has_turn && host.waits_for.is_none()
}

/// Returns whether the rollout halted because a service on `host` went down, even if that service
/// has since recovered.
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

async fn read_keys(client: &Arc<Client>, subjects: &[Subject]) -> Result<[(u64, String); 2], Exit> {
    // Without keys, there is nothing to wait for. Return index 0, which every host has already
    // reached.
    if subjects.is_empty() {
        return Ok(Default::default());
    }
    let state = read_state(client, subjects).await;
    state.map_err(|error| Exit::refused(error.to_string()))
}

/// Describes an entry of `history` that undoes one of the `awaited` changes, and is not awaited itself.
fn describe_undo(history: &[HistoryEntry], awaited: &[u64]) -> Option<String> {
    // Do not rely on `undone_by`, which is set only after the leader has processed the undo.
    for entry in history {
        if let Some(id) = entry.undoes
            && awaited.contains(&id)
            && !awaited.contains(&entry.id)
        {
            return Some(format!("change {id} was undone by change {}", entry.id));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undo_counts_before_the_leader_has_processed_it() {
        let history = [(8, Some(7)), (7, None), (6, None)].map(|(id, undoes)| HistoryEntry {
            id,
            undoes,
            ..HistoryEntry::default()
        });

        assert_eq!(
            describe_undo(&history, &[7]).as_deref(),
            Some("change 7 was undone by change 8")
        );
        assert_eq!(describe_undo(&history, &[6]), None);
        assert_eq!(describe_undo(&history, &[7, 8]), None);
    }
}
