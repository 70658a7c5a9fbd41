//! The records of any cluster version, with the rules that change them. It stands in for the log and the members.

use oxetcd_fleet::rollout::legacy::{Rank, Records, TurnQueue};
use oxetcd_fleet::rollout::state::{FleetState, Priority, RecordTable, Rollout};
use oxetcd_fleet::rollout::{
    ChangeOutcome, FleetRequest, Group, ListAnnounced, Overview, OwnRecords, QueueStatus, Refusal,
    Response, Verdict,
};

use crate::coordinator::{Coordinator, Observations, Queue, confirm_repetition};

/// The replicated records.
#[derive(Clone, Debug)]
pub(super) enum Replica {
    Version4(Records),
    Version5(Records),
    /// Cluster version 6 without the encoding of the records, which would take most of a run's time.
    Decoded(FleetState),
    /// Cluster version 6 as the members store it.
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
pub(super) enum MemberView<'a> {
    Version4(&'a Records),
    Version5(&'a Records, TurnQueue<'a>),
    Version6(&'a FleetState, Queue<'a>),
}

impl Replica {
    pub(super) fn new(version: u8) -> Self {
        match version {
            4 => Self::Version4(Records::default()),
            5 => Self::Version5(Records::default()),
            _ => Self::Decoded(FleetState::default()),
        }
    }

    pub(super) fn version(&self) -> u8 {
        match self {
            Self::Version4(_) => 4,
            Self::Version5(_) => 5,
            Self::Decoded(_) | Self::Encoded(_) => 6,
        }
    }

    pub(super) fn revision(&self) -> u64 {
        match self {
            Self::Version4(records) | Self::Version5(records) => records.revision,
            Self::Decoded(state) => state.revision,
            Self::Encoded(table) => table.state().revision,
        }
    }

    /// Decides a request or, without one, handles a timer tick.
    pub(super) fn decide(
        &self,
        coordinator: &mut Coordinator,
        observed: &Observations<'_>,
        request: Option<&FleetRequest>,
    ) -> Result<Proposal, Refusal> {
        let before = match self {
            Self::Version4(records) | Self::Version5(records) => {
                return self.decide_by_legacy_rules(records.clone(), observed, request);
            }
            Self::Decoded(state) => state,
            Self::Encoded(table) => table.state(),
        };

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

    /// Raises the cluster version from 5 to 6.
    pub(super) fn raise_version(&mut self) {
        if let Self::Version5(records) = self {
            let table = records.migrate();
            assert_eq!(table.find_unreadable(), None);
            *self = Self::Decoded(table.state().clone());
        }
    }

    /// Prepares a restored backup, whose keys continue at this index.
    pub(super) fn recover(&mut self, index: u64) {
        match self {
            Self::Version4(records) | Self::Version5(records) => records.recover(index, index),
            Self::Decoded(state) => state.recover(index, index),
            Self::Encoded(table) => table.recover(index, index),
        }
    }

    pub(super) fn own(&self, host: &str) -> OwnRecords {
        match self {
            Self::Version4(records) | Self::Version5(records) => records.own(host),
            Self::Decoded(state) => state.own(host),
            Self::Encoded(table) => table.state().own(host),
        }
    }

    /// Returns whether an operator has released a host, or none if the host is not registered.
    pub(super) fn is_released(&self, host: &str, group: &Group) -> Option<bool> {
        let state = match self {
            Self::Version4(records) | Self::Version5(records) => {
                return Some(records.rollouts.get(group)?.hosts.get(host)?.rank == Rank::Last);
            }
            Self::Decoded(state) => state,
            Self::Encoded(table) => table.state(),
        };
        Some(state.participant(host, group)?.priority == Priority::Released)
    }

    /// Returns the host and the values of a rollout's halt, unless that halt concerns only a hook file.
    pub(super) fn find_halt(&self, group: &Group) -> Option<(String, String)> {
        let state = match self {
            Self::Version4(records) | Self::Version5(records) => {
                let halt = records.rollouts.get(group)?.halt.as_ref()?;
                return halt
                    .ended
                    .is_none()
                    .then(|| (halt.host.clone(), halt.view.state.clone()));
            }
            Self::Decoded(state) => state,
            Self::Encoded(table) => table.state(),
        };

        let halt = state.rollouts.get(group)?.active_halt()?;
        (!halt.is_of_file).then(|| (halt.host.clone(), halt.view.state.clone()))
    }

    pub(super) fn find_outcome(&self, change: u64) -> Option<&ChangeOutcome> {
        Some(&self.state()?.changes.get(&change)?.outcome)
    }

    /// Returns the records of cluster version 6.
    pub(super) fn state(&self) -> Option<&FleetState> {
        match self {
            Self::Version4(_) | Self::Version5(_) => None,
            Self::Decoded(state) => Some(state),
            Self::Encoded(table) => Some(table.state()),
        }
    }

    pub(super) fn view<'a>(&'a self, list_announced: ListAnnounced<'a>) -> MemberView<'a> {
        let state = match self {
            Self::Version4(records) => return MemberView::Version4(records),
            Self::Version5(records) => {
                return MemberView::Version5(records, TurnQueue::new(records, list_announced));
            }
            Self::Decoded(state) => state,
            Self::Encoded(table) => table.state(),
        };
        MemberView::Version6(state, Queue::new(state, list_announced))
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

    fn decide_by_legacy_rules(
        &self,
        mut records: Records,
        observed: &Observations<'_>,
        request: Option<&FleetRequest>,
    ) -> Result<Proposal, Refusal> {
        let list_announced = |directory: &str| {
            let announcements = (observed.list_announcements)(directory);
            announcements.into_iter().map(|found| found.key).collect()
        };
        let mut verdict = match request {
            None => Verdict::Accepted,
            Some(FleetRequest::Change(change)) if self.version() == 4 => records.apply(change)?,
            Some(FleetRequest::Change(change)) => records.apply_ruled(change, &list_announced)?,
            Some(_) => return Err(Refusal::OldVersion),
        };

        // A member learns from the log only whether a change was accepted.
        let has_changed = records.revision != self.revision();
        if has_changed && verdict != Verdict::Accepted {
            verdict = Verdict::Outdated;
        }

        let response = Response::new(records.revision, verdict);
        let replica = match self.version() {
            4 => Self::Version4(records),
            _ => Self::Version5(records),
        };
        Ok(Proposal {
            response,
            replica: has_changed.then_some(replica),
            required_announcements: Vec::new(),
            undo: None,
        })
    }
}

impl MemberView<'_> {
    /// Returns the status of a hook, which cluster version 4 does not have.
    pub(super) fn queue_status(&self, host: &str, group: &Group) -> Option<QueueStatus> {
        match self {
            Self::Version4(_) => None,
            Self::Version5(_, queue) => Some(queue.queue_status(host, Some(group))),
            Self::Version6(state, queue) => {
                let last_good = state
                    .participant(host, group)
                    .and_then(|participant| state.rollouts.get(group)?.find_last_good(participant));
                Some(QueueStatus {
                    last_good: last_good.cloned(),
                    proven: state
                        .rollouts
                        .get(group)
                        .and_then(Rollout::find_proven)
                        .map(|view| view.state.clone()),
                    ..queue.queue_status(host, Some(group))
                })
            }
        }
    }

    /// Returns what `etcdctl rollout status` shows.
    pub(super) fn overview(&self) -> Overview {
        match self {
            Self::Version4(records) => records.overview(),
            Self::Version5(records, queue) => records.overview_with(queue),
            Self::Version6(_, queue) => queue.overview(),
        }
    }
}
