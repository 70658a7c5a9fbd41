//! Handles rollout requests from "bystanders": hosts that are enrolled as clients, not as workers
//! or members. Their hooks take no turns and cannot halt other hosts, so their state is not
//! replicated.

use std::collections::BTreeMap;
use std::sync::Mutex;

use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::rollout::change::{ROLLOUTS_OF_HOST_MAX, check_step};
use oxetcd_fleet::rollout::{
    Condition, Group, Obstacle, Phase, Refusal, Request, Response, RolloutStep, Verdict, View,
};
use oxetcd_store::Store;

/// The hooks of each client, such as a CI machine or a laptop, by the client's name.
///
/// They remember which values have failed. Without that, a hook would apply and roll back those
/// values forever.
#[derive(Default)]
pub(in crate::service) struct Bystanders(Mutex<BTreeMap<String, Client>>);

/// The hooks of one client, with the revisions by which a delayed request is recognized.
struct Client {
    /// The number of changes to `hooks`, plus one.
    revision: u64,
    /// The revision at which a hook last left.
    removed: u64,
    hooks: BTreeMap<Group, Hook>,
}

#[derive(Clone, PartialEq)]
struct Hook {
    /// The client's revision at the last change of this hook.
    revision: u64,
    phase: Phase,
    /// The version of the keys that `phase` is about.
    view: View,
    failure: Option<Failure>,
}

/// The newest version of the keys with which a hook has failed.
#[derive(Clone, PartialEq)]
struct Failure {
    view: View,
    reason: String,
    /// Whether no file was replaced, so that another attempt does no harm.
    is_harmless: bool,
    /// The lowest later index at which the hook has seen other values, or has passed.
    fixed_at: Option<u64>,
}

impl Bystanders {
    /// Handles a rollout request from a hook on a client. Clients do not queue for turns. A client
    /// must wait only if the values that it wants to apply have already failed, on the client
    /// itself or on a host in the rollout.
    pub(super) fn take_step(
        &self,
        store: &Store,
        (group, host): (Group, String),
        request: &Request,
    ) -> Result<Response, Refusal> {
        let mut clients = lock(&self.0);
        if !clients.contains_key(&host) {
            clients.retain(|name, _| is_bystander(store, name));
        }

        let client = clients.entry(host.clone()).or_insert_with(Client::new);
        // Forget past failures when the hook restarts (`seen` is 0), so that an operator can force
        // a retry. `etcdctl rollout resume` has no effect on them, because they are not replicated.
        if request.seen == 0 {
            client.hooks.remove(&group);
        }

        let keys = request.hook.as_ref().map_or(&[][..], |hook| &hook.keys);
        if let RolloutStep::Ask {
            view,
            is_retry: false,
            ..
        } = &request.step
            && let Some(halt) = store.records().find_halt(&group, &host, keys, view)
        {
            return Ok(Response::new(client.revision, Verdict::Wait(halt)));
        }

        let verdict = client.take_step(group, &host, request)?;
        Ok(Response::new(client.revision, verdict))
    }
}

impl Client {
    fn new() -> Self {
        Self {
            revision: 1,
            removed: 0,
            hooks: BTreeMap::new(),
        }
    }

    fn take_step(
        &mut self,
        group: Group,
        host: &str,
        request: &Request,
    ) -> Result<Verdict, Refusal> {
        check_step(&group, host, request)?;
        let known = self.hooks.get(&group);
        let last_change = known.map_or(self.removed, |hook| hook.revision);
        if !(last_change..=self.revision).contains(&request.seen) {
            return Ok(Verdict::Outdated);
        }

        let Some(view) = request.step.view() else {
            if self.hooks.remove(&group).is_some() {
                self.revision += 1;
                self.removed = self.revision;
            }
            return Ok(Verdict::Accepted);
        };
        if known.is_none() && self.hooks.len() >= ROLLOUTS_OF_HOST_MAX {
            return Err(Refusal::TooMany);
        }

        let mut hook = known.cloned().unwrap_or_else(|| Hook::new(view));
        if let Some(failure) = &mut hook.failure {
            failure.note_fix(view);
        }
        let verdict = hook.take_step(host, &request.step);

        // Count each permission as a change, so that it outdates all earlier requests.
        let is_ask = matches!(request.step, RolloutStep::Ask { .. });
        if known != Some(&hook) || is_ask && verdict == Verdict::Accepted {
            self.revision += 1;
            hook.revision = self.revision;
            self.hooks.insert(group, hook);
        }
        Ok(verdict)
    }
}

impl Hook {
    fn new(view: &View) -> Self {
        Self {
            revision: 0,
            phase: Phase::Waiting,
            view: view.clone(),
            failure: None,
        }
    }

    /// Records a step of the hook. Refuses only a request to try values that its last failure blocks.
    fn take_step(&mut self, host: &str, step: &RolloutStep) -> Verdict {
        match step {
            RolloutStep::Ask {
                view,
                condition,
                is_retry,
                ..
            } => {
                // A hook that has no working files to return to can only try the values again.
                let must_retry = *is_retry && *condition != Condition::Working;
                if let Some(failure) = &self.failure
                    && failure.blocks(view)
                    && !must_retry
                {
                    let halt = Obstacle::Halted {
                        host: host.to_owned(),
                        reason: failure.reason.clone(),
                    };

                    if *condition != Condition::Unfinished && !self.has_failed_with(view) {
                        self.enter(Phase::Waiting, view);
                    }
                    return Verdict::Wait(halt);
                }

                self.enter(Phase::Changing, view);
            }
            RolloutStep::Applied { view } => {
                self.refute_failure(view);
                self.enter(Phase::Applied, view);
            }
            RolloutStep::Failed {
                view,
                phase,
                reason,
                ..
            } => {
                // Keep the first report of a failure, because later ones only follow its rollback.
                if !self.has_failed_with(view) {
                    self.record_failure(Failure {
                        view: view.clone(),
                        reason: reason.clone(),
                        is_harmless: *phase == Phase::Rejected,
                        fixed_at: None,
                    });
                }

                self.enter(*phase, view);
            }
            RolloutStep::Unable { .. } | RolloutStep::Leave => {}
        }

        Verdict::Accepted
    }

    fn enter(&mut self, phase: Phase, view: &View) {
        self.phase = phase;
        self.view = view.clone();
    }

    fn has_failed_with(&self, view: &View) -> bool {
        self.phase.is_failure() && self.view.has_values_of(view)
    }

    fn record_failure(&mut self, mut new: Failure) {
        let Some(old) = self.failure.as_mut().filter(|old| old.covers(&new.view)) else {
            new.note_fix(&self.view);
            self.failure = Some(new);
            return;
        };
        if !old.view.has_values_of(&new.view) {
            return;
        }

        // The same values have failed again. Only other directories make that a newer version.
        if old.view.state == new.view.state {
            new.view.index = old.view.index;
        } else {
            new.view.index = new.view.index.max(old.view.index);
        }
        new.fixed_at = old.fixed_at;
        *old = new;
    }

    /// Ends the failure if the hook has passed with the same values after all.
    fn refute_failure(&mut self, passed: &View) {
        let Some(failure) = &mut self.failure else {
            return;
        };
        if failure.fixed_at.is_some() || !failure.view.has_values_of(passed) {
            return;
        }

        if failure.view.state == passed.state {
            self.failure = None;
        } else if passed.index > failure.view.index {
            // The directories were at fault, so the version that had them stays blocked.
            failure.fixed_at = Some(passed.index);
        }
    }
}

impl Failure {
    /// Returns whether the hook must not apply `view`.
    fn blocks(&self, view: &View) -> bool {
        let has_other_files = view.content != self.view.content;
        let may_retry = view.has_values_of(&self.view) && (self.is_harmless || has_other_files);
        self.covers(view) && !may_retry
    }

    /// Returns whether `view` has the failed values, or is older and so may have failed too.
    fn covers(&self, view: &View) -> bool {
        let predates_fix = self.fixed_at.is_none_or(|fix| view.index < fix);
        view.index <= self.view.index || view.has_values_of(&self.view) && predates_fix
    }

    /// Records `view` as the fix if it is later and has other values.
    fn note_fix(&mut self, view: &View) {
        if view.index > self.view.index && !view.has_values_of(&self.view) {
            self.fixed_at = Some(self.fixed_at.map_or(view.index, |fix| fix.min(view.index)));
        }
    }
}

/// Returns whether `name` is an enrolled client, and therefore takes no part in rollouts.
pub(super) fn is_bystander(store: &Store, name: &str) -> bool {
    let host = store.hosts().get(name);
    host.is_some_and(|host| host.enrolment.token.is_none()) && !store.has_member_named(name)
}

#[cfg(test)]
mod tests {
    use oxetcd_base::api::Api;

    use super::*;

    fn view(index: u64, values: &str) -> View {
        View {
            index,
            state: values.to_owned(),
            content: values.to_owned(),
            gap: None,
        }
    }

    fn ask(view: View, condition: Condition, is_retry: bool) -> RolloutStep {
        RolloutStep::Ask {
            view,
            condition,
            is_retry,
            is_overdue: false,
        }
    }

    fn halted() -> Verdict {
        Verdict::Wait(Obstacle::Halted {
            host: "ci".to_owned(),
            reason: "exit 1".to_owned(),
        })
    }

    impl Client {
        /// Returns a client whose hook has failed with the values "bad" at index 5.
        fn after_failure(phase: Phase) -> Self {
            let mut client = Self::new();
            assert_eq!(client.ask(view(5, "bad")), Verdict::Accepted);
            client.send(RolloutStep::Failed {
                view: view(5, "bad"),
                phase,
                reason: "exit 1".to_owned(),
                is_new: false,
            });
            client
        }

        fn ask(&mut self, view: View) -> Verdict {
            self.send(ask(view, Condition::Working, false))
        }

        fn send(&mut self, step: RolloutStep) -> Verdict {
            self.send_with(self.revision, step)
        }

        fn send_with(&mut self, seen: u64, step: RolloutStep) -> Verdict {
            let request = Request {
                seen,
                at_once: 1,
                recursive: true,
                step,
                hook: None,
            };
            self.take_step(Group::new(Api::V2, "/app", "app"), "ci", &request)
                .expect("a valid step")
        }
    }

    #[test]
    fn values_that_were_rolled_back_are_blocked_until_other_values_were_seen() {
        let mut client = Client::after_failure(Phase::RolledBack);
        for blocked in [view(5, "bad"), view(6, "bad"), view(4, "older")] {
            assert_eq!(client.ask(blocked), halted());
        }

        assert_eq!(client.ask(view(7, "good")), Verdict::Accepted);
        assert_eq!(client.ask(view(6, "bad")), halted());
        assert_eq!(client.ask(view(8, "bad")), Verdict::Accepted);
    }

    #[test]
    fn failed_values_are_tried_again_after_a_rejection_or_with_other_files() {
        let mut rejected = Client::after_failure(Phase::Rejected);
        assert_eq!(rejected.ask(view(5, "bad")), Verdict::Accepted);

        let edited = View {
            content: "edited".to_owned(),
            ..view(5, "bad")
        };
        let mut rolled_back = Client::after_failure(Phase::RolledBack);
        assert_eq!(rolled_back.ask(edited), Verdict::Accepted);
    }

    #[test]
    fn a_hook_without_a_way_back_retries_and_its_success_ends_the_failure() {
        let mut client = Client::after_failure(Phase::Failed);
        let retry = |condition| ask(view(5, "bad"), condition, true);
        assert_eq!(client.send(retry(Condition::Working)), halted());
        assert_eq!(client.send(retry(Condition::Unfinished)), Verdict::Accepted);

        client.send(RolloutStep::Applied {
            view: view(5, "bad"),
        });
        assert_eq!(client.ask(view(5, "bad")), Verdict::Accepted);
    }

    #[test]
    fn a_delayed_request_neither_ends_a_failure_nor_registers_a_hook_that_has_left() {
        let passed = || RolloutStep::Applied {
            view: view(5, "bad"),
        };
        let mut client = Client::after_failure(Phase::RolledBack);
        let seen = client.revision;
        assert_eq!(client.send_with(seen - 1, passed()), Verdict::Outdated);
        assert_eq!(client.ask(view(5, "bad")), halted());

        assert_eq!(client.send(RolloutStep::Leave), Verdict::Accepted);
        assert_eq!(client.send_with(seen, passed()), Verdict::Outdated);
    }
}
