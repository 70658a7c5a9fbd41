//! Raising and clearing of this member's alarms, and refusal of writes while its disk or its memory is full.

use std::time::Duration;

use tracing::{info, warn};

use oxetcd_store::{Alarm, AlarmChange, Command, codec};

use super::Core;
use super::propose::OWN_COMMAND_WAIT;
use crate::consensus::message::{RaftKind, RaftMessage};
use crate::consensus::response::Refused;

/// The minimum interval between leadership transfers caused by a full disk. The limit is needed
/// because a transfer blocks all writes, including the deletes that would free space.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(1);

/// The delay between a store hash mismatch and the CORRUPT alarm. It gives all members time to
/// compare hashes, which shows whose store is damaged.
const DIFFERENCE_WAIT: Duration = Duration::from_secs(10);

/// The state used to decide when this member raises or clears its alarms.
#[derive(Default)]
pub(super) struct OwnAlarms {
    /// The alarm changes that were last proposed, kept to avoid duplicate proposals.
    sent: Option<Sent>,
    /// Whether the `CORRUPT` alarm was active at the last check.
    was_corrupt: bool,
    difference: Difference,
    /// The time at which this member last tried to transfer leadership because its disk was full.
    transferred: Option<Duration>,
}

/// A batch of alarm changes that this member has proposed. In `changes`, `true` raises the alarm
/// and `false` clears it.
struct Sent {
    term: u64,
    at: Duration,
    changes: Vec<(Alarm, bool)>,
}

/// A tracker of how long this member's store hash has differed from another member's. A lasting
/// mismatch raises the CORRUPT alarm.
#[derive(Default)]
struct Difference {
    since: Option<Duration>,
    /// Whether the hashes match again after an earlier mismatch, so that the CORRUPT alarm may end.
    is_over: bool,
}

impl Difference {
    /// Records whether this member's store differs from another member's. Returns whether the
    /// CORRUPT alarm should be active.
    fn note(&mut self, differs: bool, is_active: bool, now: Duration) -> bool {
        if !differs {
            // Clear the alarm only if this process saw the mismatch end. After a restart, `differs`
            // is false merely because no hashes have been compared yet.
            self.is_over |= self.since.take().is_some();
            return is_active && !self.is_over;
        }

        self.is_over = false;
        let since = *self.since.get_or_insert(now);
        is_active || now.saturating_sub(since) >= DIFFERENCE_WAIT
    }
}

impl Core {
    /// Raises and clears this member's alarms. Called once per tick.
    pub(super) fn maintain_alarms(&mut self, now: Duration) {
        let me = self.settings.member;
        let (bytes, quota, active) = self.applier.with_store(|store| {
            let raised = store.alarms().filter(|(member, _)| *member == me);
            let active: Vec<Alarm> = raised.map(|(_, alarm)| alarm).collect();
            (
                self.count_quota_bytes(store),
                self.find_quota(store),
                active,
            )
        });
        let is_active = |alarm| active.contains(&alarm);

        if self.alarms.was_corrupt && !is_active(Alarm::Corrupt) {
            // Clear `diverged`, because an operator has ended the CORRUPT alarm. The next hash
            // comparison sets it again if the stores still differ.
            self.raft_status.diverged = false;
        }
        self.alarms.was_corrupt = is_active(Alarm::Corrupt);
        let differs = self.raft_status.diverged;
        let difference = &mut self.alarms.difference;
        let is_corrupt = difference.note(differs, is_active(Alarm::Corrupt), now);

        let changes = Alarm::ALL.map(|alarm| {
            let is_wanted = match alarm {
                Alarm::Quota => is_above_quota(bytes, quota, is_active(alarm)),
                Alarm::DiskFull => self.is_disk_full(),
                Alarm::Corrupt => is_corrupt,
            };
            (is_wanted != is_active(alarm)).then_some((alarm, is_wanted))
        });
        self.send_changes(changes.into_iter().flatten().collect(), now);

        if self.is_disk_full() && self.leads() && is_active(Alarm::DiskFull) {
            self.transfer_leadership_for_space(now);
        }
    }

    /// Proposes alarm changes, unless the same changes are already in flight.
    fn send_changes(&mut self, changes: Vec<(Alarm, bool)>, now: Duration) {
        if changes.is_empty() {
            // Forget the last proposal, so that the same alarm can be raised again without delay.
            // An operator might clear an alarm while its cause persists.
            self.alarms.sent = None;
        }
        if changes.is_empty() || self.leader().is_none() {
            return;
        }

        let term = self.term();
        let is_in_flight = |sent: &Sent| {
            sent.term == term
                && sent.changes == changes
                && now.saturating_sub(sent.at) < OWN_COMMAND_WAIT
        };
        if self.alarms.sent.as_ref().is_some_and(is_in_flight) {
            return;
        }

        let commands = changes.iter().map(|&(alarm, is_active)| {
            let name = alarm.name();
            if is_active {
                let reason = self.applier.with_store(|store| store.explain_alarm(alarm));
                warn!("ALARM {name}: {reason}")
            } else {
                info!("alarm {name} ended: {}", alarm.reason())
            }

            let command = Command::SetAlarm(AlarmChange {
                member: self.settings.member,
                alarm,
                is_active,
            });
            codec::encode_command(&command)
        });
        let commands = commands.collect();

        self.alarms.sent = Some(Sent {
            term,
            at: now,
            changes,
        });
        self.send_own_commands(commands, now);
    }

    /// Transfers leadership to a voter whose disk is not full, if there is one.
    fn transfer_leadership_for_space(&mut self, now: Duration) {
        let last = self.alarms.transferred;
        if last.is_some_and(|last| now.saturating_sub(last) < TRANSFER_INTERVAL) {
            return;
        }

        let full: Vec<u64> = self.applier.with_store(|store| {
            let full = store
                .alarms()
                .filter(|(_, alarm)| *alarm == Alarm::DiskFull);
            full.map(|(member, _)| member.get()).collect()
        });

        // Start the `TRANSFER_INTERVAL` cooldown only if a transfer has begun. If no voter can take
        // over, try again on the next tick.
        if self.transfer_leadership_if(|id, _| !full.contains(&id)) {
            self.alarms.transferred = Some(now);
        }
    }

    /// Returns `Refused::DiskFull` if the disk is too full to accept the client write `command`.
    pub(super) fn refusal_of(&self, command: &[u8]) -> Option<Refused> {
        let is_refused =
            self.is_disk_full() && (codec::needs_space(command) || !self.has_log_space(0));
        is_refused.then_some(Refused::DiskFull)
    }

    /// Returns whether this leader's memory and disk have enough space to propose `command`.
    pub(super) fn has_space_to_propose(&self, command: &[u8]) -> bool {
        if self.is_snapshot_outpaced() && codec::needs_space(command) {
            return false;
        }
        !self.is_disk_full() || !codec::needs_space(command) && self.has_log_space(command.len())
    }

    /// Returns whether the memory and the disk have space for the entries in `message`. If not, the caller drops the message,
    /// and the leader resends the entries later.
    pub(super) fn has_space_for_entries(&self, message: &RaftMessage) -> bool {
        let entries = message.entries.iter();
        message.kind != RaftKind::Append
            || message.entries.is_empty()
            || !self.is_snapshot_outpaced()
                && self.has_log_space(entries.map(|entry| entry.data.len() + 16).sum())
    }

    fn is_snapshot_outpaced(&self) -> bool {
        (self.snapshots).is_outpaced(self.applied_index(), self.leads())
    }
}

/// Returns whether the quota alarm should be active. To avoid flapping, an active alarm clears only
/// when usage falls below 90% of the quota.
fn is_above_quota(bytes: u64, quota: Option<u64>, is_active: bool) -> bool {
    quota.is_some_and(|quota| bytes >= quota || is_active && bytes >= quota / 10 * 9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_that_lasts_raises_the_alarm_until_it_is_over() {
        let at = Duration::from_secs;
        let mut difference = Difference::default();
        assert!(difference.note(false, true, at(0)), "after a restart");
        assert!(!difference.note(true, false, at(1)));
        assert!(!difference.note(false, false, at(2)), "it was not this one");
        assert!(!difference.note(true, false, at(5)));
        assert!(difference.note(true, false, at(15)));
        assert!(difference.note(true, true, at(16)));
        assert!(!difference.note(false, true, at(17)));
        assert!(!difference.note(false, true, at(18)), "not ended yet");
    }

    #[test]
    fn the_alarm_of_the_quota_ends_at_nine_tenths() {
        for (bytes, is_active, wanted) in [
            (99, false, false),
            (100, false, true),
            (90, true, true),
            (90, false, false),
            (89, true, false),
        ] {
            assert_eq!(is_above_quota(bytes, Some(100), is_active), wanted);
            assert!(!is_above_quota(bytes, None, is_active));
        }
    }
}
