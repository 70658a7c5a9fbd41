//! The rules of a port's TLS that etcd 3 has options for.

use std::path::PathBuf;

use oxetcd_base::util::redact::excerpt;

use super::{InvalidValue, TlsFiles, invalid, split_list};

/// The rules of a port's TLS besides its [`TlsFiles`]. The default restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsPolicy {
    /// The only version of HTTP connections; none for both.
    pub only_version: Option<TlsVersion>,
    /// The cipher suites of TLS 1.2, by their IANA names; empty for all.
    pub(crate) cipher_suites: Vec<String>,
    /// The list of revoked certificates.
    pub crl_file: Option<PathBuf>,
    /// The common names of which a certificate needs one; empty for any.
    pub allowed_common_names: Vec<String>,
    /// The host names and addresses of which a certificate needs one; empty for any.
    pub(crate) allowed_hosts: Vec<String>,
    /// Whether the certificates of clients are verified by Go's rules.
    pub(crate) has_go_clients: bool,
    /// Whether an issuer in the CA file must say that it is one, as Go requires.
    pub(crate) needs_marked_issuers: bool,
    /// Whether a CA counts only within its validity period, as in Go.
    pub(crate) checks_ca_dates: bool,
    /// Whether a server's own certificate may stand in the CA file, whoever has issued it, as Go permits.
    pub(crate) pins_servers: bool,
    /// Whether the port has no files, and a generated certificate instead.
    pub is_generated: bool,
    /// The certificate and the key of outgoing connections; none for those of the port.
    pub client_identity: Option<TlsFiles>,
}

/// The settings of managed TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Managed {
    /// Whether `-tls managed` is set. A worker then has to be enrolled; its own port does not change.
    pub is_on: bool,
    /// Whether `-tls off` is set, without which a member of a managed cluster does not start unprotected.
    pub is_declined: bool,
    pub roles_file: Option<PathBuf>,
    pub token_file: Option<PathBuf>,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    V12,
    V13,
}

/// The cipher suites of Go that are not implemented, or belong to TLS 1.3, where they cannot be chosen.
const UNUSED_SUITES: &[&str] = &[
    "AES_128_GCM_SHA256",
    "AES_256_GCM_SHA384",
    "CHACHA20_POLY1305_SHA256",
    "ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "ECDHE_ECDSA_WITH_RC4_128_SHA",
    "ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "ECDHE_RSA_WITH_RC4_128_SHA",
    "RSA_WITH_3DES_EDE_CBC_SHA",
    "RSA_WITH_AES_128_CBC_SHA",
    "RSA_WITH_AES_128_CBC_SHA256",
    "RSA_WITH_AES_128_GCM_SHA256",
    "RSA_WITH_AES_256_CBC_SHA",
    "RSA_WITH_AES_256_GCM_SHA384",
    "RSA_WITH_RC4_128_SHA",
];

/// Parses a version of TLS.
pub(crate) fn parse_version(text: &str) -> Result<TlsVersion, InvalidValue> {
    match text {
        "TLS1.2" => Ok(TlsVersion::V12),
        "TLS1.3" => Ok(TlsVersion::V13),
        _ => invalid("is not a version of TLS", "TLS1.2 or TLS1.3"),
    }
}

/// Parses Go's names of cipher suites, and returns those of TLS 1.2 that are implemented.
pub(crate) fn parse_cipher_suites(text: &str) -> Result<Vec<String>, InvalidValue> {
    let mut suites = Vec::new();
    for name in split_list(text)? {
        let cipher =
            ["TLS_ECDHE_ECDSA_WITH_", "TLS_ECDHE_RSA_WITH_"].map(|start| name.strip_prefix(start));
        match cipher.into_iter().flatten().next() {
            Some("AES_128_GCM_SHA256" | "AES_256_GCM_SHA384" | "CHACHA20_POLY1305_SHA256") => {
                suites.push(name.to_owned())
            }
            Some("CHACHA20_POLY1305") => suites.push(format!("{name}_SHA256")),
            _ if name
                .strip_prefix("TLS_")
                .is_some_and(|rest| UNUSED_SUITES.contains(&rest)) => {}
            _ => {
                let what = format!("contains {:?}, which is not a cipher suite", excerpt(name));
                return invalid(what, "names such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256");
            }
        }
    }
    Ok(suites)
}
