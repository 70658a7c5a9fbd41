//! Encodes and decodes the rollout and drain fields that were added in cluster version 5.

use super::messages::{HookFacts, StepOrigin, StepTrust};
use super::{HaltDetail, HookStanding, HostAbsence, QueueTicket, QueuedReboot, Records};

use super::field_codec::{CAUSES, put_variant, put_view, variant, view};
use crate::codec::access_codec::text;
use crate::codec::record_fields::{map, optional, put_optional, put_text, put_texts, texts};
use crate::encoding::binary::{Malformed, Reader, put_length, put_number};

const TRUSTS: &[StepTrust] = &[StepTrust::Unproven, StepTrust::Open, StepTrust::Proven];

/// Returns whether the rollout and drain records use any field added in cluster version 5. If so,
/// they must be encoded in the newer format, `record_codec::FORMAT`.
pub(super) fn has_additions(records: &Records) -> bool {
    !records.absences.is_empty()
        || !records.reboots.is_empty()
        || records.rollouts.values().any(|rollout| {
            rollout.probe > 0
                || !rollout.held.is_empty()
                || rollout
                    .halt
                    .as_ref()
                    .is_some_and(|halt| halt.detail.is_some())
                || rollout
                    .hosts
                    .values()
                    .any(|own| own.standing != HookStanding::default())
        })
}

/// Appends the fields added in cluster version 5. In a snapshot, they follow all the older rollout
/// and drain fields.
pub(super) fn put_additions(out: &mut Vec<u8>, records: &Records) {
    for rollout in records.rollouts.values() {
        put_number(out, rollout.probe);
        put_texts(out, &rollout.held);
        if let Some(halt) = &rollout.halt {
            put_optional(out, halt.detail.as_ref(), put_detail);
        }
        for own in rollout.hosts.values() {
            put_standing(out, &own.standing);
        }
    }
    put_length(out, records.absences.len());
    for (host, absence) in &records.absences {
        put_text(out, host);
        put_number(out, absence.revision);
        put_variant(out, CAUSES, &absence.cause);
        put_texts(out, &absence.services);
        out.push(absence.is_released.into());
    }
    put_length(out, records.reboots.len());
    for (host, reboot) in &records.reboots {
        put_text(out, host);
        put_ticket(out, reboot.ticket);
        put_texts(out, &reboot.services);
        out.push(reboot.is_trusted.into());
    }
}

pub(super) fn read_additions(
    reader: &mut Reader<'_>,
    records: &mut Records,
) -> Result<(), Malformed> {
    for (group, mut rollout) in records.rollouts.clone() {
        rollout.probe = reader.number()?;
        rollout.held = texts(reader)?;
        if let Some(halt) = &mut rollout.halt {
            halt.detail = optional(reader, detail)?;
        }
        for (host, mut registration) in rollout.hosts.clone() {
            registration.standing = standing(reader)?;
            rollout.hosts.insert(host, registration);
        }
        records.rollouts.insert(group, rollout);
    }

    records.absences = map(reader, |reader| {
        Ok((
            text(reader)?,
            HostAbsence {
                revision: reader.number()?,
                cause: variant(reader, CAUSES)?,
                services: texts(reader)?,
                is_released: reader.flag()?,
            },
        ))
    })?;

    records.reboots = map(reader, |reader| {
        Ok((
            text(reader)?,
            QueuedReboot {
                ticket: ticket(reader)?,
                services: texts(reader)?,
                is_trusted: reader.flag()?,
            },
        ))
    })?;
    Ok(())
}

pub(super) fn origin(reader: &mut Reader<'_>) -> Result<StepOrigin, Malformed> {
    Ok(StepOrigin {
        time: reader.number()?,
        trust: variant(reader, TRUSTS)?,
        services: texts(reader)?,
    })
}

pub(super) fn facts(reader: &mut Reader<'_>) -> Result<HookFacts, Malformed> {
    Ok(HookFacts {
        keys: texts(reader)?,
        source_keys: texts(reader)?,
        file: text(reader)?,
        confirmed: reader.number()?,
        has_never_passed: reader.flag()?,
        is_broken: reader.flag()?,
        has_held: reader.flag()?,
        failed_step: text(reader)?,
        output: text(reader)?,
    })
}

fn put_standing(out: &mut Vec<u8>, own: &HookStanding) {
    put_variant(out, TRUSTS, &own.trust);
    put_optional(out, own.file.as_deref(), put_text);
    put_optional(out, own.good_file.as_deref(), put_text);
    put_texts(out, &own.keys);
    put_texts(out, &own.source_keys);
    put_texts(out, &own.services);
    put_number(out, own.confirmed);
    put_optional(out, own.good.as_ref(), put_view);
    put_optional(out, own.wanted.as_ref(), put_view);
    put_optional(out, own.ticket, put_ticket);
    out.extend(
        [
            own.is_new,
            own.is_idle,
            own.is_broken,
            own.is_retry,
            own.is_behind,
        ]
        .map(u8::from),
    );
}

fn standing(reader: &mut Reader<'_>) -> Result<HookStanding, Malformed> {
    Ok(HookStanding {
        trust: variant(reader, TRUSTS)?,
        file: optional(reader, text)?,
        good_file: optional(reader, text)?,
        keys: texts(reader)?,
        source_keys: texts(reader)?,
        services: texts(reader)?,
        confirmed: reader.number()?,
        good: optional(reader, view)?,
        wanted: optional(reader, view)?,
        ticket: optional(reader, ticket)?,
        is_new: reader.flag()?,
        is_idle: reader.flag()?,
        is_broken: reader.flag()?,
        is_retry: reader.flag()?,
        is_behind: reader.flag()?,
    })
}

fn put_detail(out: &mut Vec<u8>, detail: &HaltDetail) {
    put_number(out, detail.time);
    put_text(out, &detail.step);
    put_text(out, &detail.output);
    put_variant(out, TRUSTS, &detail.trust);
    put_optional(out, detail.file.as_deref(), put_text);
    put_texts(out, &detail.keys);
    put_texts(out, &detail.suspect_files);
    out.extend([detail.is_new, detail.is_of_file].map(u8::from));
}

fn detail(reader: &mut Reader<'_>) -> Result<HaltDetail, Malformed> {
    Ok(HaltDetail {
        time: reader.number()?,
        step: text(reader)?,
        output: text(reader)?,
        trust: variant(reader, TRUSTS)?,
        file: optional(reader, text)?,
        keys: texts(reader)?,
        suspect_files: texts(reader)?,
        is_new: reader.flag()?,
        is_of_file: reader.flag()?,
    })
}

fn put_ticket(out: &mut Vec<u8>, ticket: QueueTicket) {
    put_number(out, ticket.number);
    out.push(ticket.overtaken);
}

fn ticket(reader: &mut Reader<'_>) -> Result<QueueTicket, Malformed> {
    Ok(QueueTicket {
        number: reader.number()?,
        overtaken: reader.byte()?,
    })
}
