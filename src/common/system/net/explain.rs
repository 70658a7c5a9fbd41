//! Errors of the TLS library as sentences with a cause and a remedy.

use std::io;

use tokio_rustls::rustls::pki_types::UnixTime;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};

use super::go_chain::ChainDefect;

/// An error of the TLS library, by its remedy. It is the payload of the I/O errors of TLS streams.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TlsError {
    /// No trusted CA has signed the certificate of the other side.
    #[error("invalid peer certificate: {0}")]
    UnknownCa(String),
    /// The certificate of the other side has another defect.
    #[error("invalid peer certificate: {0}")]
    InvalidCertificate(String),
    #[error("the other side rejected our certificate: {0}")]
    Rejected(String),
    #[error("{}: {}", .0.heading(), .0)]
    Expired(Expired),
    #[error("the server requires a client certificate")]
    CertificateRequired,
    #[error("the other side speaks plain HTTP, not TLS")]
    NotTls,
    /// Any other alert.
    #[error("the other side ended the TLS connection{0}")]
    Alert(String),
    #[error("{0}")]
    Other(String),
}

/// The end of the text of the alert by which a server refuses the offered version of HTTP.
pub const NO_COMMON_PROTOCOL: &str = ": it does not speak the offered version of HTTP";

const UNKNOWN_CA: &str = "it is signed by an unknown CA";

/// The expiry that has failed a handshake. A relaying member passes it on to `doctor`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Expired {
    /// That of the other side.
    #[error("certificate expired on {date}; renew it")]
    Remote { date: String },
    /// That of this side, as the other reports it.
    #[error("it has expired or is not valid yet")]
    Local,
}

impl Expired {
    fn at(time: UnixTime) -> Self {
        Self::Remote {
            date: super::validity::show(time),
        }
    }

    fn heading(&self) -> &'static str {
        match self {
            Self::Remote { .. } => "invalid peer certificate",
            Self::Local => "the other side rejected our certificate",
        }
    }
}

pub(super) const IS_CA: &str = "it is marked as a CA (CA:TRUE), which is accepted only for a self-signed certificate \
    that is itself in the CA file";

pub(super) const SIGNATURE: &str = "its signature algorithm is not supported (SHA-1, ECDSA with SHA-512, or a CA with a \
    P-521 or RSA-1024 key)";

pub(super) const KEY: &str = "the key's type or size is not supported: it must be RSA with 2048 to 4096 bits, P-256, \
    P-384 or Ed25519, not P-521 or RSA-1024, nor RSA with exponent 3; make one with etcdctl tls init, or with: openssl \
    genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256";

/// Appends the commands that make a good certificate.
pub(super) fn with_remedy(problem: &str) -> String {
    format!(
        "{problem}; make a new one with etcdctl tls init, or with: openssl x509 -req -sha256 -days 365 -in CSR -CA CA_CERT \
         -CAkey CA_KEY -extfile <(printf 'subjectAltName=IP:ADDRESS\\nextendedKeyUsage=serverAuth,clientAuth')"
    )
}

/// Replaces the message of an I/O error that comes from the TLS library.
pub(super) fn io_error(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return io::Error::new(error.kind(), "the other side closed the connection");
    }
    let Some(inner) = error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>())
    else {
        return error;
    };
    io::Error::new(error.kind(), classify(inner))
}

/// Describes an error; for a certificate, in a sentence about "it".
pub(super) fn describe(error: &Error) -> String {
    if let Error::InvalidCertificate(error) = error {
        return describe_certificate(error);
    }
    classify(error).to_string()
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the library's enum is open")]
fn classify(error: &Error) -> TlsError {
    match error {
        Error::InvalidCertificate(
            error @ (CertificateError::UnknownIssuer | CertificateError::BadSignature),
        ) => TlsError::UnknownCa(describe_certificate(error)),
        Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. }) => {
            TlsError::Expired(Expired::at(*not_after))
        }
        Error::InvalidCertificate(error) => {
            TlsError::InvalidCertificate(describe_certificate(error))
        }
        Error::AlertReceived(alert) => classify_alert(*alert),
        Error::InvalidMessage(error) if format!("{error:?}") == "InvalidContentType" => {
            TlsError::NotTls
        }
        Error::InvalidMessage(_) | Error::PeerMisbehaved(_) => {
            TlsError::Other("the other side sent an invalid TLS message".to_owned())
        }
        Error::PeerIncompatible(PeerIncompatible::NoKxGroupsInCommon) => TlsError::Other(
            "no key exchange in common with the other side; allow X25519 or P-256 there".to_owned(),
        ),
        Error::PeerIncompatible(_) => TlsError::Other(
            "no TLS version (1.2, 1.3), cipher suite or key type in common with the other side"
                .to_owned(),
        ),
        Error::General(text) => TlsError::Other(text.clone()),
        other => TlsError::Other(other.to_string()),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the library's enum is open")]
fn describe_certificate(error: &CertificateError) -> String {
    use CertificateError as E;
    let date = |time: &UnixTime| super::validity::show(*time);
    match error {
        E::UnknownIssuer => UNKNOWN_CA.to_owned(),
        E::BadSignature => {
            format!("{UNKNOWN_CA} with the name of a trusted one, or by an RSA key below 2048 bits")
        }
        E::ExpiredContext { not_after, .. } => Expired::at(*not_after).to_string(),
        E::Expired => "its CA has expired or is not valid yet; renew the CA certificate".to_owned(),
        E::NotValidYetContext { not_before, .. } => {
            format!(
                "it is not valid before {}; check the clocks",
                date(not_before)
            )
        }
        E::NotValidForNameContext {
            expected,
            presented,
        } => {
            // The library writes a name as `DnsName("a")` or `IpAddress(b)`.
            let names = presented
                .iter()
                .filter_map(|name| name.split(['(', ')']).nth(1));
            let names: Vec<&str> = names.map(|name| name.trim_matches('"')).collect();
            let (host, names) = (expected.to_str(), names.join(", "));
            with_remedy(&format!(
                "{host} is not among its subject alternative names [{names}]"
            ))
        }
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => with_remedy(
            "its extended key usage lacks serverAuth (for a server) or clientAuth (for a client)",
        ),
        E::UnsupportedSignatureAlgorithmContext { .. }
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => with_remedy(SIGNATURE),
        E::Revoked => "it is revoked".to_owned(),
        E::UnknownRevocationStatus => "the revocation list cannot be read".to_owned(),
        E::ApplicationVerificationFailure => {
            "it has none of the allowed common names or host names".to_owned()
        }
        E::Other(other) if other.0.is::<ChainDefect>() => other.to_string(),
        E::Other(other) => with_remedy(describe_verifier_error(&other.to_string())),
        _ => with_remedy("it is malformed"),
    }
}

/// Describes an error of webpki, which rustls passes on without its type.
fn describe_verifier_error(name: &str) -> &'static str {
    match name {
        "UnsupportedCertVersion" => "it is an X.509 version 1 certificate, without extensions",
        "CaUsedAsEndEntity" => IS_CA,
        "EndEntityUsedAsCa" => "an intermediate certificate of its chain lacks CA:TRUE",
        "PathLenConstraintViolated" => "its chain is longer than the pathlen of a CA allows",
        "NameConstraintViolation" => "the name constraints of its CA exclude one of its names",
        "UnsupportedCriticalExtension" => "it has an unsupported critical extension",
        _ => "it or its chain is malformed",
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the library's enum is open")]
fn classify_alert(alert: AlertDescription) -> TlsError {
    use AlertDescription as A;
    let reason = match alert {
        A::CertificateRequired => return TlsError::CertificateRequired,
        A::UnknownCA => "it must be signed by a CA in that side's CA file".to_owned(),
        A::CertificateExpired => return TlsError::Expired(Expired::Local),
        A::CertificateRevoked => "it is revoked".to_owned(),
        A::UnsupportedCertificate => describe_certificate(&CertificateError::InvalidPurpose),
        A::DecryptError => with_remedy(&format!(
            "it is signed by another CA of the same name, or {SIGNATURE}"
        )),
        A::CertificateUnknown => {
            with_remedy("that side's log says why; often it is marked as a CA (CA:TRUE)")
        }
        A::BadCertificate | A::AccessDenied => "it is not trusted, or not for this name".to_owned(),
        A::HandshakeFailure | A::ProtocolVersion => {
            return TlsError::Alert(String::from(
                ": no version, cipher suite, key exchange or key type in common, or it requires a client certificate",
            ));
        }
        A::NoApplicationProtocol => return TlsError::Alert(NO_COMMON_PROTOCOL.to_owned()),
        other => return TlsError::Alert(format!(" with alert {}", u8::from(other))),
    };
    TlsError::Rejected(reason)
}
