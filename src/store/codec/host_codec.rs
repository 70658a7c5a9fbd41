//! The encoding of enrolled hosts: changes in the log, and the records in an image.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::access_codec::{insert_last, permissions, put_named, put_permissions, text};
use crate::access::hosts::{Enrolment, Host, HostChange, HostIdentity, Hosts, KeyId};
use crate::cluster::join_token::ShortId;
use crate::store::encoding::binary::{Malformed, Reader, put_bytes, put_length, put_number};
use crate::store::encoding::kind::CHANGE_HOSTS;

/// The first byte of a change.
mod kind {
    pub(super) const SECURE: u8 = 1;
    pub(super) const ENROL: u8 = 2;
    pub(super) const CONFIRM: u8 = 3;
    pub(super) const REVOKE: u8 = 4;
    pub(super) const FORGET: u8 = 5;
    pub(super) const REVOKE_TOKEN: u8 = 6;
}

/// Encodes the body of a command.
pub(crate) fn encode_host_change(change: &HostChange) -> Bytes {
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
        } => {
            put_named(out, kind::ENROL, name);
            put_enrolment(out, enrolment);
            out.push(replaces.is_some().into());
            out.extend(replaces.iter().flat_map(|key| key.0));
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
    }
    body.into()
}

/// Decodes the fields of a command.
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
        kind::ENROL => HostChange::Enrol {
            name: text(reader)?,
            enrolment: enrolment(reader)?,
            replaces: reader.flag()?.then(|| key(reader)).transpose()?,
        },
        kind::CONFIRM => HostChange::Confirm(key(reader)?, ids(reader)?),
        kind::REVOKE => HostChange::Revoke(text(reader)?),
        kind::FORGET => HostChange::Forget(text(reader)?),
        kind::REVOKE_TOKEN => HostChange::RevokeToken(id(reader)?),
        _ => return Err(Malformed("unknown kind of change of hosts")),
    };
    all.end()?;
    Ok(change)
}

/// Appends the hosts of a cluster with managed TLS.
pub(crate) fn put_hosts(out: &mut Vec<u8>, hosts: &Hosts) {
    put_number(out, hosts.withdrawals);
    put_ids(out, hosts.revoked_tokens.iter());
    put_length(out, hosts.iter().len());
    for (name, host) in hosts.iter() {
        put_bytes(out, name.as_bytes());
        put_enrolment(out, &host.enrolment);
        out.push(host.is_revoked.into());
        put_length(out, host.displaced.len());
        out.extend(host.displaced.iter().flat_map(|key| key.0));
    }
}

/// Decodes the hosts of a cluster with managed TLS.
pub(crate) fn hosts(reader: &mut Reader<'_>) -> Result<Hosts, Malformed> {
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
        };
        insert_last(&mut records, name, host)?;
    }
    for (name, host) in records {
        hosts.insert(name, host);
    }
    Ok(hosts)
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
        token: reader.flag()?.then(|| id(reader)).transpose()?,
        cas: ids(reader)?,
    })
}

fn put_ids<'a>(out: &mut Vec<u8>, ids: impl ExactSizeIterator<Item = &'a ShortId>) {
    put_length(out, ids.len());
    out.extend(ids.flat_map(|id| id.0));
}

fn ids(reader: &mut Reader<'_>) -> Result<BTreeSet<ShortId>, Malformed> {
    let ids = (0..reader.length()?).map(|_| id(reader));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    if !ids.is_sorted_by(|one, next| one < next) {
        return Err(Malformed("tokens or CAs are out of order"));
    }
    Ok(ids.into_iter().collect())
}

fn id(reader: &mut Reader<'_>) -> Result<ShortId, Malformed> {
    reader.array().map(ShortId)
}

fn key(reader: &mut Reader<'_>) -> Result<KeyId, Malformed> {
    reader.array().map(KeyId)
}
