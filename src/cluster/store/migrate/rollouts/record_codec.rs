//! Encodes and decodes rollout and drain records in the format used below cluster version 6. A Raft
//! log entry holds one change, and a snapshot holds all records.

use super::messages::{
    Change, Condition, Group, HookFacts, Phase, RebootRequest, Request, RolloutStep, StepOrigin,
};
use super::{Halt, HookStanding, Rank, Records, Registration, Rollout};
use oxetcd_base::api::Api;

use super::field_codec::{CAUSES, put_variant, put_view, variant, view};
use super::rule_codec::{facts, has_additions, origin, put_additions, read_additions};
use crate::codec::access_codec::text;
use crate::codec::record_fields::{map, optional, put_optional, put_text, texts};
use crate::encoding::binary::{Malformed, Reader, put_length, put_number};

/// The type tags of `Change` variants, followed by the separately numbered tags of `RolloutStep`
/// variants.
mod kind {
    pub(super) const STEP: u8 = 1;
    pub(super) const RESUME: u8 = 2;
    pub(super) const RELEASE: u8 = 3;
    pub(super) const DRAIN: u8 = 4;
    pub(super) const FORGET: u8 = 5;
    pub(super) const STEP_OF_INSTANCE: u8 = 6;
    pub(super) const STEP_WITH_ORIGIN: u8 = 7;
    pub(super) const DRAIN_WITH_SERVICES: u8 = 8;
    pub(super) const REBOOT: u8 = 9;
    pub(super) const RELEASE_HOST: u8 = 10;
    pub(super) const PROBE: u8 = 11;
    pub(super) const RETURN: u8 = 12;
    pub(super) const NOTE_SERVICES: u8 = 13;

    pub(super) const APPLIED: u8 = 1;
    pub(super) const ASK: u8 = 2;
    pub(super) const FAILED: u8 = 3;
    pub(super) const LEAVE: u8 = 4;
    pub(super) const UNABLE: u8 = 5;
}

/// The format number for rollout and drain records that use fields added in cluster version 5.
///
/// Records in this format start with a zero byte, followed by this number. Records in format 1
/// start with a nonzero revision, so the first byte tells the formats apart.
const FORMAT: u8 = 2;

// Do not reorder these lists: each enum variant is encoded as its position in its list.
const APIS: &[Api] = &[Api::V2, Api::V3];
const RANKS: &[Rank] = &[Rank::First, Rank::Normal, Rank::Last];
const CONDITIONS: &[Condition] = &[Condition::Working, Condition::New, Condition::Unfinished];
const PHASES: &[Phase] = &[
    Phase::Applied,
    Phase::Waiting,
    Phase::Changing,
    Phase::RollingBack,
    Phase::Failed,
    Phase::RolledBack,
    Phase::Rejected,
];

/// Decodes a change to the rollout and drain records. `fields` is the Raft log entry's body without
/// its leading type tag.
pub(crate) fn decode_record_change(fields: &[u8]) -> Result<Change, Malformed> {
    let mut all = Reader::new(fields);
    let reader = &mut all;

    let change = match reader.byte()? {
        first @ (kind::STEP | kind::STEP_OF_INSTANCE) => host_step(first, reader, None, None)?,
        kind::STEP_WITH_ORIGIN => {
            let origin = origin(reader)?;
            let hook = optional(reader, facts)?;
            host_step(reader.byte()?, reader, Some(origin), hook)?
        }
        kind::RESUME => Change::Resume {
            group: group(reader)?,
            seen: reader.number()?,
        },
        kind::RELEASE => Change::Release {
            group: group(reader)?,
            host: text(reader)?,
            seen: reader.number()?,
        },
        first @ (kind::DRAIN | kind::DRAIN_WITH_SERVICES) => Change::Drain {
            services: if first == kind::DRAIN_WITH_SERVICES {
                Some(texts(reader)?)
            } else {
                None
            },
            host: text(reader)?,
            cause: variant(reader, CAUSES)?,
            reason: optional(reader, text)?,
            seen: reader.number()?,
        },
        kind::FORGET => Change::Forget(text(reader)?),
        kind::REBOOT => Change::Reboot(RebootRequest {
            host: text(reader)?,
            reason: optional(reader, text)?,
            seen: reader.number()?,
            is_overdue: reader.flag()?,
            origin: origin(reader)?,
        }),
        kind::RELEASE_HOST => Change::ReleaseHost {
            host: text(reader)?,
            seen: reader.number()?,
        },
        kind::PROBE => Change::Probe(group(reader)?),
        kind::RETURN => Change::Return {
            host: text(reader)?,
            seen: reader.number()?,
        },
        kind::NOTE_SERVICES => Change::NoteServices {
            host: text(reader)?,
            services: texts(reader)?,
        },
        _ => return Err(Malformed("unknown kind of change of rollouts or drains")),
    };

    all.end()?;
    Ok(change)
}

/// Encodes all rollout and drain records. Uses format 2 if any record has fields added in cluster
/// version 5, and format 1 otherwise.
pub(crate) fn put_records(out: &mut Vec<u8>, records: &Records) {
    let has_additions = has_additions(records);
    if has_additions {
        out.extend([0, FORMAT]);
    }
    for revision in [records.revision, records.removed, records.drained] {
        put_number(out, revision);
    }
    put_length(out, records.rollouts.len());
    for (group, rollout) in &records.rollouts {
        put_group(out, group);
        put_length(out, rollout.hosts.len());
        for (name, host) in &rollout.hosts {
            put_text(out, name);
            put_registration(out, host);
        }
        put_optional(out, rollout.halt.as_ref(), put_halt);
    }
    put_length(out, records.drains.len());
    for ((host, cause), reason) in &records.drains {
        put_text(out, host);
        put_variant(out, CAUSES, cause);
        put_text(out, reason);
    }
    if has_additions {
        put_additions(out, records);
    }
}

/// Decodes the rollout and drain records written by `put_records`, with or without the fields that
/// were added in cluster version 5.
pub(crate) fn records(reader: &mut Reader<'_>) -> Result<Records, Malformed> {
    let first = reader.number()?;
    let has_additions = first == 0;
    if has_additions && reader.byte()? != FORMAT {
        return Err(Malformed("unknown format of rollouts and drains"));
    }

    let mut records = Records {
        revision: if has_additions {
            reader.number()?
        } else {
            first
        },
        removed: reader.number()?,
        drained: reader.number()?,
        rollouts: map(reader, |reader| {
            let group = group(reader)?;
            let hosts = map(reader, |reader| Ok((text(reader)?, registration(reader)?)))?;
            let halt = optional(reader, halt)?;
            Ok((
                group,
                Rollout {
                    hosts,
                    halt,
                    ..Rollout::default()
                },
            ))
        })?,
        drains: map(reader, |reader| {
            Ok(((text(reader)?, variant(reader, CAUSES)?), text(reader)?))
        })?,
        ..Records::default()
    };

    if has_additions {
        read_additions(reader, &mut records)?;
    }
    Ok(records)
}

fn host_step(
    first: u8,
    reader: &mut Reader<'_>,
    origin: Option<StepOrigin>,
    hook: Option<HookFacts>,
) -> Result<Change, Malformed> {
    Ok(Change::Step {
        instance: match first {
            kind::STEP => None,
            kind::STEP_OF_INSTANCE => Some(reader.number()?),
            _ => return Err(Malformed("an origin lacks its step")),
        },
        group: group(reader)?,
        host: text(reader)?,
        request: Request {
            seen: reader.number()?,
            at_once: at_once(reader)?,
            recursive: reader.flag()?,
            step: step(reader)?,
            hook,
        },
        origin,
    })
}

fn step(reader: &mut Reader<'_>) -> Result<RolloutStep, Malformed> {
    Ok(match reader.byte()? {
        kind::APPLIED => RolloutStep::Applied {
            view: view(reader)?,
        },
        kind::ASK => RolloutStep::Ask {
            view: view(reader)?,
            condition: variant(reader, CONDITIONS)?,
            is_retry: reader.flag()?,
            is_overdue: reader.flag()?,
        },
        kind::FAILED => RolloutStep::Failed {
            view: view(reader)?,
            phase: variant(reader, PHASES)?,
            reason: text(reader)?,
            is_new: reader.flag()?,
        },
        kind::UNABLE => RolloutStep::Unable {
            view: view(reader)?,
            reason: text(reader)?,
        },
        kind::LEAVE => RolloutStep::Leave,
        _ => return Err(Malformed("unknown kind of step of a rollout")),
    })
}

fn put_registration(out: &mut Vec<u8>, host: &Registration) {
    put_number(out, host.revision);
    put_number(out, host.at_once.into());
    out.push(host.recursive.into());
    put_variant(out, PHASES, &host.phase);
    put_view(out, &host.view);
    put_text(out, &host.reason);
    put_optional(out, host.applied, put_number);
    // Encode `turn` and `holder` as one list, to stay compatible with cluster version 4, which has
    // only an optional `turn`. A list of zero or one items is encoded exactly like an optional
    // value.
    let turn = host.turn.into_iter().chain(host.holder);
    put_length(out, turn.clone().count());
    turn.for_each(|number| put_number(out, number));
    put_variant(out, RANKS, &host.rank);
}

fn registration(reader: &mut Reader<'_>) -> Result<Registration, Malformed> {
    let has_holder;
    Ok(Registration {
        revision: reader.number()?,
        at_once: at_once(reader)?,
        recursive: reader.flag()?,
        phase: variant(reader, PHASES)?,
        view: view(reader)?,
        reason: text(reader)?,
        applied: optional(reader, Reader::number)?,
        turn: {
            let count = variant(reader, &[0, 1, 2])?;
            has_holder = count == 2;
            (count > 0).then(|| reader.number()).transpose()?
        },
        holder: has_holder.then(|| reader.number()).transpose()?,
        rank: variant(reader, RANKS)?,
        standing: HookStanding::default(),
    })
}

fn put_halt(out: &mut Vec<u8>, halt: &Halt) {
    put_number(out, halt.revision);
    put_text(out, &halt.host);
    put_view(out, &halt.view);
    put_text(out, &halt.reason);
    out.push(halt.is_harmless.into());
    put_optional(out, halt.ended, put_number);
}

fn halt(reader: &mut Reader<'_>) -> Result<Halt, Malformed> {
    Ok(Halt {
        revision: reader.number()?,
        host: text(reader)?,
        view: view(reader)?,
        reason: text(reader)?,
        is_harmless: reader.flag()?,
        ended: optional(reader, Reader::number)?,
        detail: None,
    })
}

fn put_group(out: &mut Vec<u8>, group: &Group) {
    put_variant(out, APIS, &group.api);
    put_text(out, &group.key);
    put_text(out, &group.hook);
}

fn group(reader: &mut Reader<'_>) -> Result<Group, Malformed> {
    Ok(Group {
        api: variant(reader, APIS)?,
        key: text(reader)?,
        hook: text(reader)?,
    })
}

fn at_once(reader: &mut Reader<'_>) -> Result<u32, Malformed> {
    u32::try_from(reader.number()?).map_err(|_| Malformed("at-once is too large"))
}
