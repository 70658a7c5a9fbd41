//! Diagnosis of unreachable members.

use std::time::Duration;

use crate::client::{Cause, Error};
use crate::cluster::Address;
use crate::ctl::Exit;
use crate::net::explain::{ALERT, INVALID, NOT_TLS, REJECTED, REQUIRED, UNKNOWN_CA};
use crate::net::tls::Connector;
use crate::net::{ConnectError, ConnectOptions, connect};

/// Settings of the probe for TLS.
const OPTIONS: ConnectOptions = ConnectOptions {
    timeout: Duration::from_secs(2),
    keepalive: None,
};

/// The reason why a member is unreachable.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Reason {
    text: String,
    /// Whether a certificate was not accepted, or is missing.
    is_certificate: bool,
}

/// The exit of a command that got no list of members: the line of 0.4, then one line for each member.
pub(crate) async fn explain(peers: &str, error: &Error, tls: &Connector) -> Exit {
    let mut message = format!("Cannot sync with the cluster using peers {peers}");
    let tried = match error {
        Error::NoMember(tried) => tried.as_slice(),
        Error::NoResponse { .. } | Error::Api(_) | Error::InvalidResponse { .. } => &[],
    };
    let mut is_certificate = !tried.is_empty();
    for (member, cause) in tried {
        let reason = find_reason(member, cause, tls).await;
        message.push_str(&format!("\n{}: {}", member.url(), reason.text));
        is_certificate &= reason.is_certificate;
    }
    if is_certificate {
        Exit::unauthenticated(message)
    } else {
        Exit::unreachable(message)
    }
}

async fn find_reason(member: &Address, cause: &Cause, tls: &Connector) -> Reason {
    let plain = |text: String| Reason {
        text,
        is_certificate: false,
    };
    match cause {
        Cause::Connect(ConnectError::NameNotFound(host, error)) => {
            plain(format!("host name {host:?} not found ({error})"))
        }
        Cause::Connect(ConnectError::Refused) => {
            plain("connection refused: no server listens on this port".to_owned())
        }
        Cause::Connect(ConnectError::Tls(_, error)) => describe_tls(member, error),
        Cause::Connect(error @ (ConnectError::Timeout(_) | ConnectError::System(..))) => {
            plain(error.to_string())
        }
        Cause::Connection(error) | Cause::Interrupted(error) if member.tls => {
            describe_tls(member, error)
        }
        Cause::Timeout(_) | Cause::Api(_) => plain(cause.to_string()),
        Cause::Connection(_)
        | Cause::Interrupted(_)
        | Cause::Target(_)
        | Cause::BadRedirect(_)
        | Cause::InsecureRedirect(_)
        | Cause::TooLong(_)
        | Cause::TooManyRedirects
        | Cause::NoMembers(_)
        | Cause::BadMember(..)
        | Cause::NotTheApi
        | Cause::Status(_)
        | Cause::NotAnEvent(_)
        | Cause::RepeatedEvent => plain(if !member.tls && serves_tls(member, tls).await {
            format!(
                "this port serves TLS, not plain HTTP; use {}",
                member.clone().with_tls(true).url()
            )
        } else {
            format!("not an etcd server: {cause}")
        }),
    }
}

/// Whether the server at a plain address responds to a TLS handshake.
async fn serves_tls(member: &Address, tls: &Connector) -> bool {
    match connect(&member.clone().with_tls(true), tls, OPTIONS).await {
        Ok(_) => true,
        Err(ConnectError::Tls(_, error)) => [INVALID, REJECTED, REQUIRED, ALERT]
            .iter()
            .any(|start| error.starts_with(start)),
        Err(_) => false,
    }
}

/// The error of a TLS connection.
fn describe_tls(member: &Address, error: &str) -> Reason {
    let certificate = |text: String| Reason {
        text,
        is_certificate: true,
    };
    if let Some(why) = error.strip_prefix(INVALID) {
        return certificate(if why.starts_with(UNKNOWN_CA) {
            format!(
                "the server's certificate is not trusted: {why}; name the CA's certificate with --ca-file"
            )
        } else {
            format!("the server's certificate is not valid: {why}")
        });
    }
    if let Some((_, why)) = error.split_once(REJECTED) {
        return certificate(format!(
            "the server rejected the client certificate (--cert-file): {why}"
        ));
    }
    if error.contains(REQUIRED) {
        return certificate(format!("{REQUIRED}: set --cert-file and --key-file"));
    }
    let text = if error.contains(NOT_TLS) {
        let plain = member.clone().with_tls(false).url();
        format!("this port serves plain HTTP, not TLS; use {plain}")
    } else {
        format!("TLS connection failed: {error}")
    };
    Reason {
        text,
        is_certificate: false,
    }
}
