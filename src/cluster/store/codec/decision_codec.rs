//! Encodes and decodes the rollout coordinator's data: decisions in the Raft log, and the table of
//! rollout and drain records in snapshots.

use bytes::Bytes;

use oxetcd_fleet::rollout::state::{RecordTable, RecordUpdate};

use super::access_codec::text;
use super::record_fields::{map, optional, put_optional, put_text, put_texts, texts};
use crate::FleetDecision;
use crate::command::AdminAction;
use crate::encoding::binary::{Malformed, Reader, put_length, put_number};
use crate::encoding::delta::Delta;
use crate::encoding::kind::{STORE_DECISION, STORE_DECISION_WITH_DELTAS};

/// Encodes a decision of the rollout coordinator as the body of a log entry.
pub fn encode_decision(decision: &FleetDecision) -> Bytes {
    let mut body = Vec::new();
    let out = &mut body;
    if decision.deltas.is_empty() {
        out.push(STORE_DECISION);
    } else {
        out.push(STORE_DECISION_WITH_DELTAS);
        put_length(out, decision.deltas.len());
        for (name, delta) in &decision.deltas {
            put_text(out, name);
            delta.encode(out);
        }
    }

    put_number(out, decision.term);
    put_number(out, decision.update.revision);
    put_texts(out, &decision.required_announcements);

    put_length(out, decision.update.documents.len());
    for (name, document) in &decision.update.documents {
        put_text(out, name);
        put_optional(out, document.as_deref(), put_text);
    }

    put_optional(out, decision.action.as_ref(), put_action);
    if let Some(id) = decision.undo {
        put_number(out, id);
    }
    body.into()
}

/// Decodes the leader's decision about rollouts and drains from the body of a log entry.
pub(super) fn decode_decision(body: &[u8]) -> Result<FleetDecision, Malformed> {
    let mut reader = Reader::new(body);
    let mut deltas = Vec::new();
    if reader.byte()? == STORE_DECISION_WITH_DELTAS {
        for _ in 0..reader.length()? {
            deltas.push((text(&mut reader)?, Delta::decode(&mut reader)?));
        }
    }

    let term = reader.number()?;
    let revision = reader.number()?;
    let required_announcements = texts(&mut reader)?;

    let mut documents = Vec::new();
    for _ in 0..reader.length()? {
        documents.push((text(&mut reader)?, optional(&mut reader, text)?));
    }

    let action = optional(&mut reader, read_action)?;
    let undo = (reader.left() > 0).then(|| reader.number()).transpose()?;
    reader.end()?;
    Ok(FleetDecision {
        term,
        required_announcements,
        update: RecordUpdate {
            revision,
            documents,
        },
        deltas,
        action,
        undo,
    })
}

pub(crate) fn put_table(out: &mut Vec<u8>, table: &RecordTable) {
    put_number(out, table.state().revision);
    put_length(out, table.documents().len());
    for (name, document) in table.documents() {
        put_text(out, name);
        put_text(out, document);
    }
}

pub(crate) fn read_table(reader: &mut Reader<'_>) -> Result<RecordTable, Malformed> {
    let revision = reader.number()?;
    let documents = map(reader, |reader| Ok((text(reader)?, text(reader)?)))?;
    Ok(RecordTable::load(revision, documents))
}

fn put_action(out: &mut Vec<u8>, action: &AdminAction) {
    out.push(action.is_routine.into());
    put_text(out, &action.action);
    put_text(out, &action.subject);
    put_text(out, &action.message);
}

fn read_action(reader: &mut Reader<'_>) -> Result<AdminAction, Malformed> {
    Ok(AdminAction {
        is_routine: reader.flag()?,
        action: text(reader)?,
        subject: text(reader)?,
        message: text(reader)?,
    })
}
