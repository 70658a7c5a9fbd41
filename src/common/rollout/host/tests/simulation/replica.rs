//! The records, with the rules that change them. It stands in for the log and the members.

use oxetcd_fleet::rollout::state::{FleetState, Priority, RecordTable, Rollout};
use oxetcd_fleet::rollout::{
    ChangeOutcome, FleetRequest, Group, ListAnnounced, Overview, OwnRecords, QueueStatus, Refusal,
    Response,
};

use crate::coordinator::{Coordinator, Observations, Queue, confirm_repetition};

/// The replicated records.
#[derive(Clone, Debug)]
pub(super) enum Replica {
    /// The records without their encoding, which would take most of a run's time.
    Decoded(FleetState),
    /// The records as the members store them.
    Encoded(RecordTable),
}

/// A decision that is not committed yet.
pub(super) struct Proposal {
    pub(super) response: Response,
    /// The records after the commit, or none if they stay as they are.
    pub(super) replica: Option<Replica>,
    pub(super) required_announcements: Vec<String>,
    /// The ID of the change that the same entry undoes.
    pub(super) undo: Option<u64>,
}

/// The queue as a member computes it from its records.
pub(super) struct MemberView<'a> {
    state: &'a FleetState,
    queue: Queue<'a>,
}

impl Replica {
    pub(super) fn new() -> Self {
        Self::Decoded(FleetState::default())
    }

    pub(super) fn state(&self) -> &FleetState {
        match self {
            Self::Decoded(state) => state,
            Self::Encoded(table) => table.state(),
        }
    }

    pub(super) fn revision(&self) -> u64 {
        self.state().revision
    }

    /// Decides a request or, without one, handles a timer tick.
    pub(super) fn decide(
        &self,
        coordinator: &mut Coordinator,
        observed: &Observations<'_>,
        request: Option<&FleetRequest>,
    ) -> Result<Proposal, Refusal> {
        let before = self.state();
        if let Some(request) = request
            && let Some(response) = confirm_repetition(before, observed.history, request)
        {
            return Ok(Proposal {
                response,
                replica: None,
                required_announcements: Vec::new(),
                undo: None,
            });
        }

        let decision = coordinator.decide(before, observed, request)?;
        Ok(Proposal {
            response: decision.response,
            replica: decision.state.map(|state| self.store(state)),
            required_announcements: decision.required_announcements,
            undo: decision.undo,
        })
    }

    /// Prepares a restored backup, whose keys continue at this index.
    pub(super) fn recover(&mut self, index: u64) {
        match self {
            Self::Decoded(state) => state.recover(index, index),
            Self::Encoded(table) => table.recover(index, index),
        }
    }

    pub(super) fn own(&self, host: &str) -> OwnRecords {
        self.state().own(host)
    }

    /// Returns whether an operator has released a host, or none if the host is not registered.
    pub(super) fn is_released(&self, host: &str, group: &Group) -> Option<bool> {
        Some(self.state().participant(host, group)?.priority == Priority::Released)
    }

    /// Returns the host and the values of a rollout's halt, unless that halt concerns only a hook file.
    pub(super) fn find_halt(&self, group: &Group) -> Option<(String, String)> {
        let halt = self.state().rollouts.get(group)?.active_halt()?;
        (!halt.is_of_file).then(|| (halt.host.clone(), halt.view.state.clone()))
    }

    pub(super) fn find_outcome(&self, change: u64) -> Option<&ChangeOutcome> {
        Some(&self.state().changes.get(&change)?.outcome)
    }

    pub(super) fn view<'a>(&'a self, list_announced: ListAnnounced<'a>) -> MemberView<'a> {
        let state = self.state();
        let queue = Queue::new(state, list_announced);
        MemberView { state, queue }
    }

    fn store(&self, state: FleetState) -> Self {
        let Self::Encoded(before) = self else {
            return Self::Decoded(state);
        };

        let mut table = before.clone();
        assert!(table.apply(&before.diff(&state)));
        assert_eq!(*table.state(), state, "the documents hold the whole state");
        Self::Encoded(table)
    }
}

impl MemberView<'_> {
    /// Returns the status of a hook.
    pub(super) fn queue_status(&self, host: &str, group: &Group) -> QueueStatus {
        let rollout = self.state.rollouts.get(group);
        let participant = self.state.participant(host, group);
        let last_good = participant.and_then(|participant| rollout?.find_last_good(participant));
        QueueStatus {
            last_good: last_good.cloned(),
            proven: rollout
                .and_then(Rollout::find_proven)
                .map(|view| view.state.clone()),
            ..self.queue.queue_status(host, Some(group))
        }
    }

    /// Returns what `etcdctl rollout status` shows.
    pub(super) fn overview(&self) -> Overview {
        self.queue.overview()
    }
}
