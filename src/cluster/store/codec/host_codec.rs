//! Encodes and decodes the hosts enrolled with managed TLS: single changes for the Raft log, and
//! the whole host table for snapshots.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use oxetcd_base::access::hosts::{
    Enrolment, Host, HostChange, HostIdentity, Hosts, KeyDetails, KeyId, Terms, TokenValidity,
    UsedToken,
};
use oxetcd_base::cluster::join_token::{P256Key, ShortId};

use super::access_codec::{insert_last, permissions, put_named, put_permissions, text};
use super::record_fields::{optional, put_optional};
use crate::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number};
use crate::encoding::kind::CHANGE_HOSTS;
use crate::migrate::Layout;

/// The type tags that identify the variant of an encoded `HostChange`.
mod kind {
    pub(super) const SECURE: u8 = 1;
    pub(super) const ENROL: u8 = 2;
    pub(super) const CONFIRM: u8 = 3;
    pub(super) const REVOKE: u8 = 4;
    pub(super) const FORGET: u8 = 5;
    pub(super) const REVOKE_TOKEN: u8 = 6;
    pub(super) const ENROL_WITH_TERMS: u8 = 7;
    pub(super) const RECORD_USE: u8 = 8;
    pub(super) const RECORD_CERTIFICATE: u8 = 9;
    pub(super) const RECORD_TOKEN: u8 = 10;
    pub(super) const RECORD_CAS: u8 = 11;
    pub(super) const REPLACE_CAS: u8 = 12;
}

/// Encodes a change to the enrolled hosts as the body of a Raft log entry.
pub fn encode_host_change(change: &HostChange) -> Bytes {
    let mut body = vec![CHANGE_HOSTS];
    let out = &mut body;

    match change {
        HostChange::Secure(roles) => {
            out.push(kind::SECURE);
            put_length(out, roles.len());
            for (name, role) in roles {
                put_bytes(out, name.as_bytes());
                put_permissions(out, role);
            }
        }
        HostChange::Enrol {
            name,
            enrolment,
            replaces,
            terms,
        } => {
            let tag = if terms.is_some() {
                kind::ENROL_WITH_TERMS
            } else {
                kind::ENROL
            };
            put_named(out, tag, name);
            put_enrolment(out, enrolment);
            out.push(replaces.is_some().into());
            out.extend(replaces.iter().flat_map(|key| key.0));
            if let Some(terms) = terms {
                put_terms(out, terms);
            }
        }
        HostChange::Confirm(key, cas) => {
            out.push(kind::CONFIRM);
            out.extend(key.0);
            put_ids(out, cas.iter());
        }
        HostChange::Revoke(name) => put_named(out, kind::REVOKE, name),
        HostChange::Forget(name) => put_named(out, kind::FORGET, name),
        HostChange::RevokeToken(id) => {
            out.push(kind::REVOKE_TOKEN);
            out.extend(id.0);
        }
        HostChange::RecordUse(uses) => {
            out.push(kind::RECORD_USE);
            put_length(out, uses.len());
            for (key, time) in uses {
                out.extend(key.0);
                put_number(out, *time);
            }
        }
        HostChange::RecordCertificate(key, public_key, cas) => {
            out.push(kind::RECORD_CERTIFICATE);
            out.extend(key.0);
            out.extend(public_key.0);
            put_ids(out, cas.iter());
        }
        HostChange::RecordToken(key, id, token) => {
            out.push(kind::RECORD_TOKEN);
            out.extend(key.0);
            put_used_token(out, *id, token);
        }
        HostChange::RecordCas(cas) => {
            out.push(kind::RECORD_CAS);
            put_ids(out, cas.iter());
        }
        HostChange::ReplaceCas { current, dropped } => {
            out.push(kind::REPLACE_CAS);
            out.extend(current.0);
            put_ids(out, dropped.iter());
        }
    }

    body.into()
}

/// Decodes a change to the enrolled hosts. `fields` is the log entry's body without its leading
/// type tag.
pub(super) fn decode_host_change(fields: &[u8]) -> Result<HostChange, Malformed> {
    let mut all = Reader::new(fields);
    let reader = &mut all;

    let change = match reader.byte()? {
        kind::SECURE => {
            let mut roles = BTreeMap::new();
            for _ in 0..reader.length()? {
                insert_last(&mut roles, text(reader)?, permissions(reader)?)?;
            }
            HostChange::Secure(roles)
        }
        tag @ (kind::ENROL | kind::ENROL_WITH_TERMS) => HostChange::Enrol {
            name: text(reader)?,
            enrolment: enrolment(reader)?,
            replaces: optional(reader, key)?,
            terms: if tag == kind::ENROL_WITH_TERMS {
                Some(terms(reader)?)
            } else {
                None
            },
        },
        kind::CONFIRM => HostChange::Confirm(key(reader)?, ids(reader)?),
        kind::REVOKE => HostChange::Revoke(text(reader)?),
        kind::FORGET => HostChange::Forget(text(reader)?),
        kind::REVOKE_TOKEN => HostChange::RevokeToken(id(reader)?),
        kind::RECORD_USE => {
            let uses = (0..reader.length()?).map(|_| Ok((key(reader)?, reader.number()?)));
            HostChange::RecordUse(uses.collect::<Result<_, Malformed>>()?)
        }
        kind::RECORD_CERTIFICATE => {
            HostChange::RecordCertificate(key(reader)?, public_key(reader)?, ids(reader)?)
        }
        kind::RECORD_TOKEN => {
            let key = key(reader)?;
            let (id, token) = used_token(reader)?;
            HostChange::RecordToken(key, id, token)
        }
        kind::RECORD_CAS => HostChange::RecordCas(unsorted_ids(reader)?),
        kind::REPLACE_CAS => HostChange::ReplaceCas {
            current: id(reader)?,
            dropped: ids(reader)?,
        },
        _ => return Err(Malformed("unknown kind of change of hosts")),
    };

    all.end()?;
    Ok(change)
}

/// Appends the table of enrolled hosts, as an image with this layout has it.
pub(crate) fn put_hosts(out: &mut Vec<u8>, hosts: &Hosts, layout: Layout) {
    put_number(out, hosts.withdrawals);
    put_ids(out, hosts.revoked_tokens.iter());
    put_length(out, hosts.iter().len());
    for (name, host) in hosts.iter() {
        put_bytes(out, name.as_bytes());
        put_enrolment(out, &host.enrolment);
        out.push(host.is_revoked.into());
        put_length(out, host.displaced.len());
        out.extend(host.displaced.iter().flat_map(|key| key.0));
        if layout.has_key_details {
            put_details(out, &host.details);
        }
    }
    if layout.has_key_details {
        put_length(out, hosts.revoked_keys.len());
        out.extend(hosts.revoked_keys.iter().flat_map(|key| key.0));
        put_length(out, hosts.used_tokens.len());
        for (id, token) in &hosts.used_tokens {
            put_used_token(out, *id, token);
        }
    }
    if layout.has_cas {
        put_ids(out, hosts.cas.listed.iter());
        put_ids(out, hosts.cas.dropped.iter());
    }
}

/// Decodes the table of enrolled hosts written by `put_hosts`.
pub(crate) fn hosts(reader: &mut Reader<'_>, layout: Layout) -> Result<Hosts, Malformed> {
    let mut hosts = Hosts::default();
    hosts.is_managed = true;
    hosts.withdrawals = reader.number()?;
    hosts.revoked_tokens = ids(reader)?.into_iter().collect();

    let mut records = BTreeMap::new();
    for _ in 0..reader.length()? {
        let name = text(reader)?;
        let host = Host {
            enrolment: enrolment(reader)?,
            is_revoked: reader.flag()?,
            displaced: (0..reader.length()?)
                .map(|_| key(reader))
                .collect::<Result<_, _>>()?,
            details: if layout.has_key_details {
                details(reader)?
            } else {
                KeyDetails::default()
            },
        };
        insert_last(&mut records, name, host)?;
    }
    for (name, host) in records {
        hosts.insert(name, host);
    }

    if layout.has_key_details {
        hosts.revoked_keys = sorted(reader, key, |key| *key)?.into_iter().collect();
        hosts.used_tokens = sorted(reader, used_token, |(id, _)| *id)?
            .into_iter()
            .collect();
    }
    if layout.has_cas {
        hosts.cas.listed = unsorted_ids(reader)?;
        hosts.cas.dropped = ids(reader)?;
    }
    Ok(hosts)
}

fn put_terms(out: &mut Vec<u8>, terms: &Terms) {
    put_number(out, terms.time);
    put_optional(out, terms.expiry, put_number);
    put_optional(out, terms.public_key, |out, key| out.extend(key.0));
    put_optional(out, terms.token, put_validity);
}

fn terms(reader: &mut Reader<'_>) -> Result<Terms, Malformed> {
    Ok(Terms {
        time: reader.number()?,
        expiry: optional(reader, Reader::number)?,
        public_key: optional(reader, public_key)?,
        token: optional(reader, validity)?,
    })
}

fn put_details(out: &mut Vec<u8>, details: &KeyDetails) {
    for time in [details.enrolled, details.last_used, details.expiry] {
        put_optional(out, time, put_number);
    }
    put_optional(out, details.public_key, |out, key| out.extend(key.0));
    put_ids(out, details.undelivered.iter());
    put_ids(out, details.later_tokens.iter());
}

fn details(reader: &mut Reader<'_>) -> Result<KeyDetails, Malformed> {
    Ok(KeyDetails {
        enrolled: optional(reader, Reader::number)?,
        last_used: optional(reader, Reader::number)?,
        expiry: optional(reader, Reader::number)?,
        public_key: optional(reader, public_key)?,
        undelivered: ids(reader)?,
        later_tokens: ids(reader)?,
    })
}

fn put_validity(out: &mut Vec<u8>, validity: TokenValidity) {
    out.extend(validity.ca.0);
    put_optional(out, validity.expiry, put_number);
}

fn validity(reader: &mut Reader<'_>) -> Result<TokenValidity, Malformed> {
    Ok(TokenValidity {
        ca: id(reader)?,
        expiry: optional(reader, Reader::number)?,
    })
}

fn put_used_token(out: &mut Vec<u8>, id: ShortId, token: &UsedToken) {
    out.extend(id.0);
    put_bytes(out, token.role.as_bytes());
    put_optional(out, token.validity, put_validity);
}

fn used_token(reader: &mut Reader<'_>) -> Result<(ShortId, UsedToken), Malformed> {
    let id = id(reader)?;
    let role = text(reader)?;
    let validity = optional(reader, validity)?;
    Ok((id, UsedToken { role, validity }))
}

fn put_enrolment(out: &mut Vec<u8>, enrolment: &Enrolment) {
    out.extend(enrolment.identity.key.0);
    put_bytes(out, enrolment.identity.role.as_bytes());
    out.push(enrolment.token.is_some().into());
    out.extend(enrolment.token.iter().flat_map(|id| id.0));
    put_ids(out, enrolment.cas.iter());
}

fn enrolment(reader: &mut Reader<'_>) -> Result<Enrolment, Malformed> {
    Ok(Enrolment {
        identity: HostIdentity {
            key: key(reader)?,
            role: text(reader)?,
        },
        token: optional(reader, id)?,
        cas: ids(reader)?,
    })
}

fn put_ids<'a>(out: &mut Vec<u8>, ids: impl ExactSizeIterator<Item = &'a ShortId>) {
    put_length(out, ids.len());
    out.extend(ids.flat_map(|id| id.0));
}

fn ids(reader: &mut Reader<'_>) -> Result<BTreeSet<ShortId>, Malformed> {
    Ok(sorted(reader, id, |id| *id)?.into_iter().collect())
}

fn unsorted_ids(reader: &mut Reader<'_>) -> Result<Vec<ShortId>, Malformed> {
    (0..reader.length()?).map(|_| id(reader)).collect()
}

/// Decodes a list whose items must be in strictly ascending order.
fn sorted<'a, T, K: Ord>(
    reader: &mut Reader<'a>,
    read: fn(&mut Reader<'a>) -> Result<T, Malformed>,
    order: fn(&T) -> K,
) -> Result<Vec<T>, Malformed> {
    let items = (0..reader.length()?).map(|_| read(reader));
    let items = items.collect::<Result<Vec<_>, _>>()?;
    if !items.is_sorted_by(|one, next| order(one) < order(next)) {
        return Err(Malformed("keys, tokens or CAs are out of order"));
    }
    Ok(items)
}

fn public_key(reader: &mut Reader<'_>) -> Result<P256Key, Malformed> {
    reader.array().map(P256Key)
}

fn id(reader: &mut Reader<'_>) -> Result<ShortId, Malformed> {
    reader.array().map(ShortId)
}

fn key(reader: &mut Reader<'_>) -> Result<KeyId, Malformed> {
    reader.array().map(KeyId)
}
