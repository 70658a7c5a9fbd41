//! The writes that this member accepted and that have no response yet.
//!
//! A write is forwarded to the leader, and retried after a leader change or a timeout. The leader and the store both
//! deduplicate retries by command id. The client gets its response once this member has applied the write.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_base::cluster::MemberId;
use oxetcd_store::CommandId;

use crate::consensus::applied_state::DiskStatus;
use crate::consensus::input::Write;
use crate::consensus::message::Forwarded;
use crate::consensus::response::{Refused, Responder};
use crate::consensus::settings::Settings;

/// The base delay before a follower resends an unanswered write to the leader. The actual delay is
/// `min(max(FORWARD_RETRY, 10 * heartbeat), request_timeout / 5)`.
const FORWARD_RETRY: Duration = Duration::from_secs(1);

pub(crate) struct PendingWrites {
    member: MemberId,
    timeout: Duration,
    retry_after: Duration,
    /// The sequence number of the next command.
    next: u64,
    /// The pending writes, by sequence number.
    pending: BTreeMap<u64, PendingWrite>,
    /// The first sequence number that has not been sent to a leader yet.
    first_new: u64,
}

struct PendingWrite {
    write: Write,
    since: Duration,
    /// The term and time at which the write was last sent to a leader.
    sent: Option<(u64, Duration)>,
    /// Whether the write was sent more than once. If so, an earlier attempt may still be applied
    /// even if the last attempt failed.
    sent_before: bool,
}

impl PendingWrites {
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

    pub(crate) fn next_id(&mut self) -> CommandId {
        let id = CommandId {
            member: self.member,
            sequence: self.next,
        };
        self.next += 1;
        id
    }

    /// Assigns an id to a write, and queues it for the leader.
    pub(crate) fn add(&mut self, write: Write, now: Duration) {
        let id = self.next_id();
        let pending = PendingWrite {
            write,
            since: now,
            sent: None,
            sent_before: false,
        };
        self.pending.insert(id.sequence, pending);
    }

    /// Returns the writes that have never been sent to a leader, and marks them as sent in `term`.
    pub(crate) fn take_new(&mut self, term: u64, now: Duration) -> Vec<Forwarded> {
        let from = std::mem::replace(&mut self.first_new, self.next);
        let member = self.member;
        let new = self.pending.range_mut(from..);
        new.map(|(&sequence, write)| write.forward(CommandId { member, sequence }, term, now))
            .collect()
    }

    /// Returns the pending writes that must be sent again, and marks them as sent. A write is due
    /// if it has not been sent in `term`. On a follower, it is also due if it has had no response
    /// for `retry_after`.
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

    /// Marks the writes `ids` as unsent after proposing them has failed, so that `take_retries`
    /// returns them.
    pub(crate) fn mark_unsent(&mut self, ids: impl IntoIterator<Item = CommandId>) {
        for id in ids {
            if id.member == self.member
                && let Some(write) = self.pending.get_mut(&id.sequence)
            {
                write.sent = None;
            }
        }
    }

    /// Removes the pending write `id` after its entry was applied, and returns its responder. Returns `None` if the write is
    /// not pending at this member.
    pub(crate) fn take(&mut self, id: CommandId) -> Option<Responder> {
        if id.member != self.member {
            return None;
        }
        self.pending
            .remove(&id.sequence)
            .map(|pending| pending.write.responder)
    }

    /// Refuses the writes that have timed out, and returns how many were refused.
    ///
    /// A caller can opt to keep waiting by giving its write an `overdue` channel. If that write
    /// might still be applied, it stays pending, and the channel is notified of the timeout.
    pub(crate) fn expire(&mut self, now: Duration, disk: DiskStatus, has_leader: bool) -> u64 {
        let mut expired = 0;
        let is_refused = |_: &u64, pending: &mut PendingWrite| {
            if now.saturating_sub(pending.since) < self.timeout {
                return false;
            }
            match &pending.write.overdue {
                Some(overdue) if pending.may_be_applied() => {
                    // Ignore a full channel, because the caller needs to be told of the timeout
                    // only once.
                    let _ = overdue.try_send(pending.refusal(disk, has_leader));
                    false
                }
                Some(_) | None => true,
            }
        };

        for (_, pending) in self.pending.extract_if(.., is_refused) {
            let refused = pending.refusal(disk, has_leader);
            pending.write.responder.refuse(refused);
            expired += 1;
        }
        expired
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }
}

impl PendingWrite {
    fn may_be_applied(&self) -> bool {
        self.sent.is_some() || self.sent_before
    }

    /// Returns the error to report when this write times out.
    fn refusal(&self, disk: DiskStatus, has_leader: bool) -> Refused {
        if self.may_be_applied() {
            return match disk {
                DiskStatus::Stalled => Refused::DiskStalled,
                DiskStatus::Working | DiskStatus::Full => Refused::Unanswered,
            };
        }

        if disk == DiskStatus::Full {
            Refused::DiskFull
        } else if has_leader {
            // The leader had no room for the write, for example while it was writing a snapshot.
            Refused::Busy
        } else {
            Refused::NoLeader
        }
    }

    fn forward(&mut self, id: CommandId, term: u64, now: Duration) -> Forwarded {
        self.sent_before |= self.sent.is_some();
        self.sent = Some((term, now));
        Forwarded {
            id,
            command: self.write.command.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use tokio::sync::{Semaphore, mpsc, oneshot};

    use oxetcd_base::cluster::ClusterId;

    use super::*;
    use crate::consensus::V2Written;

    const MS: Duration = Duration::from_millis(1);

    fn settings() -> Settings {
        let (cluster, member) = ClusterId::new(1).zip(MemberId::new(7)).expect("not zero");
        Settings::new(cluster, member, 1)
    }

    fn write(responder: Responder, overdue: Option<mpsc::Sender<Refused>>) -> Write {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned();
        Write {
            command: Bytes::new(),
            responder,
            permit: permit.expect("a permit"),
            overdue,
        }
    }

    #[test]
    fn an_overdue_write_stays_pending_only_if_it_may_be_applied() {
        let mut writes = PendingWrites::new(&settings());
        let (report, mut reports) = mpsc::channel(2);
        let (sent, mut sent_result) = oneshot::channel();
        writes.add(write(Responder::V3(sent), Some(report.clone())), MS);
        let id = writes.take_new(1, MS)[0].id;
        let (unsent, mut unsent_result) = oneshot::channel();
        writes.add(write(Responder::V3(unsent), Some(report)), MS);
        assert_eq!(
            writes.expire(
                settings().request_timeout() + MS,
                DiskStatus::Working,
                false
            ),
            1
        );
        assert!(matches!(
            unsent_result.try_recv(),
            Ok(Err(Refused::NoLeader))
        ));
        assert_eq!(reports.try_recv(), Ok(Refused::Unanswered));
        assert!(reports.is_empty() && sent_result.try_recv().is_err());
        assert!(writes.take(id).is_some());
    }

    #[test]
    fn a_write_that_was_ever_sent_may_be_applied() {
        let settings = settings();
        let mut writes = PendingWrites::new(&settings);
        let (first, mut first_result) = oneshot::channel();
        writes.add(write(Responder::V2(first), None), MS);
        let new = writes.take_new(1, MS);
        let (second, mut second_result) = oneshot::channel();
        writes.add(write(Responder::V2(second), None), MS);
        // Both are sent to another leader, which drops them.
        let retries = writes.take_retries(2, true, 2 * MS);
        assert_eq!((new.len(), retries.len()), (1, 2));
        writes.mark_unsent(retries.into_iter().map(|forwarded| forwarded.id));
        assert_eq!(
            writes.expire(settings.request_timeout() + MS, DiskStatus::Working, false),
            2
        );
        let refused =
            |response: Result<_, _>| response.map(|response: Result<V2Written, _>| response.err());
        assert_eq!(
            refused(first_result.try_recv()),
            Ok(Some(Refused::Unanswered))
        );
        assert_eq!(
            refused(second_result.try_recv()),
            Ok(Some(Refused::NoLeader))
        );
    }
}
