//! The names and properties of a certificate.

use std::io;

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, IpAddr, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::X509Version;
use x509_parser::{oid_registry as oid, parse_x509_certificate};

/// An extended key usage.
#[derive(Clone, Copy)]
pub(super) enum Usage {
    Server,
    Client,
}

/// The common name of the subject of a certificate that was verified; none if it has none. Of several it is the last, as in etcd.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let name = certificate.subject().iter_common_name().last()?;
    name.as_str().ok().map(str::to_owned)
}

/// Whether a certificate that was verified is for this host name or IP address.
pub fn is_for_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let Ok(name) = server_name(name) else {
        return false;
    };
    if let Ok(parsed) = ParsedCertificate::try_from(certificate) {
        return verify_server_name(&parsed, &name).is_ok();
    }
    // The library does not parse all that Go's rules admit.
    let is_match = |listed: &GeneralName<'_>| match (listed, &name) {
        (GeneralName::DNSName(listed), ServerName::DnsName(host)) => {
            is_name_of(listed, host.as_ref())
        }
        (GeneralName::IPAddress(listed), ServerName::IpAddress(IpAddr::V4(own))) => {
            *listed == own.as_ref()
        }
        (GeneralName::IPAddress(listed), ServerName::IpAddress(IpAddr::V6(own))) => {
            *listed == own.as_ref()
        }
        _ => false,
    };
    holds(certificate, |parsed| {
        let names = parsed.subject_alternative_name().ok().flatten();
        names.is_some_and(|names| names.value.general_names.iter().any(is_match))
    })
}

/// Tells whether a DNS name of a certificate, which may begin with a wildcard, stands for `host`.
pub(super) fn is_name_of(listed: &str, host: &str) -> bool {
    match listed.strip_prefix("*.").zip(host.split_once('.')) {
        Some((domain, (_, parent))) => domain.eq_ignore_ascii_case(parent),
        None => listed.eq_ignore_ascii_case(host),
    }
}

/// Tells whether it is for this public key, a `SubjectPublicKeyInfo`.
pub(super) fn has_key(certificate: &CertificateDer<'_>, key: &[u8]) -> bool {
    holds(certificate, |parsed| parsed.public_key().raw == key)
}

/// Whether other certificates, or itself, can be verified by this one.
pub(super) fn can_verify(certificate: &CertificateDer<'_>) -> bool {
    // Self-signed ones often do not say that they are a CA's.
    is_ca(certificate) || is_self_issued(certificate)
}

/// Tells whether it may have signed others: it [can verify](can_verify), and does not say `CA:FALSE`.
pub(super) fn may_issue(certificate: &CertificateDer<'_>) -> bool {
    let is_leaf = holds(
        certificate,
        |parsed| matches!(parsed.basic_constraints(), Ok(Some(found)) if !found.value.ca),
    );
    can_verify(certificate) && !is_leaf
}

/// Tells whether Go takes it for an issuer: it says `CA:TRUE` or has version 1, and its key usage, if any, permits that.
pub(super) fn is_marked_as_issuer(certificate: &CertificateDer<'_>) -> bool {
    holds(certificate, |parsed| {
        let may_sign = (parsed.key_usage())
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        may_sign && (parsed.is_ca() || parsed.version() == X509Version::V1)
    })
}

/// Returns the name that the certificate of `host` must have; an IPv6 zone is no part of it.
pub(super) fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    let name = host.split('%').next().unwrap_or(host);
    ServerName::try_from(name.to_owned()).map_err(io::Error::other)
}

pub(super) fn is_ca(certificate: &CertificateDer<'_>) -> bool {
    holds(certificate, |parsed| parsed.is_ca())
}

pub(super) fn is_self_issued(certificate: &CertificateDer<'_>) -> bool {
    holds(certificate, |parsed| {
        parsed.issuer().as_raw() == parsed.subject().as_raw()
    })
}

pub(super) fn has_names(certificate: &CertificateDer<'_>) -> bool {
    holds(certificate, |parsed| {
        matches!(parsed.subject_alternative_name(), Ok(Some(_)))
    })
}

/// Tells whether the extended key usage is absent or includes `usage`.
pub(super) fn allows(certificate: &CertificateDer<'_>, usage: Usage) -> bool {
    holds(certificate, |parsed| {
        match (parsed.extended_key_usage(), usage) {
            (Ok(Some(listed)), Usage::Server) => listed.value.server_auth,
            (Ok(Some(listed)), Usage::Client) => listed.value.client_auth,
            (listed, _) => listed.is_ok(),
        }
    })
}

pub(super) fn has_supported_signature(certificate: &CertificateDer<'_>) -> bool {
    let supported = [
        oid::OID_PKCS1_SHA256WITHRSA,
        oid::OID_PKCS1_SHA384WITHRSA,
        oid::OID_PKCS1_SHA512WITHRSA,
        oid::OID_PKCS1_RSASSAPSS,
        oid::OID_SIG_ECDSA_WITH_SHA256,
        oid::OID_SIG_ECDSA_WITH_SHA384,
        oid::OID_SIG_ED25519,
    ];
    holds(certificate, |parsed| {
        supported.contains(&parsed.signature_algorithm.algorithm)
    })
}

pub(super) fn has_supported_key(certificate: &CertificateDer<'_>) -> bool {
    holds(certificate, |parsed| match parsed.public_key().parsed() {
        Ok(PublicKey::RSA(key)) => key.modulus.len() * 8 >= 2048,
        Ok(PublicKey::EC(point)) => matches!(point.key_size(), 256 | 384),
        _ => parsed.public_key().algorithm.algorithm == oid::OID_SIG_ED25519,
    })
}

/// Tests a property; a certificate that cannot be parsed has none.
fn holds(
    certificate: &CertificateDer<'_>,
    property: impl FnOnce(&X509Certificate<'_>) -> bool,
) -> bool {
    parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| property(&parsed))
}

/// When a certificate expires, in seconds since 1970; none if it cannot be parsed.
pub(super) fn expiry(certificate: &CertificateDer<'_>) -> Option<i64> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    Some(certificate.validity().not_after.timestamp())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    fn certificate(name: Option<&str>) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["one.example".to_owned()]).expect("a name");
        params.distinguished_name = DistinguishedName::new();
        if let Some(name) = name {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let certificate = params.self_signed(&key).expect("a certificate");
        certificate.der().clone()
    }

    #[test]
    fn the_certificate_of_a_server_verifies_no_other() {
        let parameters = |name: &str| {
            let mut parameters = CertificateParams::default();
            parameters.distinguished_name.push(DnType::CommonName, name);
            parameters
        };
        let mut authority = parameters("authority");
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let own = authority.self_signed(&key).expect("a certificate");
        let issuer = rcgen::Issuer::new(authority, key);
        let other = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let server = parameters("server").signed_by(&other, &issuer);
        assert!(can_verify(own.der()) && can_verify(&certificate(Some("alone"))));
        assert!(!can_verify(server.expect("a certificate").der()));
    }

    #[test]
    fn the_last_of_several_common_names_counts() {
        let mut parameters = CertificateParams::default();
        let subject = &mut parameters.distinguished_name;
        subject.push(DnType::CommonName, "Users");
        // The same type by its number, since rcgen would replace the first.
        subject.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "alice");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let own = parameters.self_signed(&key).expect("a certificate");
        assert_eq!(common_name(own.der()).as_deref(), Some("alice"));
    }

    #[test]
    fn the_common_name_is_read() {
        assert_eq!(
            common_name(&certificate(Some("alice"))).as_deref(),
            Some("alice")
        );
        assert_eq!(common_name(&certificate(None)), None);
        assert!(is_for_name(&certificate(None), "one.example"));
        assert!(!is_for_name(
            &certificate(Some("two.example")),
            "two.example"
        ));
        assert_eq!(
            common_name(&CertificateDer::from(vec![0x30, 0x80, 1])),
            None
        );
    }
}
