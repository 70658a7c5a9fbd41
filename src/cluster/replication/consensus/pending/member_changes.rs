//! The leader's queue of membership changes, which are proposed one at a time. Each change is a single log entry that
//! updates both the store and Raft's configuration.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType};
use tokio::sync::oneshot;

use oxetcd_base::cluster::{ClusterId, Liveness, Member, MemberId, QuorumLoss, Refusal};
use oxetcd_store::{CommandId, Store, codec};

use crate::consensus::change::{ClusterChange, Plan, Step, plan};
use crate::consensus::settings::scale_timeout;
use crate::wal::Configuration;

/// Maximum number of queued membership changes. Further changes are refused with [`Refusal::Busy`].
const CHANGES_MAX: usize = 64;

/// The maximum time that the leader waits for one member's replacement before it allows the next
/// replacement. A member must stop to be replaced, so overlapping replacements could cost the
/// quorum. A replacement normally takes only seconds.
const STOPPING_MAX: Duration = Duration::from_secs(20);

pub(crate) type ChangeResponder = oneshot::Sender<Result<(), Refusal>>;

/// The leader's queue of membership changes.
pub(crate) struct Changes {
    cluster: ClusterId,
    waiting: VecDeque<Waiting>,
    /// The last member that got permission to stop and be replaced, and when. Used to keep a second
    /// member from stopping at the same time.
    stopping: Option<(MemberId, Duration)>,
    proposed: Option<Proposed>,
}

/// A queued membership change that has not been proposed yet.
struct Waiting {
    change: ClusterChange,
    responder: Option<ChangeResponder>,
    /// The time at which the change was requested.
    since: Duration,
}

/// A membership change that has been appended to the Raft log, but is not applied yet.
struct Proposed {
    id: CommandId,
    change: ClusterChange,
    responder: Option<ChangeResponder>,
    /// The log index of the proposal. If a different entry is applied at this index, the proposal was overwritten.
    index: u64,
}

/// A membership change that has been validated and encoded for the Raft log.
pub(crate) struct Proposal {
    pub(crate) command: Bytes,
    pub(in crate::consensus) steps: Vec<Step>,
    pub(in crate::consensus) change: ClusterChange,
    responder: Option<ChangeResponder>,
}

/// The leader's next action for its queue of membership changes.
pub(crate) enum Next {
    Wait,
    Propose(Box<Proposal>),
    /// Transfer leadership, because the leader is to be removed. The change stays in the queue.
    TransferLeadership,
}

impl Changes {
    pub(crate) fn new(cluster: ClusterId) -> Self {
        Self {
            cluster,
            waiting: VecDeque::new(),
            stopping: None,
            proposed: None,
        }
    }

    /// Queues a membership change. `responder` is `None` if the leader itself initiated the change.
    pub(crate) fn add(
        &mut self,
        change: ClusterChange,
        responder: Option<ChangeResponder>,
        now: Duration,
    ) {
        let known = self
            .waiting
            .iter()
            .map(|waiting| &waiting.change)
            .chain(self.proposed.iter().map(|proposed| &proposed.change));
        // Ignore a duplicate of a pending change, unless a caller is waiting for a response.
        if responder.is_none() && known.into_iter().any(|known| *known == change) {
            return;
        }

        if self.waiting.len() >= CHANGES_MAX {
            respond(responder, Err(Refusal::Busy));
            return;
        }
        self.waiting.push_back(Waiting {
            change,
            responder,
            since: now,
        });
    }

    /// Returns the next action for the queued membership changes. If a change is refused or needs
    /// no log entry, responds to its requester and moves on to the next change.
    pub(crate) fn next(
        &mut self,
        store: &Store,
        configuration: &Configuration,
        liveness: &Liveness,
        now: Duration,
    ) -> Next {
        while self.proposed.is_none() {
            let Some(waiting) = self.waiting.pop_front() else {
                return Next::Wait;
            };

            if let ClusterChange::MayStop(id) = waiting.change
                && self.is_other_stopping(id, configuration, liveness, now)
            {
                let reason = "another member is being replaced".to_owned();
                respond(waiting.responder, Err(Refusal::Unavailable(reason)));
                continue;
            }

            // Count a member as certainly alive only if it has sent a message since the request,
            // because a member that has just failed still looks reachable.
            let waited = now.saturating_sub(waiting.since);
            let liveness = liveness.confirmed_within(waited);
            let planned = plan(
                &waiting.change,
                self.cluster,
                store,
                configuration,
                &liveness,
            );

            let Waiting {
                change, responder, ..
            } = waiting;
            let (command, steps) = match planned {
                Ok(Plan::Propose(command, steps)) => (codec::encode_command(&command), steps),
                Ok(Plan::ChangePermits(change, steps)) => {
                    (codec::encode_permit_change(&change), steps)
                }
                Ok(Plan::Nothing) => {
                    if let ClusterChange::MayStop(id) = change {
                        self.stopping = Some((id, now));
                    }
                    respond(responder, Ok(()));
                    continue;
                }
                Ok(Plan::TransferLeadership) => {
                    self.put_back(change, responder, waiting.since);
                    return Next::TransferLeadership;
                }
                Ok(Plan::AwaitResponses) => {
                    self.put_back(change, responder, waiting.since);
                    return Next::Wait;
                }
                Err(refusal) if waited < liveness.silence_max && depends_on_liveness(&refusal) => {
                    // Do not refuse yet, because the silent members still have time to respond.
                    self.put_back(change, responder, waiting.since);
                    return Next::Wait;
                }
                Err(refusal) => {
                    respond(responder, Err(refusal));
                    continue;
                }
            };

            return Next::Propose(Box::new(Proposal {
                command,
                steps,
                change,
                responder,
            }));
        }
        Next::Wait
    }

    /// Returns whether a member other than `id` recently got permission to stop and be replaced,
    /// and has not left the cluster yet. If so, `id` may not stop, because members are replaced one
    /// at a time.
    fn is_other_stopping(
        &self,
        id: MemberId,
        configuration: &Configuration,
        liveness: &Liveness,
        now: Duration,
    ) -> bool {
        let election_timeout = liveness.silence_max / 2;
        self.stopping.is_some_and(|(other, since)| {
            other != id
                && configuration.contains(other.get())
                && now.saturating_sub(since) < scale_timeout(STOPPING_MAX, election_timeout)
        })
    }

    fn put_back(
        &mut self,
        change: ClusterChange,
        responder: Option<ChangeResponder>,
        since: Duration,
    ) {
        self.waiting.push_front(Waiting {
            change,
            responder,
            since,
        });
    }

    /// Returns whether there is nothing to propose now: the queue is empty, or an earlier change is
    /// still in progress.
    pub(crate) fn has_nothing_to_propose(&self) -> bool {
        self.proposed.is_some() || self.waiting.is_empty()
    }

    /// Records that the membership change `proposal` was appended to the Raft log at `index`.
    pub(crate) fn set_proposed(&mut self, id: CommandId, proposal: Box<Proposal>, index: u64) {
        self.proposed = Some(Proposed {
            id,
            change: proposal.change,
            responder: proposal.responder,
            index,
        });
    }

    /// Handles the log entry that was just applied, identified by `index` and `id`. If `index` has
    /// reached the position of the pending membership change, tells the requester whether the
    /// change succeeded.
    pub(crate) fn set_applied(&mut self, index: u64, id: Option<CommandId>) {
        let Some(proposed) = self.proposed.take_if(|proposed| proposed.index <= index) else {
            return;
        };
        // A different command ID means that the proposal was dropped or overwritten.
        if id != Some(proposed.id) {
            respond(proposed.responder, Err(Refusal::LeadershipLost));
        } else {
            respond(proposed.responder, Ok(()));
        }
    }

    pub(crate) fn refuse_next(&mut self, refusal: Refusal) {
        if let Some(waiting) = self.waiting.pop_front() {
            respond(waiting.responder, Err(refusal));
        }
    }

    /// Refuses all pending membership changes after a loss of leadership. If a change was not
    /// proposed yet, its refusal names the new `leader`, if known.
    pub(crate) fn refuse_all(&mut self, leader: Option<&Member>) {
        if let Some(proposed) = self.proposed.take() {
            respond(proposed.responder, Err(Refusal::LeadershipLost));
        }
        for waiting in self.waiting.drain(..) {
            respond(waiting.responder, Err(not_leader(leader)));
        }
    }
}

/// Returns whether a membership change was refused because too few members are known to be alive.
fn depends_on_liveness(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::CannotRemove(loss) | Refusal::CannotReplace { loss, .. }
            if *loss != QuorumLoss::LastVoter
    )
}

/// Returns the error with which a non-leader refuses a membership change. It names `leader`, if known.
pub(crate) fn not_leader(leader: Option<&Member>) -> Refusal {
    Refusal::NotLeader {
        leader: leader.map(|leader| leader.peer_url.clone()),
    }
}

fn respond(responder: Option<ChangeResponder>, result: Result<(), Refusal>) {
    if let Some(responder) = responder {
        // Ignore the error, because the client may have disconnected.
        let _ = responder.send(result);
    }
}

pub(crate) fn to_conf_change(steps: &[Step]) -> ConfChangeV2 {
    let mut change = ConfChangeV2::default();
    for step in steps {
        let (kind, id) = match *step {
            Step::AddVoter(id) => (ConfChangeType::AddNode, id),
            Step::AddLearner(id) => (ConfChangeType::AddLearnerNode, id),
            Step::Remove(id) => (ConfChangeType::RemoveNode, id),
        };
        let mut single = ConfChangeSingle {
            node_id: id,
            ..Default::default()
        };
        single.set_change_type(kind);
        change.mut_changes().push(single);
    }
    change
}

/// Encodes the data of a log entry that changes the membership: the Raft configuration `steps`,
/// followed by `stamped`, the encoded store command with its timestamp.
pub(crate) fn encode(steps: &[Step], stamped: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + 9 * steps.len() + stamped.len());
    // Store the count in one byte, because a change has only one or two steps.
    out.put_u8(u8::try_from(steps.len()).unwrap_or(u8::MAX));
    for step in steps {
        let (kind, id) = match *step {
            Step::AddVoter(id) => (1, id),
            Step::AddLearner(id) => (2, id),
            Step::Remove(id) => (3, id),
        };
        out.put_u8(kind);
        out.put_u64(id);
    }

    out.put_slice(stamped);
    out.freeze()
}

/// Decodes a membership log entry into its Raft configuration changes and its timestamped store
/// command. Returns `None` if `entry` is malformed.
pub(crate) fn decode(mut entry: Bytes) -> Option<(Vec<Step>, Bytes)> {
    let count = entry.try_get_u8().ok()?;
    let mut steps = Vec::with_capacity(usize::from(count));
    for _ in 0..count {
        let kind = entry.try_get_u8().ok()?;
        let id = entry.try_get_u64().ok()?;
        steps.push(match kind {
            1 => Step::AddVoter(id),
            2 => Step::AddLearner(id),
            3 => Step::Remove(id),
            _ => return None,
        });
    }
    Some((steps, entry))
}

/// Returns whether `entry` removes `member` from Raft's configuration.
pub(crate) fn removes(entry: &Entry, member: u64) -> bool {
    if entry.get_entry_type() == EntryType::EntryNormal {
        return false;
    }
    decode(entry.context.clone()).is_some_and(|(steps, _)| steps.contains(&Step::Remove(member)))
}

/// Applies a membership log entry to `configuration`, as Raft would. Used to replay the log of a
/// stopped member. Returns `None` if the entry is malformed or would leave no voter.
pub fn follow_membership(configuration: &mut Configuration, entry: Bytes) -> Option<()> {
    let Configuration {
        voters, learners, ..
    } = configuration;

    for step in decode(entry)?.0 {
        let (Step::AddVoter(id) | Step::AddLearner(id) | Step::Remove(id)) = step;
        voters.retain(|other| *other != id);
        learners.retain(|other| *other != id);
        match step {
            Step::AddVoter(_) => voters.push(id),
            Step::AddLearner(_) => learners.push(id),
            Step::Remove(_) => {}
        }
        // Fail if no voter remains, as Raft does.
        voters.first()?;
    }

    voters.sort_unstable();
    learners.sort_unstable();
    Some(())
}

/// Extracts the store command from a Raft log entry that changes the membership. The result is
/// still encoded, and includes the command's timestamp. Returns `None` if `entry` is malformed.
pub fn command_of(entry: Bytes) -> Option<Bytes> {
    decode(entry).map(|(_, stamped)| stamped)
}

#[cfg(test)]
#[path = "member_changes_tests.rs"]
mod tests;
