//! Diagnosis of unreachable members.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use oxetcd_base::cluster::Address;
use oxetcd_client::{Cause, Error, LocalDaemon};
use oxetcd_system::net::explain::{Expired, TlsError};
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectError, ConnectOptions, open_duplex};

use crate::Exit;
use crate::frame::flag_name::{CA_FILE, CERT_FILE, KEY_FILE};

/// Settings of the probe for TLS.
const OPTIONS: ConnectOptions = ConnectOptions {
    timeout: Duration::from_secs(2),
    keepalive: None,
};

/// The places where a package installs etcd's unit.
const UNIT_FILES: [&str; 2] = [
    "/usr/lib/systemd/system/etcd.service",
    "/lib/systemd/system/etcd.service",
];

/// The directory of that unit's socket, and its usual client ports.
const RUNTIME_DIRECTORY: &str = "/run/etcd";
const CLIENT_PORTS: [u16; 2] = [4001, 2379];

/// The beginning of the reason for an endpoint that lacks `https://`.
const SERVES_TLS: &str = "this port serves TLS, not plain HTTP";

/// The reason why a member is unreachable.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Reason {
    text: String,
    /// Whether a certificate was not accepted, or is missing.
    is_certificate: bool,
}

/// The exit of a command that got no list of members: the line of 0.4, then one line for each member.
pub(crate) async fn explain(peers: &str, error: &Error, tls: &Connector, is_in_site: bool) -> Exit {
    let message = format!("Cannot sync with the cluster using peers {peers}");
    add_reasons(message, error, tls, is_in_site).await
}

/// Returns the exit of a command that found no member by a v3 call. If it has tried only one endpoint, the message says
/// nothing about others, because the command may call each endpoint by itself.
pub(crate) async fn explain_v3(error: &Error, tls: &Connector, is_in_site: bool) -> Exit {
    let mut heading = String::from("no endpoint can be reached");
    if let Error::NoMember(tried) = error
        && let Some((first, _)) = tried.first()
        && tried
            .iter()
            .all(|(member, _)| member.with_ip(None) == first.with_ip(None))
    {
        heading = format!("cannot reach {}", first.with_ip(None).url());
    }
    add_reasons(heading, error, tls, is_in_site).await
}

async fn add_reasons(
    mut message: String,
    error: &Error,
    tls: &Connector,
    is_in_site: bool,
) -> Exit {
    let tried = match error {
        Error::NoMember(tried) => tried.as_slice(),
        Error::NoResponse { .. } | Error::Api(_) | Error::InvalidResponse { .. } => &[],
    };
    if tried.iter().any(|(member, _)| member.tls)
        && let Some(expiry) = tls.expiry().filter(|expiry| expiry.has_passed())
    {
        message.push_str(&format!("\n{}; renew it", expiry.describe()));
    }
    let mut is_certificate = !tried.is_empty();
    let mut is_locked_out_here = false;
    for (member, cause) in tried {
        let reason = find_reason(member, cause, tls, is_in_site).await;
        message.push_str(&format!("\n{}: {}", member.url(), reason.text));
        is_certificate &= reason.is_certificate;
        is_locked_out_here |=
            member.is_loopback() && (reason.is_certificate || reason.text.starts_with(SERVES_TLS));
    }
    if is_locked_out_here && Path::new(&LocalDaemon::packaged_socket().host).exists() {
        message.push_str(
            "\nhint: root reaches this host's etcd without an endpoint or a certificate; with managed TLS, other users \
             need the files of etcdctl host add",
        );
    }
    if tried
        .iter()
        .any(|(member, cause)| is_local_daemon_down(member, cause))
        && UNIT_FILES.iter().any(|file| Path::new(file).exists())
    {
        message.push_str("\nhint: etcd does not serve on this host; see systemctl status etcd");
    }

    if is_certificate {
        Exit::unauthenticated(message)
    } else {
        Exit::unreachable(message)
    }
}

/// Returns whether nothing listens at an address of this host that etcd's unit normally serves.
fn is_local_daemon_down(member: &Address, cause: &Cause) -> bool {
    let is_closed = matches!(
        cause,
        Cause::Connect(ConnectError::Refused | ConnectError::System(ErrorKind::NotFound, _))
    );
    if !is_closed {
        return false;
    }
    if member.is_socket() {
        return Path::new(&member.host).starts_with(RUNTIME_DIRECTORY);
    }

    // Only an address of this host can be bound. The socket sends nothing.
    let is_own = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    CLIENT_PORTS.contains(&member.port)
        && (member.is_loopback() || member.host.parse().is_ok_and(is_own))
}

async fn find_reason(member: &Address, cause: &Cause, tls: &Connector, is_in_site: bool) -> Reason {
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
        Cause::Connect(ConnectError::Tls(_, error)) => {
            describe_tls(member, tls.failures.last(member), error)
        }
        Cause::Connect(error @ (ConnectError::Timeout(_) | ConnectError::System(..))) => {
            plain(error.to_string())
        }
        // A write to a closed socket fails at once, before the server's alert is read.
        Cause::Connection(error) if member.tls && member.is_socket() => plain(format!(
            "TLS connection failed: {error}; if the server requires a client certificate, check {CERT_FILE} and {KEY_FILE}"
        )),
        Cause::Connection(error) | Cause::Interrupted(error) if member.tls => {
            describe_tls(member, tls.failures.last(member), error)
        }
        Cause::NoMembers(403) if member.tls && is_in_site => plain(
            "access is refused (status 403); your certificate is expired, revoked, or unknown after a restore or rebuild: run etcdctl site login"
                .to_owned(),
        ),
        Cause::NoMembers(403) if member.tls => plain(
            "access is refused (status 403); with managed TLS, the certificate is missing, expired or revoked: get one with etcdctl host add"
                .to_owned(),
        ),
        Cause::Timeout(_) | Cause::Api(_) | Cause::Status(_) | Cause::Unencrypted(_) => plain(cause.to_string()),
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
        | Cause::NotAnEvent(_)
        | Cause::RepeatedEvent => plain(if !member.tls && serves_tls(member, tls).await {
            format!(
                "{SERVES_TLS}; use {}",
                member.clone().with_tls(true).url()
            )
        } else {
            format!("not an etcd server: {cause}")
        }),
    }
}

/// Returns whether the server at a plain address responds to a TLS handshake.
async fn serves_tls(member: &Address, tls: &Connector) -> bool {
    let secured = member.clone().with_tls(true);
    match open_duplex(&secured, tls, OPTIONS).await {
        Ok(_) => true,
        Err(ConnectError::Tls(..)) => !matches!(
            tls.failures.last(&secured),
            None | Some(TlsError::NotTls | TlsError::Other(_))
        ),
        Err(_) => false,
    }
}

/// Describes a failed TLS connection, whose own message is `original`.
fn describe_tls(member: &Address, error: Option<TlsError>, original: &str) -> Reason {
    let invalid = |why| {
        (
            format!("the server's certificate is not valid: {why}"),
            true,
        )
    };
    let rejected = |why| {
        (
            format!("the server rejected the client certificate ({CERT_FILE}): {why}"),
            true,
        )
    };
    let (text, is_certificate) = match error {
        Some(TlsError::UnknownCa(why)) => (
            format!(
                "the server's certificate is not trusted: {why}; name the CA's certificate with {CA_FILE}"
            ),
            true,
        ),
        Some(TlsError::InvalidCertificate(why)) => invalid(why),
        Some(TlsError::Expired(why @ Expired::Remote { .. })) => invalid(why.to_string()),
        Some(TlsError::Rejected(why)) => rejected(why),
        Some(TlsError::Expired(why @ Expired::Local)) => rejected(why.to_string()),
        Some(error @ TlsError::CertificateRequired) => {
            (format!("{error}: set {CERT_FILE} and {KEY_FILE}"), true)
        }
        Some(TlsError::NotTls) => {
            let plain = member.clone().with_tls(false).url();
            (
                format!("this port serves plain HTTP, not TLS; use {plain}"),
                false,
            )
        }
        Some(TlsError::Alert(_) | TlsError::Other(_)) | None => {
            (format!("TLS connection failed: {original}"), false)
        }
    };
    Reason {
        text,
        is_certificate,
    }
}
