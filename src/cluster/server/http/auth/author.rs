//! The caller of a request as the history names it.

use hyper::HeaderMap;
use hyper::http::Extensions;
use percent_encoding::percent_decode;

use oxetcd_base::access::hosts::KeyId;
use oxetcd_base::access::{Author, Principal, WriteNote};
use oxetcd_fleet::change_header::{CHANGE_HEADER, ChangeHeader};
use oxetcd_fleet::history::CLAIM_HEADER;
use oxetcd_system::net;

use super::caller::{is_from_here, is_via_proxy};
use super::enrolled::{CertifiedStandby, EnrolledHost};
use crate::http::{ApiState, Source};
use crate::service::unix_time;

/// The lengths at which a claim and a verified name are cut, in characters.
const CLAIM_MAX: usize = 64;
const NAME_MAX: usize = 300;

/// Returns the author of a request. A header can make the caller less specific, but cannot name it.
pub(in crate::http) fn describe(
    api: &ApiState,
    source: &Source,
    caller: &Principal,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Author {
    let by = match (caller, extensions.get::<EnrolledHost>()) {
        (Principal::User { name, .. }, _) if !name.is_empty() => name.clone(),
        (Principal::Host(host), _) => name_host(api, host.key),
        (Principal::Root, _) if extensions.get::<CertifiedStandby>().is_some() => {
            format!("root@{source}")
        }
        (_, Some(host)) => format!("guest at {}", name_host(api, host.identity.key)),
        (_, None) => name_connection(api, source, headers),
    };
    let claim = headers.get(CLAIM_HEADER);
    let claim = claim.map(|claim| percent_decode(claim.as_bytes()).decode_utf8_lossy());
    Author {
        time: unix_time(),
        by: by.chars().take(NAME_MAX).collect(),
        claim: claim.unwrap_or_default().chars().take(CLAIM_MAX).collect(),
        note: read_note(api, caller, headers),
    }
}

/// Returns whether a write asks to be a change. It then needs its author, even if the history records none of its keys.
#[inline]
pub(in crate::http) fn asks_for_change(headers: &HeaderMap) -> bool {
    headers.contains_key(CHANGE_HEADER)
}

fn read_note(api: &ApiState, caller: &Principal, headers: &HeaderMap) -> Option<Box<WriteNote>> {
    let header = headers.get(CHANGE_HEADER)?;
    // A member of the previous release could not decode the entry.
    if !api.service.accepts_notes() {
        return None;
    }
    Some(Box::new(
        ChangeHeader::parse(header.as_bytes()).into_note(caller),
    ))
}

/// Names an enrolled key. A worker chooses its own name, so that must not pass for a user's.
fn name_host(api: &ApiState, key: KeyId) -> String {
    match api.service.find_host(key) {
        Ok((name, enrolment)) if enrolment.token.is_some() => format!("host {name}"),
        Ok((name, _)) => name,
        Err(_) => format!("key {:.16}", key.to_hex()),
    }
}

fn name_connection(api: &ApiState, source: &Source, headers: &HeaderMap) -> String {
    let certificate = source.certificate().filter(|_| !is_via_proxy(headers));
    if let Some(name) = certificate.and_then(net::common_name) {
        return format!("certificate {name}");
    }
    let member = &api.member.name;
    match source {
        Source::Unix { uid: 0 } if is_from_here(headers) => format!("root@{member}"),
        Source::Unix { uid } => format!("uid {uid}@{member}"),
        Source::Tcp { client, .. } if client.ip().to_canonical().is_loopback() => {
            format!("{source}@{member}")
        }
        Source::Tcp { .. } => source.to_string(),
        Source::Internal => format!("member {member}"),
    }
}
