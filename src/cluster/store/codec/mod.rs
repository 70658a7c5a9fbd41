//! Encodes and decodes commands, for the Raft log and for forwarding between members.
//!
//! An encoded command is called a body. A member forwards only the body to the leader. The leader
//! turns it into a log entry with [`entry`], which prepends a timestamp and an optional command id.

pub(super) mod access_codec;
pub(super) mod decision_codec;
pub(super) mod field_codec;
pub(super) mod host_codec;
pub(super) mod member_codec;
pub(super) mod record_fields;
mod renewal_codec;
pub(super) mod transaction_codec;

use bytes::Bytes;

use oxetcd_base::cluster::{ClusterVersion, Member, MemberId, PublicKey};

use super::audit::codec::decode_history_entry;
pub use super::audit::codec::{encode_authored, encode_history_command, split_authored};
pub use super::encoding::binary::Malformed;
use super::encoding::binary::{Reader, put_bytes, put_length, put_member_id, put_number, put_path};
use super::encoding::{COMMAND_CAPACITY_BYTES, kind};
use super::migrate::rollouts::record_codec::decode_record_change;
use super::{
    Absent, Alarm, AlarmChange, Check, ClusterTime, Command, CommandId, Condition, LogEntry, Path,
    Stamped, VersionRaise, WallTime, mvcc,
};
use access_codec::{change, put_change};
use decision_codec::decode_decision;
pub use decision_codec::encode_decision;
use field_codec::{content, option, put_new, put_option, put_ttl, ttl};
use host_codec::decode_host_change;
pub use host_codec::encode_host_change;
use member_codec::{decode_capacity, decode_client_urls, decode_permit_change};
pub use member_codec::{encode_capacity, encode_client_urls, encode_permit_change};
use renewal_codec::decode_key_renewals;
pub use renewal_codec::encode_key_renewals;
use transaction_codec::{put_transaction, transaction};

/// Maximum size of a log entry's header in bytes. The header holds a timestamp, a flag that says
/// whether a command id follows, and that id (a member id and a sequence number).
const HEAD_BYTES_MAX: usize = 8 + 1 + 8 + 8;

/// Encodes a command as the body of a log entry, without a timestamp or id.
pub fn encode_command(command: &Command) -> Bytes {
    let mut out = Vec::with_capacity(COMMAND_CAPACITY_BYTES);
    put_command(&mut out, command);
    Bytes::from(out)
}

/// Encodes `command` inside a [`Command::Checked`], so that it is applied only if its authorization
/// still holds.
///
/// With an idempotency `key`, the result has the form `Checked(Once(command))`.
pub fn encode_checked(check: Check, key: Option<&[u8]>, command: &Command) -> Bytes {
    let mut out = Vec::with_capacity(COMMAND_CAPACITY_BYTES);
    put_checked(&mut out, check, key, command);
    Bytes::from(out)
}

/// Builds a log entry by prepending a timestamp and an optional id to an already encoded command.
pub fn entry(stamp: ClusterTime, id: Option<CommandId>, command: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(HEAD_BYTES_MAX + command.len());
    put_head(&mut out, stamp, id);
    out.extend_from_slice(command);
    Bytes::from(out)
}

/// Encodes a command with its timestamp and id as a complete log entry.
pub fn encode_stamped(stamped: &Stamped) -> Bytes {
    let mut out = Vec::with_capacity(HEAD_BYTES_MAX + 64);
    put_head(&mut out, stamped.stamp, stamped.id);
    put_command(&mut out, &stamped.command);
    Bytes::from(out)
}

/// Decodes a command, copying its strings and values out of `body`.
///
/// # Errors
///
/// [`Malformed`]: the bytes are not the result of [`encode_command`].
pub fn decode_command(body: &[u8]) -> Result<Command, Malformed> {
    let mut reader = Reader::new(body);
    let command = command(&mut reader)?;
    reader.end()?;
    Ok(command)
}

/// Decodes a Raft log entry that holds a [`Command`]. The decoded values are slices of `bytes`; the
/// store copies a value when it needs to keep it.
///
/// # Errors
///
/// [`Malformed`]: the bytes are not a valid entry, or hold a variant other than
/// `LogEntry::Command`.
pub fn decode_stamped(bytes: &Bytes) -> Result<Stamped, Malformed> {
    match decode_entry(bytes)? {
        LogEntry::Command(stamped) => Ok(stamped),
        LogEntry::Raise { .. }
        | LogEntry::V3 { .. }
        | LogEntry::Renewals { .. }
        | LogEntry::KeyRenewals { .. }
        | LogEntry::Permits { .. }
        | LogEntry::Hosts { .. }
        | LogEntry::Records { .. }
        | LogEntry::Decision { .. }
        | LogEntry::History { .. }
        | LogEntry::Authored { .. }
        | LogEntry::Capacity { .. }
        | LogEntry::ClientUrls { .. } => Err(Malformed("not a command of cluster version 1")),
    }
}

/// Decodes an entry of any supported cluster version.
pub fn decode_entry(bytes: &Bytes) -> Result<LogEntry, Malformed> {
    let mut reader = Reader::sharing(bytes);
    let (stamp, id) = head(&mut reader)?;

    match &bytes[bytes.len() - reader.left()..] {
        body @ [kind::AUTHORED, ..] => {
            let (author, body) = split_authored(body).ok_or(Malformed("an invalid author"))?;
            let entry = Box::new(decode_entry(&entry(stamp, id, body))?);
            Ok(LogEntry::Authored { author, entry })
        }
        [kind::HISTORY, ..] => {
            let command = Box::new(decode_history_entry(reader)?);
            Ok(LogEntry::History { stamp, id, command })
        }
        [kind::RAISE_VERSION, fields @ ..] => {
            decode_raise(fields).map(|raise| LogEntry::Raise { stamp, id, raise })
        }
        [kind::V3, ..] => {
            mvcc::codec::decode(reader).map(|command| LogEntry::V3 { stamp, id, command })
        }
        [kind::RENEW_LEASES, fields @ ..] => {
            let renewals = mvcc::Renewals::decode(fields)?;
            Ok(LogEntry::Renewals {
                stamp,
                id,
                renewals,
            })
        }
        [kind::RENEW_KEYS, fields @ ..] => {
            decode_key_renewals(fields).map(|command| LogEntry::KeyRenewals { stamp, id, command })
        }
        [kind::SET_CLIENT_URLS, fields @ ..] => {
            let (member, urls) = decode_client_urls(fields)?;
            Ok(LogEntry::ClientUrls {
                stamp,
                id,
                member,
                urls,
            })
        }
        [kind::SET_CAPACITY, fields @ ..] => {
            let (member, bytes) = decode_capacity(fields)?;
            Ok(LogEntry::Capacity {
                stamp,
                id,
                member,
                bytes,
            })
        }
        [kind::CHANGE_HOSTS, fields @ ..] => {
            decode_host_change(fields).map(|change| LogEntry::Hosts { stamp, id, change })
        }
        [kind::CHANGE_RECORDS, fields @ ..] => {
            let change = Box::new(decode_record_change(fields)?);
            Ok(LogEntry::Records { stamp, id, change })
        }
        body @ [kind::STORE_DECISION | kind::STORE_DECISION_WITH_DELTAS, ..] => {
            let decision = Box::new(decode_decision(body)?);
            Ok(LogEntry::Decision {
                stamp,
                id,
                decision,
            })
        }
        [kind::CHANGE_PERMITS, fields @ ..] => {
            decode_permit_change(fields).map(|change| LogEntry::Permits { stamp, id, change })
        }
        _ => {
            let command = command(&mut reader)?;
            reader.end()?;
            Ok(LogEntry::Command(Stamped { stamp, id, command }))
        }
    }
}

/// Returns whether `body` is a valid command that a member may forward to the leader.
pub fn is_forwardable(body: &[u8]) -> bool {
    match body {
        [kind::AUTHORED, ..] => split_authored(body).is_some_and(|(_, body)| is_forwardable(body)),
        [kind::HISTORY, ..] => decode_history_entry(Reader::new(body)).is_ok(),
        [kind::RAISE_VERSION, fields @ ..] => decode_raise(fields).is_ok(),
        [kind::SET_CLIENT_URLS, fields @ ..] => decode_client_urls(fields).is_ok(),
        [kind::SET_CAPACITY, fields @ ..] => decode_capacity(fields).is_ok(),
        [kind::CHANGE_HOSTS, fields @ ..] => decode_host_change(fields).is_ok(),
        [kind::CHANGE_RECORDS, fields @ ..] => decode_record_change(fields).is_ok(),
        // Allow a rollout decision to be forwarded, although only a leader creates one. A deposed
        // leader may forward its pending writes, including decisions, to the new leader. That is
        // harmless, because the store rejects a decision from an earlier Raft term.
        [kind::STORE_DECISION | kind::STORE_DECISION_WITH_DELTAS, ..] => {
            decode_decision(body).is_ok()
        }
        [kind::RENEW_KEYS, fields @ ..] => decode_key_renewals(fields).is_ok(),
        [kind::RENEW_LEASES, fields @ ..] => mvcc::Renewals::decode(fields).is_ok(),
        [kind::V3, ..] => mvcc::codec::decode(Reader::new(body))
            .is_ok_and(|command| !command.operation.is_from_leader()),
        _ => decode_command(body).is_ok_and(|command| command.is_from_client()),
    }
}

/// Returns whether an entry changes the enrolled hosts, without decoding its fields.
pub fn is_host_change(entry: &[u8]) -> bool {
    let mut reader = Reader::new(entry);
    head(&mut reader).is_ok() && {
        let body = &entry[entry.len() - reader.left()..];
        let body = split_authored(body).map_or(body, |(_, body)| body);
        body.first() == Some(&kind::CHANGE_HOSTS)
    }
}

pub fn encode_raise(raise: &VersionRaise) -> Bytes {
    let mut out = vec![kind::RAISE_VERSION];
    put_number(&mut out, raise.version.0.into());
    put_length(&mut out, raise.members.len());
    for id in &raise.members {
        put_member_id(&mut out, *id);
    }
    Bytes::from(out)
}

fn decode_raise(fields: &[u8]) -> Result<VersionRaise, Malformed> {
    let mut reader = Reader::new(fields);
    let version = ClusterVersion::supported(reader.number()?).ok_or(Malformed(
        "it raises the cluster version beyond this release; upgrade this member",
    ))?;
    let members = (0..reader.length()?).map(|_| reader.member_id());
    let members = members.collect::<Result<_, _>>()?;
    reader.end()?;
    Ok(VersionRaise { version, members })
}

/// Returns the timestamp of a log entry. Returns `None` if the entry is too short to have one, such
/// as the empty entry that a new leader appends.
pub fn stamp_of(bytes: &[u8]) -> Option<ClusterTime> {
    let stamp = Reader::new(bytes).fixed().ok()?;
    Some(ClusterTime::from_nanos(stamp))
}

/// Returns the command ID of an encoded Raft log entry, without decoding the command.
pub fn id_of(bytes: &[u8]) -> Option<CommandId> {
    head(&mut Reader::new(bytes)).ok()?.1
}

fn head(reader: &mut Reader<'_>) -> Result<(ClusterTime, Option<CommandId>), Malformed> {
    let stamp = ClusterTime::from_nanos(reader.fixed()?);
    if !reader.flag()? {
        return Ok((stamp, None));
    }
    let member = reader.member_id()?;
    let sequence = reader.fixed()?;
    Ok((stamp, Some(CommandId { member, sequence })))
}

fn put_head(out: &mut Vec<u8>, stamp: ClusterTime, id: Option<CommandId>) {
    out.extend_from_slice(&stamp.as_nanos().to_le_bytes());
    out.push(u8::from(id.is_some()));
    if let Some(id) = id {
        put_member_id(out, id.member);
        out.extend_from_slice(&id.sequence.to_le_bytes());
    }
}

fn put_command(out: &mut Vec<u8>, command: &Command) {
    match command {
        Command::Set { path, content, ttl } => put_new(out, kind::SET, path, content, *ttl),
        Command::Create { path, content, ttl } => put_new(out, kind::CREATE, path, content, *ttl),
        Command::CreateInOrder {
            directory,
            content,
            ttl,
        } => put_new(out, kind::CREATE_IN_ORDER, directory, content, *ttl),
        Command::Update {
            path,
            value,
            directory,
            ttl,
        } => {
            put_at(out, kind::UPDATE, path);
            put_option(out, value.as_deref());
            out.push(u8::from(*directory));
            put_ttl(out, *ttl);
        }
        Command::Refresh {
            path,
            condition,
            ttl,
        } => {
            put_at(out, kind::REFRESH, path);
            put_condition(out, condition);
            put_ttl(out, *ttl);
        }
        Command::CompareAndSwap {
            path,
            condition,
            value,
            ttl,
        } => {
            put_at(out, kind::COMPARE_AND_SWAP, path);
            put_condition(out, condition);
            put_bytes(out, value);
            put_ttl(out, *ttl);
        }
        Command::Delete {
            path,
            directory,
            recursive,
        } => {
            put_at(out, kind::DELETE, path);
            out.extend([u8::from(*directory), u8::from(*recursive)]);
        }
        Command::CompareAndDelete { path, condition } => {
            put_at(out, kind::COMPARE_AND_DELETE, path);
            put_condition(out, condition);
        }

        Command::Transaction(all) => put_transaction(begin(out, kind::TRANSACTION), all),
        Command::Once { key, command } => put_once(out, key, command),
        Command::Checked { check, command } => put_checked(out, *check, None, command),

        Command::Expire => out.push(kind::EXPIRE),
        Command::Tick => out.push(kind::TICK),
        Command::SetWallClock { zero } => put_wall_clock(out, *zero),

        Command::PutMember(member) => put_member(begin(out, kind::PUT_MEMBER), member),
        Command::RemoveMember { id, name } => {
            put_member_id(begin(out, kind::REMOVE_MEMBER), *id);
            put_bytes(out, name.as_bytes());
        }
        Command::ReplaceMember { old, member } => put_replacement(out, *old, member),

        Command::PutSettings(settings) => put_bytes(begin(out, kind::PUT_SETTINGS), settings),
        Command::ChangeAccess(change) => put_change(begin(out, kind::CHANGE_ACCESS), change),
        Command::SetAlarm(change) => put_alarm_change(begin(out, kind::SET_ALARM), *change),
    }
}

fn put_once(out: &mut Vec<u8>, key: &[u8], command: &Command) {
    put_bytes(begin(out, kind::ONCE), key);
    put_command(out, command);
}

fn put_wall_clock(out: &mut Vec<u8>, zero: WallTime) {
    put_number(begin(out, kind::SET_WALL_CLOCK), zero.as_nanos());
}

fn put_checked(out: &mut Vec<u8>, check: Check, key: Option<&[u8]>, command: &Command) {
    begin(out, kind::CHECKED).extend_from_slice(&check.rules.to_le_bytes());
    out.push(match check.absent {
        Absent::Nothing => 0,
        Absent::Directory => 1,
        Absent::Value => 2,
    });
    match key {
        Some(key) => put_once(out, key, command),
        None => put_command(out, command),
    }
}

/// Appends a command's type tag, and returns `out` so that the caller can append the fields.
fn begin(out: &mut Vec<u8>, kind: u8) -> &mut Vec<u8> {
    out.push(kind);
    out
}

fn command(reader: &mut Reader<'_>) -> Result<Command, Malformed> {
    let kind = reader.byte()?;
    if kind != kind::CHECKED {
        return unchecked(kind, reader);
    }
    let rules = reader.fixed()?;
    let absent = match reader.byte()? {
        0 => Absent::Nothing,
        1 => Absent::Directory,
        2 => Absent::Value,
        _ => return Err(Malformed("an unknown condition of a check")),
    };
    let check = Check { rules, absent };
    let kind = reader.byte()?;
    if !is_key_command(kind) && kind != kind::ONCE {
        return Err(Malformed("a check of another command"));
    }
    let command = Box::new(unchecked(kind, reader)?);
    Ok(Command::Checked { check, command })
}

/// Returns whether `kind` is the type tag of a single-key write or a transaction.
fn is_key_command(kind: u8) -> bool {
    matches!(
        kind,
        kind::SET..=kind::COMPARE_AND_DELETE | kind::TRANSACTION
    )
}

fn unchecked(kind: u8, reader: &mut Reader<'_>) -> Result<Command, Malformed> {
    if kind != kind::ONCE {
        return single(kind, reader);
    }
    let key = reader.value()?;
    let kind = reader.byte()?;
    if !is_key_command(kind) {
        return Err(Malformed("an idempotency key of another command"));
    }
    let command = Box::new(single(kind, reader)?);
    Ok(Command::Once { key, command })
}

/// Decodes the fields of a command with the type tag `kind`. The wrappers `Checked` and `Once` are
/// not accepted here.
fn single(kind: u8, reader: &mut Reader<'_>) -> Result<Command, Malformed> {
    Ok(match kind {
        kind::SET => Command::Set {
            path: reader.path()?,
            content: content(reader)?,
            ttl: ttl(reader)?,
        },
        kind::CREATE => Command::Create {
            path: reader.path()?,
            content: content(reader)?,
            ttl: ttl(reader)?,
        },
        kind::CREATE_IN_ORDER => Command::CreateInOrder {
            directory: reader.path()?,
            content: content(reader)?,
            ttl: ttl(reader)?,
        },
        kind::UPDATE => Command::Update {
            path: reader.path()?,
            value: option(reader)?,
            directory: reader.flag()?,
            ttl: ttl(reader)?,
        },
        kind::REFRESH => Command::Refresh {
            path: reader.path()?,
            condition: condition(reader)?,
            ttl: ttl(reader)?,
        },
        kind::COMPARE_AND_SWAP => Command::CompareAndSwap {
            path: reader.path()?,
            condition: condition(reader)?,
            value: reader.value()?,
            ttl: ttl(reader)?,
        },
        kind::DELETE => Command::Delete {
            path: reader.path()?,
            directory: reader.flag()?,
            recursive: reader.flag()?,
        },
        kind::COMPARE_AND_DELETE => Command::CompareAndDelete {
            path: reader.path()?,
            condition: condition(reader)?,
        },
        kind::TRANSACTION => Command::Transaction(transaction(reader)?),

        kind::EXPIRE => Command::Expire,
        kind::TICK => Command::Tick,
        kind::SET_WALL_CLOCK => Command::SetWallClock {
            zero: WallTime::from_nanos(reader.number()?),
        },

        kind::PUT_MEMBER => Command::PutMember(member(reader)?),
        kind::REMOVE_MEMBER => Command::RemoveMember {
            id: reader.member_id()?,
            name: reader.text()?.to_owned(),
        },
        kind::REPLACE_MEMBER => Command::ReplaceMember {
            old: reader.member_id()?,
            member: member(reader)?,
        },

        kind::PUT_SETTINGS => Command::PutSettings(reader.value()?),
        kind::CHANGE_ACCESS => Command::ChangeAccess(change(reader)?),
        kind::SET_ALARM => Command::SetAlarm(AlarmChange {
            member: reader.member_id()?,
            alarm: alarm(reader)?,
            is_active: reader.flag()?,
        }),
        _ => return Err(Malformed("unknown kind of command")),
    })
}

fn put_at(out: &mut Vec<u8>, kind: u8, path: &Path) {
    out.push(kind);
    put_path(out, path);
}

fn put_condition(out: &mut Vec<u8>, condition: &Condition) {
    put_option(out, condition.value.as_deref());
    out.push(u8::from(condition.index.is_some()));
    if let Some(index) = condition.index {
        put_number(out, index);
    }
}

fn condition(reader: &mut Reader<'_>) -> Result<Condition, Malformed> {
    let value = option(reader)?;
    let index = reader.flag()?.then(|| reader.number()).transpose()?;
    Ok(Condition { value, index })
}

fn put_replacement(out: &mut Vec<u8>, old: MemberId, member: &Member) {
    put_member_id(begin(out, kind::REPLACE_MEMBER), old);
    put_member(out, member);
}

fn put_alarm_change(out: &mut Vec<u8>, change: AlarmChange) {
    put_member_id(out, change.member);
    out.extend([change.alarm.number(), u8::from(change.is_active)]);
}

/// Decodes an alarm. Log entries and snapshots share this encoding.
pub(super) fn alarm(reader: &mut Reader<'_>) -> Result<Alarm, Malformed> {
    Alarm::from_number(reader.byte()?).ok_or(Malformed("unknown alarm"))
}

/// Returns whether the encoded command [may store new data](Command::needs_space).
pub fn needs_space(body: &[u8]) -> bool {
    match body {
        [kind::AUTHORED, ..] => split_authored(body).is_some_and(|(_, body)| needs_space(body)),
        [kind::HISTORY, ..] => true,
        [kind::V3, ..] => mvcc::codec::decode(Reader::new(body))
            .is_ok_and(|command| command.operation.needs_space()),
        _ => decode_command(body).is_ok_and(|command| command.needs_space()),
    }
}

/// Appends a member's id, public key, name and URLs. Log entries and snapshots share this encoding.
pub(super) fn put_member(out: &mut Vec<u8>, member: &Member) {
    put_member_id(out, member.id);
    out.extend_from_slice(member.key.as_bytes());
    for text in [&member.name, &member.client_url, &member.peer_url] {
        put_bytes(out, text.as_bytes());
    }
}

pub(super) fn member(reader: &mut Reader<'_>) -> Result<Member, Malformed> {
    Ok(Member {
        id: reader.member_id()?,
        key: PublicKey::new(reader.array()?),
        name: reader.text()?.to_owned(),
        client_url: reader.text()?.to_owned(),
        peer_url: reader.text()?.to_owned(),
    })
}
