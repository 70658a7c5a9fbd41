//! Why the members cannot be reached, in words that name what to change.

use std::time::Duration;

use crate::client::{Cause, Error};
use crate::cluster::Address;
use crate::ctl::Exit;
use crate::net::tls::Connector;
use crate::net::{ConnectError, ConnectOptions, connect};

/// How a port is asked whether it serves TLS.
const OPTIONS: ConnectOptions = ConnectOptions {
    timeout: Duration::from_secs(2),
    keepalive: None,
};

/// Alerts by which a server rejects the client's certificate, as the TLS library names them.
const REJECTED: [&str; 8] = [
    "AccessDenied",
    "BadCertificate",
    "CertificateExpired",
    "CertificateRevoked",
    "CertificateUnknown",
    "DecryptError",
    "UnknownCA",
    "UnsupportedCertificate",
];

/// Why one member cannot be reached.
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
        Err(ConnectError::Tls(_, error)) => {
            error.starts_with("invalid peer certificate") || error.contains("fatal alert")
        }
        Err(_) => false,
    }
}

/// The error of a TLS connection.
fn describe_tls(member: &Address, error: &str) -> Reason {
    let certificate = |text: String| Reason {
        text,
        is_certificate: true,
    };
    if let Some(why) = error.strip_prefix("invalid peer certificate: ") {
        return certificate(match why {
            "UnknownIssuer" => "the server's certificate is not trusted: it is signed by an unknown CA; name the CA's \
                                certificate with --ca-file"
                .to_owned(),
            why => format!("the server's certificate is not valid: {why}"),
        });
    }
    if let Some((_, alert)) = error.split_once("fatal alert: ") {
        if alert == "CertificateRequired" {
            let text = "the server requires a client certificate: set --cert-file and --key-file";
            return certificate(text.to_owned());
        }
        if REJECTED.contains(&alert) {
            return certificate(format!(
                "the server rejected the client certificate ({alert}): --cert-file must be signed by its CA"
            ));
        }
    }
    let text = if error.contains("InvalidContentType") {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_tls_name_the_certificate_and_the_remedy() {
        let member = Address::parse("https://a:1").expect("an address");
        for (error, wanted, is_certificate) in [
            ("invalid peer certificate: UnknownIssuer", "--ca-file", true),
            (
                "invalid peer certificate: certificate expired: x",
                "server's certificate is not valid: certificate expired",
                true,
            ),
            (
                "received fatal alert: CertificateRequired",
                "--cert-file",
                true,
            ),
            (
                "received fatal alert: UnknownCA",
                "rejected the client certificate",
                true,
            ),
            (
                "received fatal alert: HandshakeFailure",
                "HandshakeFailure",
                false,
            ),
            (
                "received corrupt message of type InvalidContentType",
                "plain HTTP, not TLS; use http://a:1",
                false,
            ),
        ] {
            let reason = describe_tls(&member, error);
            assert!(reason.text.contains(wanted), "{}", reason.text);
            assert_eq!(reason.is_certificate, is_certificate, "{error}");
        }
    }
}
