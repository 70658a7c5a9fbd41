//! Converts the hosts' confirmations of the present keys into the results that a verdict goes by.
//!
//! A job needs this if the leader records no outcome for it, as for `rollout wait`, a restart, or an
//! apply that changes no key. It sends a *probe*, which asks each host to reread its keys and hook
//! file, and to confirm that it is up to date.

mod confirmation;
mod reversals;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use oxetcd_fleet::rollout::{
    ChangeProgress, Group, HookResult, HookStage, KeyScope, ListedBlocker, ListedHalt, ListedHost,
    ListedRollout, Obstacle, Overview, Phase,
};

pub use self::confirmation::KeysVersion;
use self::confirmation::{Confirmation, is_settled};
pub use self::reversals::Reversal;

/// The longest wait for the failed host to reread its hook file, whose correction may end a halt.
const CONFIRMATION_MAX: Duration = Duration::from_secs(15);

/// The keys that were present when a wait began, and the hosts that have confirmed them.
#[derive(Default)]
pub struct AwaitedKeys {
    /// The prefixes that the user has named. They limit the wait if the user may not read all keys of a hook.
    prefixes: Vec<String>,
    /// Whether only a host in a rollout can stand in for silent hosts.
    needs_rollout: bool,
    /// The rollouts from before any of `versions` was read.
    first: Overview,
    /// The version that the hosts must apply, for each set of watched keys.
    pub versions: BTreeMap<KeyScope, KeysVersion>,
    /// The selected rollouts at the last poll.
    pub overview: Overview,
    /// The member's results of the selected hooks at the last poll.
    pub present: ChangeProgress,
    probes: BTreeMap<Group, Probe>,
    /// Whether some host has passed, so that silent hosts are no longer waited for.
    excuses_silence: bool,
}

struct Probe {
    number: u64,
    hosts: BTreeMap<String, Confirmation>,
}

/// The progress of the present keys at one poll.
#[derive(Clone, Debug, Default)]
pub struct KeysProgress {
    pub(super) results: Vec<HookResult>,
    pub(super) is_halted: bool,
    /// Whether the host of each halt is still rolling back, or has yet to reread its hook file.
    pub(super) awaits_failed_host: bool,
    /// Whether the rollouts have gone on without each unfinished host.
    pub(super) has_only_faulty_hosts: bool,
    pub(super) has_skipped_all: bool,
    /// Whether the member lacks reports that may have further hooks, or edited ones.
    pub may_miss_hook: bool,
}

impl AwaitedKeys {
    pub fn new(prefixes: Vec<String>, needs_rollout: bool, first: Overview) -> Self {
        Self {
            prefixes,
            needs_rollout,
            overview: first.clone(),
            first,
            ..Self::default()
        }
    }

    /// Lists the sets of keys that the caller must read, and add to `versions`.
    pub fn list_unread(&self) -> BTreeSet<KeyScope> {
        let scopes = self
            .list_hosts()
            .map(|(rollout, host)| self.to_scope(rollout, host));
        scopes
            .filter(|scope| !self.versions.contains_key(scope))
            .collect()
    }

    /// Lists the rollouts that the next poll must probe.
    pub fn list_unprobed(&self) -> Vec<Group> {
        let groups = self.overview.rollouts.iter().map(|rollout| &rollout.group);
        groups
            .filter(|group| !self.probes.contains_key(group))
            .cloned()
            .collect()
    }

    /// Records a poll, which has probed the rollouts of [`Self::list_unprobed`].
    pub fn observe(&mut self, overview: Overview, present: ChangeProgress) {
        let probed = self.list_unprobed();
        let mut known = std::mem::take(&mut self.probes);

        for rollout in &overview.rollouts {
            let mut probe = match known.remove(&rollout.group) {
                Some(probe) if probe.number <= rollout.probe => probe,
                None if probed.contains(&rollout.group) => Probe {
                    number: rollout.probe,
                    hosts: BTreeMap::new(),
                },
                // The rollout is new, or a restore has lost its probe.
                Some(_) | None => continue,
            };

            for host in &rollout.hosts {
                let earlier = probe.hosts.remove(&host.name);
                let confirmation = if host.confirmed >= probe.number {
                    Some(Confirmation::advance(earlier, host))
                } else {
                    earlier
                };
                probe
                    .hosts
                    .extend(confirmation.map(|found| (host.name.clone(), found)));
            }
            self.probes.insert(rollout.group.clone(), probe);
        }

        self.overview = overview;
        self.present = present;
        self.excuses_silence = self.has_passed_anywhere() && !self.present.lacks_reports;
    }

    /// Summarizes the last poll. `waited` is the time since the first one.
    pub fn to_progress(&self, waited: Duration) -> KeysProgress {
        let is_settling = |rollout: &ListedRollout| {
            find_failed_host(rollout).is_some_and(|host| {
                let may_be_corrected =
                    waited < CONFIRMATION_MAX && self.is_unconfirmed(rollout, host);
                host.phase == Phase::RollingBack || may_be_corrected
            })
        };
        let are_left_behind = self.list_hosts().all(|(rollout, host)| {
            !self.is_pending(rollout, host) || self.is_left_behind(rollout, host)
        });
        let hooks = &self.present.hooks;

        KeysProgress {
            results: self.list_results(),
            is_halted: self.list_halted().next().is_some(),
            awaits_failed_host: self.list_halted().all(is_settling),
            has_only_faulty_hosts: are_left_behind
                && !self.list_others().any(|hook| self.is_awaited(hook)),
            has_skipped_all: !hooks.is_empty() && hooks.iter().all(|hook| hook.stage.is_left_out()),
            may_miss_hook: self.present.lacks_reports,
        }
    }

    /// Lists the results of all hooks. A silent hook counts as waiting until some host has passed.
    pub fn list_results(&self) -> Vec<HookResult> {
        let mut results = Vec::from_iter(self.list_others().cloned());
        for hook in &mut results {
            if hook.stage == HookStage::Silent && !self.excuses_silence {
                hook.stage = HookStage::Waiting;
            }
        }

        results.extend(self.list_hosts().map(|(rollout, host)| HookResult {
            host: host.name.clone(),
            group: rollout.group.clone(),
            stage: self.rate(rollout, host),
            phase: Some(host.phase),
            reason: host.reason.clone(),
            changed: None,
        }));
        results
    }

    pub fn list_hosts(&self) -> impl Iterator<Item = (&ListedRollout, &ListedHost)> {
        let rollouts = self.overview.rollouts.iter();
        rollouts.flat_map(|rollout| rollout.hosts.iter().map(move |host| (rollout, host)))
    }

    /// Lists the hooks that take part in no rollout.
    pub fn list_others(&self) -> impl Iterator<Item = &HookResult> {
        let hooks = self.present.hooks.iter();
        hooks.filter(|hook| {
            !self
                .list_hosts()
                .any(|(rollout, host)| is_result_of(hook, rollout, host))
        })
    }

    /// Returns whether one of [`Self::list_others`] keeps the wait from succeeding.
    pub fn is_awaited(&self, hook: &HookResult) -> bool {
        let is_missed = hook.stage == HookStage::Silent && !self.excuses_silence;
        is_missed || hook.stage.is_unfinished()
    }

    /// Lists the rollouts whose halt blocks the awaited keys.
    fn list_halted(&self) -> impl Iterator<Item = &ListedRollout> {
        self.overview
            .rollouts
            .iter()
            .filter(|rollout| self.is_halted(rollout))
    }

    /// Returns the progress of `host` with the awaited keys.
    pub fn rate(&self, rollout: &ListedRollout, host: &ListedHost) -> HookStage {
        let cannot_begin = host.phase == Phase::Waiting && host.reason.is_some();

        if host.is_drained {
            HookStage::Drained
        } else if self.is_excused(rollout, host) {
            HookStage::Silent
        } else if self.has_passed(rollout, host) {
            HookStage::Applied
        } else if cannot_begin && !self.is_unconfirmed(rollout, host) {
            HookStage::Unable
        } else if self.is_left_behind(rollout, host) {
            HookStage::Failed
        } else {
            HookStage::Waiting
        }
    }

    /// Returns whether `host` still has to apply the keys, or to become healthy.
    pub fn is_pending(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        self.rate(rollout, host).is_unfinished()
    }

    /// Returns whether `host` has yet to answer the probe, so that its phase may belong to earlier keys.
    pub fn is_unconfirmed(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        !host.is_drained && self.find_confirmation(rollout, host).is_none()
    }

    /// Lists the signs that the hosts of a complete rollout run other values than the awaited ones.
    pub fn list_reversals(&self) -> Vec<Reversal> {
        let find_in = |rollout: &ListedRollout| {
            let first = self
                .first
                .rollouts
                .iter()
                .find(|first| first.group == rollout.group)?;
            let mut counted = rollout
                .hosts
                .iter()
                .filter(|host| !self.rate(rollout, host).is_left_out());

            counted.find_map(|host| {
                let awaited = self.find_version(rollout, host)?;
                Some(Reversal {
                    cause: reversals::find_cause(first, rollout, host, awaited)?,
                    group: rollout.group.clone(),
                    scope: self.to_scope(rollout, host),
                })
            })
        };
        self.overview.rollouts.iter().filter_map(find_in).collect()
    }

    fn has_passed_anywhere(&self) -> bool {
        let in_rollout = self
            .list_hosts()
            .any(|(rollout, host)| !host.is_drained && self.has_passed(rollout, host));
        let elsewhere = self
            .list_others()
            .any(|hook| hook.stage == HookStage::Applied);
        in_rollout || elsewhere && !self.needs_rollout
    }

    fn has_passed(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        self.find_confirmation(rollout, host) == Some(Confirmation::Applied)
            && !host.owes_restart()
            && host.service_fault.is_none()
            && !has_halted_by_loss(rollout, host)
    }

    /// Returns whether `host` is silent, and no longer waited for. The host of a halt always counts.
    fn is_excused(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        let mut hooks = self.present.hooks.iter();
        let is_silent =
            hooks.any(|hook| hook.stage == HookStage::Silent && is_result_of(hook, rollout, host));
        self.excuses_silence && is_silent && find_failed_host(rollout) != Some(host)
    }

    /// Returns whether the rollout goes on without `host`, which has failed with the awaited keys.
    fn is_left_behind(&self, rollout: &ListedRollout, host: &ListedHost) -> bool {
        let (None, Some(confirmation)) = (&rollout.halt, self.find_confirmation(rollout, host))
        else {
            return false;
        };

        if host.set_aside.is_none() {
            let stays_down = host.service_fault.iter().any(|fault| fault.is_final);
            return stays_down && is_settled(host) && confirmation == Confirmation::Applied;
        }

        // A host stays set aside while it queues for another attempt.
        let is_queued = host.waits_for.is_some() && !awaits_retry(host);
        !is_queued && host.phase != Phase::RollingBack
    }

    fn is_halted(&self, rollout: &ListedRollout) -> bool {
        let Some(halt) = &rollout.halt else {
            return false;
        };

        let is_retrying = find_failed_host(rollout).is_some_and(|host| {
            let is_queued = !matches!(host.waits_for, None | Some(Obstacle::Halted { .. }));
            host.phase == Phase::Changing || is_queued
        });
        let is_blocked = |host: &ListedHost| {
            let is_stopped = matches!(host.waits_for, Some(Obstacle::Halted { .. }))
                || (host.name == halt.host && host.phase.is_failure())
                || has_halted_by_loss(rollout, host);
            let has_confirmed = self.find_confirmation(rollout, host).is_some();
            let have_keys_failed = self
                .find_version(rollout, host)
                .is_some_and(|version| version.is_covered_by(halt));
            is_stopped && has_confirmed || have_keys_failed && !halt.is_of_file
        };

        let are_all_drained = rollout.hosts.iter().all(|host| host.is_drained);
        let mut awaited = rollout
            .hosts
            .iter()
            .filter(|host| are_all_drained || self.is_pending(rollout, host));
        !is_retrying && awaited.any(is_blocked)
    }

    fn find_confirmation(
        &self,
        rollout: &ListedRollout,
        host: &ListedHost,
    ) -> Option<Confirmation> {
        let probe = self.probes.get(&rollout.group)?;
        probe.hosts.get(&host.name).copied()
    }

    fn find_version(&self, rollout: &ListedRollout, host: &ListedHost) -> Option<&KeysVersion> {
        self.versions.get(&self.to_scope(rollout, host))
    }

    /// Lists the keys that `host` must apply before this command stops waiting. Normally, these are
    /// all the keys that the host's hook watches.
    ///
    /// If the user may not read all of them, lists only the keys at or below the prefixes that the
    /// user has named (`self.prefixes`).
    fn to_scope(&self, rollout: &ListedRollout, host: &ListedHost) -> KeyScope {
        let group = &rollout.group;
        let others = rollout.keys.iter().filter(|key| **key != group.key);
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

        KeyScope {
            api: group.api,
            keys: keys.into_iter().cloned().collect(),
            recursive: host.recursive,
        }
    }
}

/// Returns whether a host has failed and is waiting to retry, while the rollout continues without
/// it.
pub fn awaits_retry(host: &ListedHost) -> bool {
    host.blocker
        .as_ref()
        .is_some_and(|blocker| blocker.kind == ListedBlocker::SET_ASIDE)
}

/// Returns whether the rollout halted because a service on `host` went down, even if that service
/// has since recovered.
pub fn has_halted_by_loss(rollout: &ListedRollout, host: &ListedHost) -> bool {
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

/// Returns the host that has halted `rollout`, unless it is drained.
fn find_failed_host(rollout: &ListedRollout) -> Option<&ListedHost> {
    let halt = rollout.halt.as_ref()?;
    let mut hosts = rollout.hosts.iter();
    hosts.find(|host| host.name == halt.host && !host.is_drained)
}

fn is_result_of(hook: &HookResult, rollout: &ListedRollout, host: &ListedHost) -> bool {
    hook.host == host.name && hook.group == rollout.group
}
