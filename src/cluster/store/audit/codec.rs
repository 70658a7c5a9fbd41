//! The binary encodings of audit records, of their authors, and of commands such as apply and undo.

use bytes::Bytes;

use oxetcd_base::access::{Author, Principal, WriteNote};
use oxetcd_base::api::Api;
use oxetcd_fleet::change_details::{EventEnd, EventStatus, Omission, OmissionCause, WatchedKey};
use oxetcd_fleet::history::{
    ApplyRequest, ByteString, KeyDiff, SecretKey, TrackedPrefix, UndoRequest, WantedKeys,
};

use super::command::{CommandPart, KeyEdit, Splice, WatchUpdate};
use super::record::{AuditRecord, RecordClass, weigh};
use super::{HistoryCommand, HistoryOperation, LoggedCommand};
use crate::codec::field_codec::{option, put_option};
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number};
use crate::encoding::kind;
use crate::mvcc::codec::{caller, put_caller};

/// The type tags of the audit log's records in a snapshot. They start at 5, because the v3 state
/// uses the lower tags.
pub(super) const HEAD: u8 = 5;
pub(super) const RECORD: u8 = 6;
pub(super) const PROOF: u8 = 7;
pub(super) const UPLOAD: u8 = 8;
pub(super) const WATCHED: u8 = 9;

/// The type tags of the encodings of the `apply` command. Each encoding adds fields to the previous one. The second and
/// third need cluster version 6, and the last two need version 7.
const APPLY: u8 = 1;
const APPLY_WITH_OPTIONS: u8 = 5;
const APPLY_WITH_HOOKS: u8 = 6;
const APPLY_AFTER: u8 = 7;
const APPLY_FIRST: u8 = 8;

/// The type tag of the command that marks a key as secret. It needs cluster version 7.
const MARK_SECRET: u8 = 20;

/// The type tags of an apply that is reduced to its edits, and of a part of a command. They need cluster version 8.
const EDITS: u8 = 21;
const PART: u8 = 22;

/// The type tags of an update of the watched keys, and of the results of event hooks. They need cluster version 11.
const WATCH: u8 = 23;
const EVENTS: u8 = 24;

/// Prepends an author to the body of a command, unless the body already has one.
pub fn encode_authored(author: &Author, body: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(16 + author.by.len() + author.claim.len() + body.len());
    if body.first() != Some(&kind::AUTHORED) {
        out.push(kind::AUTHORED);
        put_author(&mut out, author);
        if let Some(note) = &author.note {
            put_note(&mut out, note);
        }
    }
    out.extend_from_slice(body);
    out.into()
}

/// Splits the output of [`encode_authored`] into the author and the command's body. Returns `None` for any other input.
pub fn split_authored(body: &[u8]) -> Option<(Author, &[u8])> {
    let mut reader = Reader::new(body.strip_prefix(&[kind::AUTHORED])?);
    let mut author = read_author(&mut reader).ok()?;
    if body.get(body.len() - reader.left()) == Some(&kind::NOTE) {
        author.note = Some(Box::new(read_note(&mut reader).ok()?));
    }

    let rest = &body[body.len() - reader.left()..];
    (rest.first() != Some(&kind::AUTHORED)).then_some((author, rest))
}

/// Encodes a request to apply keys, undo a change or track a prefix, as the body of a Raft log
/// entry.
pub fn encode_history_command(command: &HistoryCommand) -> Bytes {
    let mut body = begin_body(command.token, &command.caller);
    let out = &mut body;

    match &command.order {
        HistoryOperation::Apply(request) => put_apply(out, request),
        HistoryOperation::Undo(request) => {
            out.extend([2, u8::from(request.force)]);
            put_number(out, request.id);
            put_bytes(out, request.message.as_bytes());
        }
        HistoryOperation::Track(tracked) => put_tracked(out, 3, tracked),
        HistoryOperation::Untrack(tracked) => put_tracked(out, 4, tracked),
        HistoryOperation::MarkSecret(secret) => {
            out.extend([MARK_SECRET, secret.api as u8]);
            put_bytes(out, secret.key.as_bytes());
        }
    }
    body.into()
}

/// Encodes an apply whose keys are given by `edits`, as the body of a Raft log entry.
pub(super) fn encode_edits(
    token: [u64; 2],
    caller: &Principal,
    request: &ApplyRequest,
    edits: &[KeyEdit],
) -> Bytes {
    let mut body = begin_body(token, caller);
    let out = &mut body;
    out.push(EDITS);
    put_apply(out, request);

    put_length(out, edits.len());
    for edit in edits {
        put_bytes(out, &edit.key);
        out.push(edit.value.is_some().into());
        if let Some(splice) = &edit.value {
            put_length(out, splice.head);
            put_bytes(out, &splice.middle);
            put_length(out, splice.tail);
        }
    }
    body.into()
}

/// Encodes a part of a command of `caller`, as the body of a Raft log entry.
pub(super) fn encode_part(caller: &Principal, part: &CommandPart) -> Bytes {
    let mut body = begin_body(part.digest, caller);
    let out = &mut body;
    out.push(PART);
    put_length(out, part.number);
    out.push(part.is_last.into());
    put_bytes(out, &part.bytes);
    body.into()
}

/// Encodes an update of the watched keys, as the body of a Raft log entry. It needs no token,
/// because a repetition changes nothing.
pub(super) fn encode_watch(update: &WatchUpdate) -> Bytes {
    let mut body = begin_body([0, 0], &Principal::Root);
    let out = &mut body;
    out.push(WATCH);

    for keys in [&update.removed, &update.added] {
        put_length(out, keys.len());
        for watched in keys {
            out.extend([watched.api as u8, watched.recursive.into()]);
            put_bytes(out, watched.key.as_bytes());
        }
    }
    body.into()
}

/// Encodes the results of event hooks for the change `id`, as the body of a Raft log entry.
pub(super) fn encode_events(id: u64, statuses: &[EventStatus]) -> Bytes {
    let mut body = begin_body([0, 0], &Principal::Root);
    body.push(EVENTS);
    put_number(&mut body, id);
    put_event_statuses(&mut body, statuses);
    body.into()
}

fn begin_body(token: [u64; 2], caller: &Principal) -> Vec<u8> {
    let mut body = vec![kind::HISTORY];
    put_token(&mut body, token);
    put_caller(&mut body, caller);
    body
}

fn put_apply(out: &mut Vec<u8>, request: &ApplyRequest) {
    let wanted = &request.wanted;
    let order = if request.first.is_some() {
        APPLY_FIRST
    } else if request.after.is_some() {
        APPLY_AFTER
    } else if !wanted.hook_prefixes.is_empty() {
        APPLY_WITH_HOOKS
    } else if request.needs_version_6() {
        APPLY_WITH_OPTIONS
    } else {
        APPLY
    };

    out.extend([order, wanted.api as u8]);
    put_texts(out, &wanted.prefixes);
    put_length(out, wanted.keys.len());
    for (key, value) in &wanted.keys {
        put_bytes(out, key.as_bytes());
        put_bytes(out, value);
    }

    put_bytes(out, wanted.file.as_bytes());
    if order >= APPLY_WITH_HOOKS {
        put_texts(out, &wanted.hook_prefixes);
    }
    put_option(out, request.expect.as_ref().map(String::as_bytes));
    put_bytes(out, request.message.as_bytes());
    if order != APPLY {
        out.extend([request.undo_on_failure, request.secret].map(u8::from));
    }
    if let Some(host) = &request.first {
        put_bytes(out, host.as_bytes());
        out.push(request.after.is_some().into());
    }
    if let Some(after) = request.after {
        put_number(out, after);
    }
}

/// Decodes the body of a log entry of the history. Trailing bytes are an error.
pub(crate) fn decode_history_entry(mut body: Reader<'_>) -> Result<LoggedCommand, Malformed> {
    let reader = &mut body;
    reader.byte()?;
    let token = read_token(reader)?;
    let caller = caller(reader)?;

    let logged = match reader.byte()? {
        EDITS => LoggedCommand::Edits {
            token,
            caller,
            request: reader.byte().and_then(|order| read_apply(reader, order))?,
            edits: read_list(reader, read_edit)?,
        },
        PART => LoggedCommand::Part(CommandPart {
            digest: token,
            number: reader.length()?,
            is_last: reader.flag()?,
            bytes: reader.value()?,
        }),
        WATCH => LoggedCommand::Watch(WatchUpdate {
            removed: read_list(reader, read_watched)?,
            added: read_list(reader, read_watched)?,
        }),
        EVENTS => LoggedCommand::Events {
            id: reader.number()?,
            statuses: read_list(reader, read_event_status)?,
        },
        order => LoggedCommand::Whole(HistoryCommand {
            token,
            caller,
            order: read_operation(reader, order)?,
        }),
    };

    body.end()?;
    Ok(logged)
}

fn read_operation(reader: &mut Reader<'_>, order: u8) -> Result<HistoryOperation, Malformed> {
    Ok(match order {
        2 => HistoryOperation::Undo(UndoRequest {
            force: reader.flag()?,
            id: reader.number()?,
            message: read_text(reader)?,
        }),
        3 => HistoryOperation::Track(read_tracked(reader)?),
        4 => HistoryOperation::Untrack(read_tracked(reader)?),
        MARK_SECRET => HistoryOperation::MarkSecret(SecretKey {
            api: read_api(reader)?,
            key: read_text(reader)?,
        }),
        _ => HistoryOperation::Apply(read_apply(reader, order)?),
    })
}

fn read_apply(reader: &mut Reader<'_>, order: u8) -> Result<ApplyRequest, Malformed> {
    if !matches!(
        order,
        APPLY | APPLY_WITH_OPTIONS | APPLY_WITH_HOOKS | APPLY_AFTER | APPLY_FIRST
    ) {
        return Err(Malformed("an unknown order of the history"));
    }

    Ok(ApplyRequest {
        wanted: WantedKeys {
            api: read_api(reader)?,
            prefixes: read_list(reader, read_text)?,
            keys: read_list(reader, |reader| {
                Ok((read_text(reader)?, ByteString(reader.value()?)))
            })?,
            file: read_text(reader)?,
            hook_prefixes: if order >= APPLY_WITH_HOOKS {
                read_list(reader, read_text)?
            } else {
                Vec::new()
            },
        },
        expect: reader.flag()?.then(|| read_text(reader)).transpose()?,
        message: read_text(reader)?,
        undo_on_failure: order != APPLY && reader.flag()?,
        secret: order != APPLY && reader.flag()?,
        first: (order == APPLY_FIRST)
            .then(|| read_text(reader))
            .transpose()?,
        after: (order == APPLY_AFTER || order == APPLY_FIRST && reader.flag()?)
            .then(|| reader.number())
            .transpose()?,
    })
}

fn read_edit(reader: &mut Reader<'_>) -> Result<KeyEdit, Malformed> {
    let key = ByteString(reader.value()?);
    if !reader.flag()? {
        return Ok(KeyEdit { key, value: None });
    }

    let value = Some(Splice {
        head: reader.length()?,
        middle: reader.value()?,
        tail: reader.length()?,
    });
    Ok(KeyEdit { key, value })
}

pub(super) fn encode_record(record: &AuditRecord) -> Bytes {
    let mut encoded = Vec::with_capacity(128 + record.keys.iter().map(weigh).sum::<usize>());
    let out = &mut encoded;
    out.extend([RECORD, record.class as u8]);
    put_number(out, record.id);
    put_author(out, &record.author);
    for text in [
        &record.action,
        &record.subject,
        &record.message,
        &record.file,
    ] {
        put_bytes(out, text.as_bytes());
    }
    out.push(record.api as u8);
    put_number(out, record.index);
    put_number(out, record.undoes.unwrap_or(0));
    put_texts(out, &record.prefixes);
    out.push(record.is_truncated.into());

    put_length(out, record.keys.len());
    for diff in &record.keys {
        put_bytes(out, &diff.key);
        put_option(out, diff.before.as_deref());
        put_option(out, diff.after.as_deref());
        out.extend([diff.was_temporary, diff.is_temporary].map(u8::from));
    }

    if let Some(since) = record.since {
        put_number(out, since);
        out.push(record.undo_as.is_some().into());
        if let Some(caller) = &record.undo_as {
            put_caller(out, caller);
        }

        // Each optional field needs all those before it.
        let has_details = record.keys.iter().any(|diff| diff.is_restricted)
            || !record.omissions.is_empty()
            || !record.events.is_empty();
        let has_directory_field = record.created_directory.is_some() || has_details;
        let has_host_field = record.first.is_some() || has_directory_field;
        if !record.proven_before.is_empty() || has_host_field {
            for diff in &record.keys {
                out.push(record.proven_before.contains(&diff.key).into());
            }
        }
        if has_host_field {
            put_bytes(out, record.first.as_deref().unwrap_or_default().as_bytes());
        }
        if has_directory_field {
            let directory = record.created_directory.as_deref().unwrap_or_default();
            put_bytes(out, directory.as_bytes());
        }
        if has_details {
            put_details(out, record);
        }
    }
    encoded.into_boxed_slice().into()
}

/// Appends the fields of a record that cluster version 11 adds.
fn put_details(out: &mut Vec<u8>, record: &AuditRecord) {
    out.extend(record.keys.iter().map(|diff| u8::from(diff.is_restricted)));

    put_length(out, record.omissions.keys.len());
    for omission in &record.omissions.keys {
        put_bytes(out, &omission.key);
        out.push(omission.cause as u8);
    }
    put_length(out, record.omissions.more);

    put_event_statuses(out, &record.events);
}

fn read_details(reader: &mut Reader<'_>, record: &mut AuditRecord) -> Result<(), Malformed> {
    for diff in &mut record.keys {
        diff.is_restricted = reader.flag()?;
    }

    record.omissions.keys = read_list(reader, |reader| {
        Ok(Omission {
            key: ByteString(reader.value()?),
            cause: read_variant(reader, &OmissionCause::ALL)?,
        })
    })?;
    record.omissions.more = reader.length()?;

    record.events = read_list(reader, read_event_status)?;
    Ok(())
}

fn put_event_statuses(out: &mut Vec<u8>, statuses: &[EventStatus]) {
    put_length(out, statuses.len());
    for status in statuses {
        put_bytes(out, status.host.as_bytes());
        put_bytes(out, status.hook.as_bytes());
        out.push(status.result as u8);
        put_bytes(out, status.failure.as_bytes());
    }
}

fn read_event_status(reader: &mut Reader<'_>) -> Result<EventStatus, Malformed> {
    Ok(EventStatus {
        host: read_text(reader)?,
        hook: read_text(reader)?,
        result: read_variant(reader, &EventEnd::ALL)?,
        failure: read_text(reader)?,
    })
}

fn read_watched(reader: &mut Reader<'_>) -> Result<WatchedKey, Malformed> {
    Ok(WatchedKey {
        api: read_api(reader)?,
        recursive: reader.flag()?,
        key: read_text(reader)?,
    })
}

fn read_variant<T: Copy>(reader: &mut Reader<'_>, variants: &[T]) -> Result<T, Malformed> {
    let variant = variants.get(usize::from(reader.byte()?)).copied();
    variant.ok_or(Malformed("an unknown detail of a change"))
}

/// Decodes a record. Its keys and values are slices of `encoded`, not copies.
pub(super) fn decode_record(encoded: &Bytes) -> Result<AuditRecord, Malformed> {
    let mut whole = Reader::sharing(encoded);
    let reader = &mut whole;
    reader.byte()?;

    let class = RecordClass::ALL.get(usize::from(reader.byte()?)).copied();
    let mut record = AuditRecord {
        class: class.ok_or(Malformed("an unknown class of a change"))?,
        id: reader.number()?,
        author: read_author(reader)?,
        action: read_text(reader)?,
        subject: read_text(reader)?,
        message: read_text(reader)?,
        file: read_text(reader)?,
        api: read_api(reader)?,
        index: reader.number()?,
        undoes: read_id(reader)?,
        prefixes: read_list(reader, read_text)?,
        is_truncated: reader.flag()?,
        keys: read_list(reader, |reader| {
            Ok(KeyDiff {
                key: ByteString(reader.value()?),
                before: option(reader)?.map(ByteString),
                after: option(reader)?.map(ByteString),
                was_temporary: reader.flag()?,
                is_temporary: reader.flag()?,
                ..KeyDiff::default()
            })
        })?,
        ..AuditRecord::default()
    };

    if reader.left() > 0 {
        record.since = Some(reader.number()?);
        record.undo_as = reader.flag()?.then(|| caller(reader)).transpose()?;
    }
    if reader.left() > 0 {
        for diff in &record.keys {
            if reader.flag()? {
                record.proven_before.insert(diff.key.clone());
            }
        }
    }
    if reader.left() > 0 {
        record.first = Some(read_text(reader)?).filter(|host| !host.is_empty());
    }
    if reader.left() > 0 {
        record.created_directory = Some(read_text(reader)?).filter(|path| !path.is_empty());
    }
    if reader.left() > 0 {
        read_details(reader, &mut record)?;
    }
    whole.end()?;
    Ok(record)
}

fn put_author(out: &mut Vec<u8>, author: &Author) {
    put_number(out, author.time);
    put_bytes(out, author.by.as_bytes());
    put_bytes(out, author.claim.as_bytes());
}

fn read_author(reader: &mut Reader<'_>) -> Result<Author, Malformed> {
    Ok(Author {
        time: reader.number()?,
        by: read_text(reader)?,
        claim: read_text(reader)?,
        note: None,
    })
}

fn put_note(out: &mut Vec<u8>, note: &WriteNote) {
    out.push(kind::NOTE);
    put_bytes(out, note.message.as_bytes());
    out.extend([note.is_awaited, note.undo_as.is_some()].map(u8::from));
    if let Some(caller) = &note.undo_as {
        put_caller(out, caller);
    }
}

fn read_note(reader: &mut Reader<'_>) -> Result<WriteNote, Malformed> {
    reader.byte()?;
    Ok(WriteNote {
        message: read_text(reader)?,
        is_awaited: reader.flag()?,
        undo_as: reader.flag()?.then(|| caller(reader)).transpose()?,
    })
}

fn put_tracked(out: &mut Vec<u8>, order: u8, tracked: &TrackedPrefix) {
    out.extend([order, tracked.api as u8]);
    put_bytes(out, tracked.prefix.as_bytes());
}

fn read_tracked(reader: &mut Reader<'_>) -> Result<TrackedPrefix, Malformed> {
    Ok(TrackedPrefix {
        api: read_api(reader)?,
        prefix: read_text(reader)?,
    })
}

pub(super) fn put_token(out: &mut Vec<u8>, token: [u64; 2]) {
    out.extend(token.into_iter().flat_map(u64::to_le_bytes));
}

pub(super) fn read_token(reader: &mut Reader<'_>) -> Result<[u64; 2], Malformed> {
    Ok([reader.fixed()?, reader.fixed()?])
}

fn put_texts(out: &mut Vec<u8>, texts: &[String]) {
    put_length(out, texts.len());
    for text in texts {
        put_bytes(out, text.as_bytes());
    }
}

fn read_list<T>(
    reader: &mut Reader<'_>,
    read: fn(&mut Reader<'_>) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    (0..reader.length()?).map(|_| read(reader)).collect()
}

pub(super) fn read_text(reader: &mut Reader<'_>) -> Result<String, Malformed> {
    reader.text().map(str::to_owned)
}

pub(super) fn read_id(reader: &mut Reader<'_>) -> Result<Option<u64>, Malformed> {
    Ok(Some(reader.number()?).filter(|id| *id > 0))
}

pub(super) fn read_api(reader: &mut Reader<'_>) -> Result<Api, Malformed> {
    Ok(if reader.flag()? { Api::V3 } else { Api::V2 })
}
