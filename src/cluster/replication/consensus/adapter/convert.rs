//! Conversions between oxetcd's types and those of the raft crate.
//!
//! Untrusted bytes from peers must not reach the raft crate's decoder, which parses the `data`
//! field of membership entries. `to_raft_entry` therefore leaves `data` empty, and puts the
//! membership change in `context`, in oxetcd's own encoding.

use raft::eraftpb;
use raft::prelude::{ConfState, MessageType};

use crate::consensus::message::{RaftKind, RaftMessage};
use crate::wal::{Configuration, Entry, EntryKind, HardState, SnapshotMeta};

/// Converts an entry of the raft crate to the form that is sent to peers and written to disk.
///
/// For a membership entry, keeps only `entry.context`, which holds oxetcd's own encoding of the
/// change. The raft crate needs `entry.data` only when the entry is proposed.
pub(crate) fn from_raft_entry(entry: &eraftpb::Entry) -> Entry {
    let (kind, data) = match entry.get_entry_type() {
        eraftpb::EntryType::EntryNormal => (EntryKind::Command, entry.data.clone()),
        eraftpb::EntryType::EntryConfChange | eraftpb::EntryType::EntryConfChangeV2 => {
            (EntryKind::Membership, entry.context.clone())
        }
    };
    Entry {
        index: entry.index,
        term: entry.term,
        kind,
        data,
    }
}

pub(crate) fn to_raft_entry(entry: Entry) -> eraftpb::Entry {
    let mut out = eraftpb::Entry {
        index: entry.index,
        term: entry.term,
        ..Default::default()
    };
    match entry.kind {
        EntryKind::Command => out.data = entry.data,
        EntryKind::Membership => {
            out.set_entry_type(eraftpb::EntryType::EntryConfChangeV2);
            out.context = entry.data;
        }
    }
    out
}

pub(crate) fn from_raft_hard_state(state: &eraftpb::HardState) -> HardState {
    HardState {
        term: state.term,
        vote: state.vote,
        commit: state.commit,
    }
}

pub(crate) fn to_raft_hard_state(state: HardState) -> eraftpb::HardState {
    eraftpb::HardState {
        term: state.term,
        vote: state.vote,
        commit: state.commit,
        ..Default::default()
    }
}

pub(crate) fn from_raft_configuration(state: &ConfState) -> Configuration {
    Configuration {
        voters: state.voters.clone(),
        learners: state.learners.clone(),
        voters_outgoing: state.voters_outgoing.clone(),
        learners_next: state.learners_next.clone(),
        auto_leave: state.auto_leave,
    }
}

pub(crate) fn to_raft_configuration(configuration: &Configuration) -> ConfState {
    ConfState {
        voters: configuration.voters.clone(),
        learners: configuration.learners.clone(),
        voters_outgoing: configuration.voters_outgoing.clone(),
        learners_next: configuration.learners_next.clone(),
        auto_leave: configuration.auto_leave,
        ..Default::default()
    }
}

pub(crate) fn from_raft_metadata(metadata: &eraftpb::SnapshotMetadata) -> SnapshotMeta {
    SnapshotMeta {
        index: metadata.index,
        term: metadata.term,
        configuration: from_raft_configuration(metadata.get_conf_state()),
    }
}

/// Converts snapshot metadata to the raft crate's snapshot type, leaving the payload empty.
pub(crate) fn to_raft_snapshot(meta: &SnapshotMeta) -> eraftpb::Snapshot {
    let mut snapshot = eraftpb::Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = meta.index;
    metadata.term = meta.term;
    metadata.set_conf_state(to_raft_configuration(&meta.configuration));
    snapshot
}

/// Converts a message of the raft crate. Returns `None` for local message types, which are never sent to peers.
pub(crate) fn from_raft_message(mut message: eraftpb::Message) -> Option<RaftMessage> {
    let kind = from_raft_kind(message.get_msg_type())?;
    let snapshot = (kind == RaftKind::Snapshot)
        .then(|| from_raft_metadata(message.get_snapshot().get_metadata()));
    let entries = message.take_entries().iter().map(from_raft_entry).collect();

    Some(RaftMessage {
        kind,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        entries,
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        request_snapshot: message.request_snapshot,
        context: message.context,
        snapshot,
        clock: None,
    })
}

pub(crate) fn to_raft_message(from: u64, to: u64, message: RaftMessage) -> eraftpb::Message {
    let mut out = eraftpb::Message {
        from,
        to,
        term: message.term,
        log_term: message.log_term,
        index: message.index,
        commit: message.commit,
        commit_term: message.commit_term,
        reject: message.reject,
        reject_hint: message.reject_hint,
        request_snapshot: message.request_snapshot,
        context: message.context,
        ..Default::default()
    };

    out.set_msg_type(to_raft_kind(message.kind));
    out.set_entries(
        message
            .entries
            .into_iter()
            .map(to_raft_entry)
            .collect::<Vec<_>>()
            .into(),
    );
    if let Some(meta) = &message.snapshot {
        out.set_snapshot(to_raft_snapshot(meta));
    }
    out
}

fn from_raft_kind(kind: MessageType) -> Option<RaftKind> {
    Some(match kind {
        MessageType::MsgAppend => RaftKind::Append,
        MessageType::MsgAppendResponse => RaftKind::AppendResponse,
        MessageType::MsgRequestVote => RaftKind::Vote,
        MessageType::MsgRequestVoteResponse => RaftKind::VoteResponse,
        MessageType::MsgSnapshot => RaftKind::Snapshot,
        MessageType::MsgHeartbeat => RaftKind::Heartbeat,
        MessageType::MsgHeartbeatResponse => RaftKind::HeartbeatResponse,
        MessageType::MsgTransferLeader => RaftKind::TransferLeader,
        MessageType::MsgTimeoutNow => RaftKind::TimeoutNow,
        MessageType::MsgReadIndex => RaftKind::ReadIndex,
        MessageType::MsgReadIndexResp => RaftKind::ReadIndexResponse,
        MessageType::MsgRequestPreVote => RaftKind::PreVote,
        MessageType::MsgRequestPreVoteResponse => RaftKind::PreVoteResponse,
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum => return None,
    })
}

fn to_raft_kind(kind: RaftKind) -> MessageType {
    match kind {
        RaftKind::Append => MessageType::MsgAppend,
        RaftKind::AppendResponse => MessageType::MsgAppendResponse,
        RaftKind::Vote => MessageType::MsgRequestVote,
        RaftKind::VoteResponse => MessageType::MsgRequestVoteResponse,
        RaftKind::Snapshot => MessageType::MsgSnapshot,
        RaftKind::Heartbeat => MessageType::MsgHeartbeat,
        RaftKind::HeartbeatResponse => MessageType::MsgHeartbeatResponse,
        RaftKind::TransferLeader => MessageType::MsgTransferLeader,
        RaftKind::TimeoutNow => MessageType::MsgTimeoutNow,
        RaftKind::ReadIndex => MessageType::MsgReadIndex,
        RaftKind::ReadIndexResponse => MessageType::MsgReadIndexResp,
        RaftKind::PreVote => MessageType::MsgRequestPreVote,
        RaftKind::PreVoteResponse => MessageType::MsgRequestPreVoteResponse,
    }
}
