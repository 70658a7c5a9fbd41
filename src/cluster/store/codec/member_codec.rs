//! Encodes and decodes join permits and members' client URLs, for the Raft log and for snapshots.

use bytes::Bytes;

use oxetcd_base::cluster::{MemberId, Permit, PermitChange};

use crate::encoding::binary::{
    Malformed, Reader, put_bytes, put_length, put_member_id, put_number,
};
use crate::encoding::kind;
use crate::state::members::Members;
use crate::state::permits::{Origin, Permits};

const PUT: u8 = 1;
const HOLD: u8 = 2;
const PROMOTE: u8 = 3;
const MARK: u8 = 4;

/// Encodes a change to the join permits (member IDs reserved for hosts that have yet to join) as
/// the body of a log entry.
pub fn encode_permit_change(change: &PermitChange) -> Bytes {
    let mut out = vec![kind::CHANGE_PERMITS];
    match change {
        PermitChange::Put(permit) => put_permit(super::begin(&mut out, PUT), permit),
        PermitChange::Hold(id) => put_member_id(super::begin(&mut out, HOLD), *id),
        PermitChange::Promote(id) => put_member_id(super::begin(&mut out, PROMOTE), *id),
        PermitChange::Mark => out.push(MARK),
    }
    Bytes::from(out)
}

pub(super) fn decode_permit_change(fields: &[u8]) -> Result<PermitChange, Malformed> {
    let mut reader = Reader::new(fields);
    let change = match reader.byte()? {
        PUT => PermitChange::Put(permit(&mut reader)?),
        HOLD => PermitChange::Hold(reader.member_id()?),
        PROMOTE => PermitChange::Promote(reader.member_id()?),
        MARK => PermitChange::Mark,
        _ => return Err(Malformed("an unknown change of the permits")),
    };
    reader.end()?;
    Ok(change)
}

pub(crate) fn put_permits(out: &mut Vec<u8>, permits: &Permits) {
    out.push(permits.origin as u8);
    put_length(out, permits.by_id.len());
    for permit in permits.by_id.values() {
        put_permit(out, permit);
    }
    put_length(out, permits.held.len());
    for id in &permits.held {
        put_member_id(out, *id);
    }
}

pub(crate) fn permits(reader: &mut Reader<'_>) -> Result<Permits, Malformed> {
    let origin = Origin::ALL.get(usize::from(reader.byte()?));
    let origin = *origin.ok_or(Malformed("an unknown origin of the cluster"))?;
    let all = (0..reader.length()?).map(|_| permit(reader));
    let all: Vec<Permit> = all.collect::<Result<_, _>>()?;
    let held = (0..reader.length()?).map(|_| reader.member_id());
    let held: Vec<_> = held.collect::<Result<_, _>>()?;
    if !all.is_sorted_by(|one, next| one.id < next.id) || !held.is_sorted_by(|one, next| one < next)
    {
        return Err(Malformed("the permits are out of order"));
    }
    Ok(Permits {
        origin,
        by_id: all.into_iter().map(|permit| (permit.id, permit)).collect(),
        held: held.into_iter().collect(),
    })
}

/// Encodes a member's new client URLs as the body of a log entry.
pub fn encode_client_urls(member: MemberId, urls: &[String]) -> Bytes {
    let mut out = vec![kind::SET_CLIENT_URLS];
    put_member_id(&mut out, member);
    put_urls(&mut out, urls);
    Bytes::from(out)
}

pub(super) fn decode_client_urls(fields: &[u8]) -> Result<(MemberId, Vec<String>), Malformed> {
    let mut reader = Reader::new(fields);
    let decoded = (reader.member_id()?, urls(&mut reader)?);
    reader.end()?;
    Ok(decoded)
}

pub(crate) fn put_client_urls(out: &mut Vec<u8>, members: &Members) {
    put_length(out, members.client_urls().len());
    for (id, urls) in members.client_urls() {
        put_member_id(out, *id);
        put_urls(out, urls);
    }
}

pub(crate) fn read_client_urls(
    reader: &mut Reader<'_>,
    members: &mut Members,
) -> Result<(), Malformed> {
    let mut last = None;
    for _ in 0..reader.length()? {
        let id = reader.member_id()?;
        if last.replace(id) >= Some(id) || !members.set_client_urls(id, urls(reader)?) {
            return Err(Malformed("client URLs are out of order, or of no member"));
        }
    }
    Ok(())
}

/// Encodes the bytes that a member can hold as the body of a log entry. 0 stands for no limit.
pub fn encode_capacity(member: MemberId, bytes: u64) -> Bytes {
    let mut out = vec![kind::SET_CAPACITY];
    put_member_id(&mut out, member);
    put_number(&mut out, bytes);
    Bytes::from(out)
}

pub(super) fn decode_capacity(fields: &[u8]) -> Result<(MemberId, u64), Malformed> {
    let mut reader = Reader::new(fields);
    let decoded = (reader.member_id()?, reader.number()?);
    reader.end()?;
    Ok(decoded)
}

pub(crate) fn put_capacities(out: &mut Vec<u8>, members: &Members) {
    put_length(out, members.capacities().len());
    for (id, bytes) in members.capacities() {
        put_member_id(out, *id);
        put_number(out, *bytes);
    }
}

pub(crate) fn read_capacities(
    reader: &mut Reader<'_>,
    members: &mut Members,
) -> Result<(), Malformed> {
    let mut last = None;
    for _ in 0..reader.length()? {
        let id = reader.member_id()?;
        if last.replace(id) >= Some(id) || !members.set_capacity(id, reader.number()?) {
            return Err(Malformed("capacities are out of order, or of no member"));
        }
    }
    if members.capacities().is_empty() {
        return Err(Malformed("the list of capacities is empty"));
    }
    Ok(())
}

fn put_permit(out: &mut Vec<u8>, permit: &Permit) {
    put_member_id(out, permit.id);
    put_bytes(out, permit.name.as_bytes());
    put_urls(out, &permit.peer_urls);
    out.push(u8::from(permit.is_learner));
}

fn permit(reader: &mut Reader<'_>) -> Result<Permit, Malformed> {
    Ok(Permit {
        id: reader.member_id()?,
        name: reader.text()?.to_owned(),
        peer_urls: urls(reader)?,
        is_learner: reader.flag()?,
    })
}

fn put_urls(out: &mut Vec<u8>, urls: &[String]) {
    put_length(out, urls.len());
    for url in urls {
        put_bytes(out, url.as_bytes());
    }
}

fn urls(reader: &mut Reader<'_>) -> Result<Vec<String>, Malformed> {
    let urls = (0..reader.length()?).map(|_| reader.text().map(str::to_owned));
    urls.collect()
}
