//! Delays further turns in a rollout while a service is down on a host that has already applied the
//! change. Turns that may repair a host are still allowed.

use oxetcd_fleet::rollout::state::{Availability, Health};

use super::blocker::Blocker;
use super::disruption::{Disruption, Hook, Rank, Waiter};
use super::safety::Safety;
use crate::coordinator::watch::find_doubt;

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
        if waiter.planned.was_down || waiter.planned.has_turn() {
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

        // Let this host go back to known-good values despite the other host's failure. Keep waiting
        // if the failing host uses the same values, because they could be the cause.
        let wanted = participant.wanted()?;
        let is_undo = rollout.is_known_good(wanted)
            && !rollout
                .participants
                .get(loss.host()?)?
                .has_passed_with(wanted);
        (!is_undo).then_some(loss)
    }

    /// Checks a host that was moved up the queue because its service was down.
    ///
    /// Returns a blocker if the host's services have since recovered, and the change that it wants
    /// to apply has broken another host.
    fn check_repair(&self, planned: &Disruption<'a>) -> Option<Blocker> {
        let Hook {
            rollout,
            participant,
            ..
        } = planned.hook?;
        // Allow the turn while any service that the hook affects is still down, because the change
        // may repair it.
        if self.state.availability(planned.host, &participant.hook) != Availability::Up {
            return None;
        }

        let wanted = participant.wanted()?;
        let wants_other_values = !participant.has_passed_with(wanted);

        // This host's services are up, so the change is not urgent. Delay the turn if the same
        // change has broken another host.
        rollout.others(planned.host).find_map(|(host, updated)| {
            let passed = updated.installed.passed.as_ref()?;
            // Check whether `host` has applied the same change. If the change alters key values,
            // compare only those, because rendered files can differ between hosts. Otherwise, also
            // compare the files and hook settings (`is_like`).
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
