//! Delays further turns in a rollout while a service is down on a host that has already applied the
//! change. Turns that may repair a host are still allowed.

use super::blocker::Blocker;
use super::disruption::{Disruption, Hook, Rank, Waiter};
use super::safety::Safety;
use crate::fleet::rollout::coordinator::watch::find_doubt;
use crate::fleet::rollout::state::{Availability, Health};

impl<'a> Safety<'a> {
    /// Returns a reason for `waiter` to wait if a service is down on a host that has already
    /// applied the change. Turns that may repair a service, such as a return to known-good values,
    /// are exempt.
    pub(super) fn check_updated_hosts(&self, waiter: &Waiter<'a>) -> Option<Blocker> {
        let Hook {
            group,
            rollout,
            participant,
        } = waiter.planned.hook?;
        if waiter.planned.was_down || waiter.has_turn() {
            return None;
        }
        if waiter.rank == Rank::Down {
            return self.check_repair(&waiter.planned);
        }

        let find_loss = || {
            rollout.participants.iter().find_map(|(host, updated)| {
                let (key, health) = find_doubt(self.state, host, updated)?;
                Some(Blocker::LostService {
                    host: host.clone(),
                    key: key.to_owned(),
                    health,
                })
            })
        };
        let loss = self
            .losses
            .borrow_mut()
            .entry(group)
            .or_insert_with(find_loss)
            .clone()?;

        // A service is down, or may be down, on a host that has applied the change. Block further
        // turns, but let a host go back to known-good values. Those must differ from the values
        // that the failing host runs.
        let wanted = participant.wanted()?;
        let is_undo = rollout.is_known_good(wanted)
            && !rollout
                .participants
                .get(loss.host()?)?
                .has_passed_with(wanted);
        (!is_undo).then_some(loss)
    }

    /// Decides whether a host that has queue priority because of a service failure (`Rank::Down`)
    /// must still wait. `planned` is that host's requested turn.
    ///
    /// - If a service that the hook affects on that host is still down, returns `None`, because the
    ///   change may repair it.
    /// - If none is down any more, returns a blocker if the same change has already broken a
    ///   service on another host.
    fn check_repair(&self, planned: &Disruption<'a>) -> Option<Blocker> {
        let Hook {
            rollout,
            participant,
            ..
        } = planned.hook?;
        if self.state.availability(planned.host, &participant.hook) != Availability::Up {
            return None;
        }

        let wanted = participant.wanted()?;
        let wants_other_values = !participant.has_passed_with(wanted);

        rollout.others(planned.host).find_map(|(host, updated)| {
            // Check whether `host` has applied the change that `planned.host` wants. For a change
            // of keys, compare only the values, because the rendered files may differ between
            // hosts. For any other change, such as a local edit, compare the rendered files and
            // hook settings too.
            let passed = updated.passed.as_ref()?;
            let has_change =
                passed.is_like(wanted) || wants_other_values && passed.has_values_of(wanted);
            let (key, health) = find_doubt(self.state, host, updated)?;

            (has_change && health == Health::Failed).then(|| Blocker::LostService {
                host: host.clone(),
                key: key.to_owned(),
                health,
            })
        })
    }
}
