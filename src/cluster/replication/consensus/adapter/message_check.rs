//! Validation of peer messages against the local log. The raft crate panics on an impossible message, so such a message is
//! dropped here first, and the reason is logged.

use std::collections::BTreeSet;

use oxetcd_base::cluster::MemberId;
use oxetcd_store::codec;

use crate::consensus::message::{Forwarded, RaftKind, RaftMessage};
use crate::wal::Configuration;

/// The maximum lead of a message's term over the local term. Without a limit, one message with the
/// largest possible term would prevent all further elections, because terms never decrease.
///
/// Real elections would take 19 days to open such a gap, even at ten a second.
const TERM_JUMP_MAX: u64 = 1 << 24;

#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalLogState {
    pub(crate) term: u64,
    pub(crate) last_index: u64,
    /// The term and index of the last committed entry.
    pub(crate) committed: (u64, u64),
}

/// The reason why a peer's message is dropped before it reaches the raft crate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidMessage {
    /// The message's term is more than [`TERM_JUMP_MAX`] above this member's.
    #[error("its term is impossibly far above that of this member")]
    Term,
    /// The leader's append would overwrite an entry that this member has committed.
    #[error(
        "the leader lacks an entry that is committed here: the other members lost acknowledged writes, or this \
         data directory belongs to another history. Keep a copy of it, then restart this member with an empty \
         data directory"
    )]
    ReplacesCommitted,
    #[error("it confirms entries that this leader does not have")]
    ConfirmedAboveLast,
    /// A snapshot carries an invalid Raft configuration, for example one without voters.
    #[error("the configuration of its snapshot is not valid")]
    Configuration,
    /// A forwarded command is malformed, is not a client command, or has an id that does not belong
    /// to the sender.
    #[error("a forwarded command is not that of a client of the sender")]
    Command,
}

/// Checks that a peer's Raft message is consistent with this member's term and log.
///
/// # Errors
///
/// [`InvalidMessage`]: the message must not be passed to the raft crate.
pub(crate) fn check(message: &RaftMessage, log_state: LocalLogState) -> Result<(), InvalidMessage> {
    // Reject a term that is implausibly far ahead of this member's. Accept any term while this
    // member is at term 0, because a joining member does not know the cluster's term yet.
    if log_state.term > 0 && message.term > log_state.term.saturating_add(TERM_JUMP_MAX) {
        return Err(InvalidMessage::Term);
    }

    match message.kind {
        // Reject an append that would overwrite committed entries. Skip this check for an append
        // from an earlier term, which Raft ignores anyway.
        RaftKind::Append
            if message.term >= log_state.term && replaces_committed(message, log_state) =>
        {
            Err(InvalidMessage::ReplacesCommitted)
        }
        RaftKind::AppendResponse
            if message.term == log_state.term
                && !message.reject
                && message.index > log_state.last_index =>
        {
            Err(InvalidMessage::ConfirmedAboveLast)
        }
        RaftKind::Snapshot => {
            let configuration = message.snapshot.as_ref().map(|meta| &meta.configuration);
            if configuration.is_some_and(is_valid) {
                Ok(())
            } else {
                Err(InvalidMessage::Configuration)
            }
        }
        RaftKind::Append
        | RaftKind::AppendResponse
        | RaftKind::Vote
        | RaftKind::VoteResponse
        | RaftKind::Heartbeat
        | RaftKind::HeartbeatResponse
        | RaftKind::TransferLeader
        | RaftKind::TimeoutNow
        | RaftKind::ReadIndex
        | RaftKind::ReadIndexResponse
        | RaftKind::PreVote
        | RaftKind::PreVoteResponse => Ok(()),
    }
}

/// Returns whether an append conflicts with this member's last committed entry, by giving a
/// different term for that entry's index.
fn replaces_committed(message: &RaftMessage, log_state: LocalLogState) -> bool {
    let (term, index) = log_state.committed;
    let sent = match index.checked_sub(message.index) {
        Some(0) => Some(message.log_term),
        Some(distance) => usize::try_from(distance - 1)
            .ok()
            .and_then(|offset| message.entries.get(offset))
            .map(|entry| entry.term),
        None => None,
    };

    sent.is_some_and(|sent| sent != term)
}

/// Returns whether the raft crate would accept `configuration` from a snapshot. For example, there
/// must be a voter, and no member may be both a voter and a learner.
fn is_valid(configuration: &Configuration) -> bool {
    let Configuration {
        voters,
        learners,
        voters_outgoing,
        learners_next,
        auto_leave,
    } = configuration;
    let sets = [voters, learners, voters_outgoing, learners_next];
    let [incoming, learning, outgoing, next] =
        sets.map(|ids| ids.iter().copied().collect::<BTreeSet<u64>>());
    let counts = [&incoming, &learning, &outgoing, &next].map(BTreeSet::len);
    let is_in_transition = !outgoing.is_empty();

    !incoming.is_empty()
        && counts == sets.map(Vec::len)
        && sets.into_iter().flatten().all(|id| *id != 0)
        && learning.is_disjoint(&incoming)
        && learning.is_disjoint(&outgoing)
        && next.is_subset(&outgoing)
        && (is_in_transition || !auto_leave)
}

/// Validates the commands that `from` forwards, so that every member can decode what enters the log.
///
/// # Errors
///
/// [`InvalidMessage::Command`]: a command is invalid, and the whole batch must be dropped.
pub(crate) fn check_commands(
    from: MemberId,
    commands: Vec<Forwarded>,
) -> Result<Vec<Forwarded>, InvalidMessage> {
    let is_valid =
        |Forwarded { id, command }: &Forwarded| id.member == from && codec::is_forwardable(command);
    if commands.iter().all(is_valid) {
        Ok(commands)
    } else {
        Err(InvalidMessage::Command)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use oxetcd_store::{Command, CommandId, Content, Path};

    use super::*;
    use crate::wal::SnapshotMeta;

    const HELD: LocalLogState = LocalLogState {
        term: 5,
        last_index: 10,
        committed: (4, 8),
    };

    fn message(kind: RaftKind) -> RaftMessage {
        RaftMessage {
            log_term: 5,
            commit: 10,
            ..RaftMessage::new(kind, 5, 10)
        }
    }

    #[test]
    fn what_a_message_says_of_the_log_must_fit_it() {
        let good = message(RaftKind::AppendResponse);
        assert_eq!(check(&good, HELD), Ok(()));
        let beyond = RaftMessage { index: 11, ..good };
        assert_eq!(
            check(&beyond, HELD),
            Err(InvalidMessage::ConfirmedAboveLast)
        );
        let earlier = RaftMessage { term: 4, ..beyond };
        assert_eq!(check(&earlier, HELD), Ok(()), "raft ignores it");
        let far = RaftMessage {
            term: HELD.term + TERM_JUMP_MAX,
            ..message(RaftKind::Heartbeat)
        };
        assert_eq!(check(&far, HELD), Ok(()), "a later term is followed");
        let too_far = RaftMessage {
            term: far.term + 1,
            ..far
        };
        assert_eq!(check(&too_far, HELD), Err(InvalidMessage::Term));
        let joining = LocalLogState { term: 0, ..HELD };
        assert_eq!(check(&too_far, joining), Ok(()));
    }

    #[test]
    fn a_committed_entry_is_never_replaced() {
        let entry = |index, term| crate::wal::Entry {
            index,
            term,
            kind: crate::wal::EntryKind::Command,
            data: Bytes::new(),
        };
        let append = |index, log_term, entries| {
            let message = RaftMessage {
                index,
                log_term,
                entries,
                ..message(RaftKind::Append)
            };
            check(&message, HELD)
        };
        let replaces = Err(InvalidMessage::ReplacesCommitted);
        assert_eq!(append(8, 4, vec![entry(9, 5)]), Ok(()));
        assert_eq!(append(8, 5, Vec::new()), replaces);
        assert_eq!(append(6, 4, vec![entry(7, 4), entry(8, 4)]), Ok(()));
        assert_eq!(append(6, 4, vec![entry(7, 4), entry(8, 5)]), replaces);
        assert_eq!(append(6, 4, vec![entry(7, 4)]), Ok(()), "not said");
        assert_eq!(append(9, 5, vec![entry(10, 5)]), Ok(()));
    }

    #[test]
    fn a_member_has_one_role_in_a_snapshot() {
        let configuration = |voters: &[u64], learners: &[u64], outgoing: &[u64], next: &[u64]| {
            let snapshot = SnapshotMeta {
                configuration: Configuration {
                    voters: voters.to_vec(),
                    learners: learners.to_vec(),
                    voters_outgoing: outgoing.to_vec(),
                    learners_next: next.to_vec(),
                    auto_leave: false,
                },
                ..SnapshotMeta::default()
            };
            let message = RaftMessage {
                snapshot: Some(snapshot),
                ..message(RaftKind::Snapshot)
            };
            check(&message, HELD).is_ok()
        };
        assert!(configuration(&[1, 2], &[3], &[], &[]));
        assert!(configuration(&[1, 2], &[3], &[1, 4], &[4]));
        assert!(!configuration(&[], &[], &[], &[]));
        assert!(!configuration(&[1, 1], &[], &[], &[]));
        assert!(!configuration(&[0], &[], &[], &[]));
        assert!(!configuration(&[1], &[1], &[], &[]));
        assert!(!configuration(&[1], &[2], &[2], &[]));
        assert!(!configuration(&[1], &[], &[2], &[3]));
    }

    #[test]
    fn only_commands_of_clients_are_forwarded() {
        let [from, other] = [1, 2].map(|id| MemberId::new(id).expect("not zero"));
        let forwarded = |member, command: Bytes| Forwarded {
            id: CommandId {
                member,
                sequence: 1 << 40,
            },
            command,
        };
        let set = codec::encode_command(&Command::Set {
            path: Path::parse("/a").expect("clean"),
            content: Content::Value(Bytes::from_static(b"1")),
            ttl: None,
        });
        let good = vec![forwarded(from, set.clone())];
        assert_eq!(check_commands(from, good.clone()), Ok(good));
        let remove = Command::RemoveMember {
            id: other,
            name: "m2".to_owned(),
        };
        for bad in [
            forwarded(other, set.clone()),
            forwarded(from, codec::encode_command(&remove)),
            forwarded(from, codec::encode_command(&Command::Expire)),
            forwarded(from, codec::encode_command(&Command::Tick)),
            forwarded(from, Bytes::from_static(b"\xff\xff")),
            forwarded(from, Bytes::new()),
        ] {
            let list = vec![forwarded(from, set.clone()), bad];
            assert_eq!(check_commands(from, list), Err(InvalidMessage::Command));
        }
    }
}
