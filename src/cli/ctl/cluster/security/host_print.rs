//! Enrolled hosts and their tokens as text.

use jiff::Timestamp;

use oxetcd_base::access::hosts::Hosts;
use oxetcd_lifecycle::membership::enrolment::{ListedHost, ListedToken, TokenState};
use oxetcd_system::host::stderr;

use crate::frame::terminal::table::{self, or_dash};

/// Lists the hosts of a backup that is being restored, on stderr.
pub(crate) fn warn_of_restored(hosts: &Hosts) {
    let now = Timestamp::now().as_second().unsigned_abs();
    let listed = hosts
        .iter()
        .map(|(name, host)| ListedHost::new(name, host, now));
    let tokens = hosts.revoked_tokens.iter().map(ToString::to_string);
    stderr::line(format_args!(
        "warning: later revocations are lost, so hosts and tokens that were revoked after this backup are valid again: start \
         the member with managed TLS and the current secret, and revoke them again. The hosts below have access, unless \
         they have missed a change of the secret; etcdctl doctor names those.\n{}",
        format_hosts(&Vec::from_iter(listed), &Vec::from_iter(tokens)).trim_end()
    ));
}

/// Formats one line for each host.
pub(crate) fn format_hosts(hosts: &[ListedHost], revoked_tokens: &[String]) -> String {
    let rows = hosts.iter().map(|host| {
        let token = match &host.token {
            Some(id) if revoked_tokens.contains(id) => format!("{id} (revoked)"),
            id => or_dash(id.as_ref()),
        };
        [
            host.name.clone(),
            host.role.clone(),
            name_state(host).to_owned(),
            token,
            format!("{:.16}", host.key_digest),
            or_dash(host.enrolled),
            or_dash(host.last_used),
            or_dash(host.expiry),
        ]
    });
    let head = [
        "HOST", "ROLE", "STATE", "TOKEN", "KEY", "ENROLLED", "USED", "EXPIRES",
    ];
    table::aligned(head, &Vec::from_iter(rows))
}

/// Formats all that is known of a client.
pub(crate) fn format_client(client: &ListedHost) -> String {
    let facts = [
        ("Name:", client.name.clone()),
        ("Role:", client.role.clone()),
        ("State:", name_state(client).to_owned()),
        ("Key:", client.key_digest.clone()),
        ("Enrolled:", or_dash(client.enrolled)),
        ("Last used:", or_dash(client.last_used)),
        ("Expires:", or_dash(client.expiry)),
        ("CAs:", client.cas.join(", ")),
    ];
    facts
        .map(|(title, text)| format!("{title:13}{text}\n"))
        .concat()
}

/// Formats one line for each token.
pub(super) fn format_tokens(tokens: &[ListedToken]) -> String {
    let rows = tokens.iter().map(|token| {
        let state = match token.state {
            TokenState::Valid => "valid",
            TokenState::Revoked => "revoked",
            TokenState::Expired => "expired",
            TokenState::Superseded => "superseded",
            TokenState::Unknown => "unknown",
        };
        [
            token.id.clone(),
            or_dash(token.role.as_ref()),
            state.to_owned(),
            or_dash(token.expiry),
            token.hosts.join(", "),
        ]
    });
    table::aligned(
        ["TOKEN", "ROLE", "STATE", "EXPIRES", "HOSTS"],
        &Vec::from_iter(rows),
    )
}

fn name_state(host: &ListedHost) -> &'static str {
    if host.revoked {
        "revoked"
    } else if host.expired {
        "expired"
    } else {
        "enrolled"
    }
}
