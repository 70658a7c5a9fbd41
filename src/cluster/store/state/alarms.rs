//! Tracks alarms: faults such as a full disk that a member reports to the cluster. An alarm can
//! block writes that store new data.

use std::collections::BTreeSet;

use oxetcd_base::cluster::MemberId;

/// A fault of a member. Alarms are replicated, so that all members agree on whether to refuse writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Alarm {
    /// The member's store has reached the size limit set by `-quota-backend-bytes`.
    Quota = 1,
    /// The member has run out of disk space, which can happen even while its store is below the
    /// quota.
    DiskFull = 2,
    /// The member's store differs from that of other members.
    Corrupt = 3,
}

impl Alarm {
    /// Every kind of alarm, ordered by the number that encodes it in the log.
    pub const ALL: [Self; 3] = [Self::Quota, Self::DiskFull, Self::Corrupt];

    /// Returns etcd's name for the alarm.
    pub fn name(self) -> &'static str {
        match self {
            Self::Quota | Self::DiskFull => "NOSPACE",
            Self::Corrupt => "CORRUPT",
        }
    }

    /// Returns the alarm's cause, as shown to users.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Quota => "the store has reached its quota (-quota-backend-bytes)",
            Self::DiskFull => "the disk is full",
            Self::Corrupt => "the store differs from another member's",
        }
    }

    /// Returns the byte that encodes the alarm in the Raft log and in snapshots.
    pub(crate) fn number(self) -> u8 {
        self as u8
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|alarm| alarm.number() == number)
    }
}

/// A command that raises or ends one alarm of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AlarmChange {
    /// The member that has the problem, such as a corrupt store.
    pub member: MemberId,
    /// The kind of alarm: an exceeded quota, a full disk or a corrupt store.
    pub alarm: Alarm,
    /// Whether the alarm is raised (true) or ended (false).
    pub is_active: bool,
}

/// The active alarms, each with the member that it concerns.
#[derive(Clone, Debug, Default)]
pub(crate) struct Alarms(BTreeSet<(MemberId, Alarm)>);

impl Alarms {
    pub(crate) fn set(&mut self, change: AlarmChange) {
        let entry = (change.member, change.alarm);
        if change.is_active {
            self.0.insert(entry);
        } else {
            self.0.remove(&entry);
        }
    }

    pub(crate) fn remove(&mut self, member: MemberId) {
        self.0.retain(|(other, _)| *other != member);
    }

    pub(crate) fn without(&self, is_ignored: impl Fn(Alarm) -> bool) -> Self {
        Self(
            self.iter()
                .filter(|(_, alarm)| !is_ignored(*alarm))
                .collect(),
        )
    }

    /// Returns all active alarms, sorted.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (MemberId, Alarm)> {
        self.0.iter().copied()
    }

    /// Returns the alarm, if any, that stops writes. `members` is the cluster's size.
    ///
    /// A quota alarm always stops writes. Other alarms stop writes only if the unaffected members
    /// are no longer a majority. For example, three members tolerate one full disk.
    pub(crate) fn stops_writes(&self, members: usize) -> Option<Alarm> {
        let (_, first) = self.0.first()?;
        if let Some((_, quota)) = self.0.iter().find(|(_, alarm)| *alarm == Alarm::Quota) {
            return Some(*quota);
        }

        let affected: BTreeSet<MemberId> = self.0.iter().map(|(member, _)| *member).collect();
        let sound = members.saturating_sub(affected.len());
        (sound < members / 2 + 1).then_some(*first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minority_of_full_disks_stops_no_writes() {
        let [one, two, three] = [1, 2, 3].map(|id| MemberId::new(id).expect("not zero"));
        let mut alarms = Alarms::default();
        let change = |member, alarm, is_active| AlarmChange {
            member,
            alarm,
            is_active,
        };
        assert_eq!(alarms.stops_writes(1), None);
        alarms.set(change(one, Alarm::DiskFull, true));
        assert_eq!(alarms.stops_writes(3), None);
        assert_eq!(alarms.stops_writes(2), Some(Alarm::DiskFull));
        assert_eq!(alarms.stops_writes(1), Some(Alarm::DiskFull));
        alarms.set(change(one, Alarm::Corrupt, true));
        assert_eq!(alarms.stops_writes(3), None, "the same member");
        alarms.set(change(two, Alarm::DiskFull, true));
        assert_eq!(alarms.stops_writes(3), Some(Alarm::DiskFull));
        alarms.remove(two);
        alarms.set(change(three, Alarm::Quota, true));
        assert_eq!(alarms.stops_writes(3), Some(Alarm::Quota));
        alarms.set(change(three, Alarm::Quota, false));
        assert_eq!(alarms.stops_writes(3), None);
    }
}
