//! Limits the work of a routine step to its own rollout.
//!
//! Each hook of a host has a rollout, and sends a few steps for a change. If each step examined all
//! rollouts, a change would take time in proportion to the square of its hooks.

use oxetcd_fleet::rollout::state::{FleetState, Rollout};
use oxetcd_fleet::rollout::{Change, FleetRequest, Group, RolloutStep};

/// The rollouts whose progress a decision records. The next tick examines the others.
///
/// Whatever may forbid a turn in another rollout, such as a lost service, is recorded for all rollouts in any case.
#[derive(Clone, Copy)]
pub(super) enum Focus<'a> {
    All,
    /// The rollout of a hook that has sent a step other than a failure.
    Only(&'a Group),
}

impl<'a> Focus<'a> {
    pub(super) fn of(request: Option<&'a FleetRequest>) -> Self {
        if let Some(FleetRequest::Change(change)) = request
            && let Change::Step { group, request, .. } = &**change
            && !matches!(request.step, RolloutStep::Failed { .. })
        {
            return Self::Only(group);
        }
        Self::All
    }

    pub(super) fn includes(self, group: &Group) -> bool {
        match self {
            Self::All => true,
            Self::Only(own) => own == group,
        }
    }

    pub(super) fn list_rollouts(
        self,
        state: &FleetState,
    ) -> impl Iterator<Item = (&Group, &Rollout)> + use<'_> {
        let (all, own) = match self {
            Self::All => (Some(&state.rollouts), None),
            Self::Only(group) => (None, state.rollouts.get_key_value(group)),
        };
        all.into_iter().flatten().chain(own)
    }
}
