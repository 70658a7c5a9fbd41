//! The writes this member accepted and has not answered yet.
//!
//! A write is forwarded to the leader, and again after a change of leader or a timeout; its id ensures that
//! the store applies it once. It is answered when this member has applied it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::cluster::MemberId;
use crate::consensus::answer::{Refused, Written};
use crate::consensus::applied_state::DiskStatus;
use crate::consensus::message::Forwarded;
use crate::consensus::settings::Settings;
use crate::consensus::v3::V3Written;
use crate::store::CommandId;

/// Minimum time after which a follower forwards a write again. With slow heartbeats it is ten intervals, up to the election
/// timeout.
const FORWARD_RETRY: Duration = Duration::from_secs(1);

/// The pending writes of one member.
pub(crate) struct PendingWrites {
    member: MemberId,
    timeout: Duration,
    retry_after: Duration,
    /// The sequence number of the next command.
    next: u64,
    /// By sequence number.
    pending: BTreeMap<u64, PendingWrite>,
    /// All writes below this sequence number were sent at least once.
    first_new: u64,
}

/// The way to the client of a write.
pub(crate) enum Responder {
    V2(oneshot::Sender<Result<Written, Refused>>),
    /// With the receiver of timeouts, if the write stays pending until its result is known.
    V3(
        oneshot::Sender<Result<V3Written, Refused>>,
        Option<mpsc::Sender<Refused>>,
    ),
}

impl Responder {
    /// Sends a refusal, unless the client has disconnected.
    pub(crate) fn refuse(self, refused: Refused) {
        match self {
            Self::V2(answer) => drop(answer.send(Err(refused))),
            Self::V3(answer, _) => drop(answer.send(Err(refused))),
        }
    }
}

struct PendingWrite {
    command: Bytes,
    answer: Responder,
    since: Duration,
    /// The term and the time at which it was last sent to the leader.
    sent: Option<(u64, Duration)>,
    /// Whether it was sent before that: then it may be applied even if the last attempt failed.
    sent_before: bool,
    _permit: OwnedSemaphorePermit,
}

impl PendingWrites {
    /// Creates an empty set.
    pub(crate) fn new(settings: &Settings) -> Self {
        let next = settings.first_id();
        Self {
            member: settings.member,
            timeout: settings.request_timeout(),
            retry_after: FORWARD_RETRY
                .max(settings.heartbeat * 10)
                .min(settings.request_timeout() / 5),
            next,
            pending: BTreeMap::new(),
            first_new: next,
        }
    }

    /// The id for a command of this member that is not a pending write.
    pub(crate) fn next_id(&mut self) -> CommandId {
        let id = CommandId {
            member: self.member,
            sequence: self.next,
        };
        self.next += 1;
        id
    }

    /// Add a write.
    pub(crate) fn add(
        &mut self,
        command: Bytes,
        answer: Responder,
        permit: OwnedSemaphorePermit,
        now: Duration,
    ) {
        let id = self.next_id();
        let write = PendingWrite {
            command,
            answer,
            since: now,
            sent: None,
            sent_before: false,
            _permit: permit,
        };
        self.pending.insert(id.sequence, write);
    }

    /// The writes that were never sent to a leader; they count as sent in `term` from now on.
    pub(crate) fn take_new(&mut self, term: u64, now: Duration) -> Vec<Forwarded> {
        let from = std::mem::replace(&mut self.first_new, self.next);
        let member = self.member;
        let new = self.pending.range_mut(from..);
        new.map(|(&sequence, write)| write.forward(CommandId { member, sequence }, term, now))
            .collect()
    }

    /// The writes that have to be sent again: those not sent in this term, and at a follower those sent
    /// [`FORWARD_RETRY`] ago.
    pub(crate) fn take_retries(&mut self, term: u64, leads: bool, now: Duration) -> Vec<Forwarded> {
        let member = self.member;
        let is_due = |write: &PendingWrite| match write.sent {
            None => true,
            Some((then, _)) if then != term => true,
            Some((_, at)) => !leads && now.saturating_sub(at) >= self.retry_after,
        };
        let writes = self.pending.iter_mut().filter(|(_, write)| is_due(write));
        writes
            .map(|(&sequence, write)| write.forward(CommandId { member, sequence }, term, now))
            .collect()
    }

    /// Mark writes that could not be proposed as not sent.
    pub(crate) fn mark_unsent(&mut self, ids: impl IntoIterator<Item = CommandId>) {
        for id in ids {
            if id.member == self.member
                && let Some(write) = self.pending.get_mut(&id.sequence)
            {
                write.sent = None;
            }
        }
    }

    /// Remove the write with this id, whose entry was applied; none if it is not pending here.
    pub(crate) fn take(&mut self, id: CommandId) -> Option<Responder> {
        if id.member != self.member {
            return None;
        }
        self.pending.remove(&id.sequence).map(|write| write.answer)
    }

    /// Refuse the writes that timed out. Returns their number.
    pub(crate) fn expire(&mut self, now: Duration, disk: DiskStatus) -> u64 {
        let mut expired = 0;
        let is_refused = |_: &u64, write: &mut PendingWrite| {
            if now.saturating_sub(write.since) < self.timeout {
                return false;
            }
            match &write.answer {
                Responder::V3(_, Some(overdue)) if write.may_be_applied() => {
                    // The first report is enough.
                    let _ = overdue.try_send(write.refusal(disk));
                    false
                }
                Responder::V2(_) | Responder::V3(..) => true,
            }
        };
        for (_, write) in self.pending.extract_if(.., is_refused) {
            let refused = write.refusal(disk);
            write.answer.refuse(refused);
            expired += 1;
        }
        expired
    }

    /// Whether no write is pending.
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }
}

impl PendingWrite {
    fn may_be_applied(&self) -> bool {
        self.sent.is_some() || self.sent_before
    }

    /// Returns the refusal at its timeout.
    fn refusal(&self, disk: DiskStatus) -> Refused {
        match disk {
            DiskStatus::Full if !self.may_be_applied() => Refused::DiskFull,
            _ if !self.may_be_applied() => Refused::NoLeader,
            DiskStatus::Stalled => Refused::DiskStalled,
            DiskStatus::Working | DiskStatus::Full => Refused::Unanswered,
        }
    }

    fn forward(&mut self, id: CommandId, term: u64, now: Duration) -> Forwarded {
        self.sent_before |= self.sent.is_some();
        self.sent = Some((term, now));
        Forwarded {
            id,
            command: self.command.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;
    use crate::cluster::ClusterId;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_write_that_was_ever_sent_may_be_applied() {
        let settings = Settings::new(
            ClusterId::new(1).expect("not zero"),
            MemberId::new(7).expect("not zero"),
            1,
        );
        let mut writes = PendingWrites::new(&settings);
        let permits = Arc::new(Semaphore::new(2));
        let permit = || permits.clone().try_acquire_owned().expect("one is left");
        let (first, mut first_answer) = oneshot::channel();
        writes.add(Bytes::new(), Responder::V2(first), permit(), MS);
        let new = writes.take_new(1, MS);
        let (second, mut second_answer) = oneshot::channel();
        writes.add(Bytes::new(), Responder::V2(second), permit(), MS);
        // Both are sent to another leader, which drops them.
        let retries = writes.take_retries(2, true, 2 * MS);
        assert_eq!((new.len(), retries.len()), (1, 2));
        writes.mark_unsent(retries.into_iter().map(|forwarded| forwarded.id));
        assert_eq!(
            writes.expire(settings.request_timeout() + MS, DiskStatus::Working),
            2
        );
        let refused = |answer: Result<_, _>| answer.map(|answer: Result<Written, _>| answer.err());
        assert_eq!(
            refused(first_answer.try_recv()),
            Ok(Some(Refused::Unanswered))
        );
        assert_eq!(
            refused(second_answer.try_recv()),
            Ok(Some(Refused::NoLeader))
        );
    }
}
