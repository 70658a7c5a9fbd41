//! Recognizes unknown names that ask for protection. Ignoring one could leave a port open, so it stops the start.

use std::path::Path;

use crate::cluster::join_token::JoinToken;
use crate::cluster::secret::Secret;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::table::etcd3::{Etcd3Option, Outcome};
use crate::config::values::parse_bool;
use crate::nearest::nearest;
use crate::user_file::excerpt;

/// The options that restrict access; any name that resembles one counts.
const OPTIONS: &[&str] = &[
    "bind_addr",
    "ca_file",
    "cert_file",
    "client_cert_auth",
    "join_token_file",
    "key_file",
    "peer_allowed_names",
    "peer_bind_addr",
    "peer_ca_file",
    "peer_cert_file",
    "peer_client_cert_auth",
    "peer_key_file",
    "peer_secret_file",
    "peer_trusted_ca_file",
    "roles_file",
    "trusted_ca_file",
    "unix_socket_group",
    "unix_socket_mode",
];

/// Words that count only between separators.
const WORDS: &[&str] = &["auth", "ca", "cas", "crl", "crt", "mtls", "ssl", "tls"];

/// Fragments that count anywhere in a name without its separators.
const FRAGMENTS: &[&str] = &[
    "authenticat",
    "cafile",
    "capath",
    "cert",
    "cipher",
    "clientauth",
    "clientca",
    "jointoken",
    "keyfile",
    "peerallowed",
    "peerca",
    "peersecret",
    "rootpassword",
    "trusted",
    "verifyclient",
];

/// Names of other versions and of wrappers that restrict nothing.
const HARMLESS: &[&str] = &[
    "allow_none_authentication",
    "auth_token",
    "auth_token_ttl",
    "ssl_dir",
];

/// Describes the problem if the unknown option `name`, without `ETCD_`, asks for protection with this value.
pub(crate) fn describe(name: &str, value: &str) -> Option<String> {
    let name = excerpt(name)
        .to_ascii_lowercase()
        .replace(['-', '.', ' '], "_");
    if value.trim().is_empty()
        || parse_bool(value) == Ok(false)
        || HARMLESS.contains(&name.as_str())
    {
        return None;
    }
    let joined = name.replace('_', "");
    let advice = match nearest(&name, OPTIONS.iter().copied()) {
        Some(option) if option == name => " (check its case, separators and section)".to_owned(),
        Some(option) => format!(" (did you mean {option}?)"),
        None if name.split('_').any(|word| WORDS.contains(&word)) => String::new(),
        None if FRAGMENTS.iter().any(|fragment| joined.contains(fragment)) => String::new(),
        None => return None,
    };
    Some(format!(
        "is an unknown security option, which is never ignored{advice}"
    ))
}

/// Names the kind of secret that is the value of an option's variable, as when it is given in place of its file.
pub(crate) fn find_secret(variable: &str, value: &str) -> Option<&'static str> {
    if JoinToken::resembles(value) {
        return Some("a join token");
    }
    let is_secret = variable.ends_with("_FILE") && Secret::parse_list(value).is_ok();
    (is_secret && !Path::new(value).exists()).then_some("a secret")
}

/// Tells whether an option of etcd 3 asks for protection with this value.
pub(crate) fn is_asked_by(option: &Etcd3Option, text: &str) -> bool {
    match (option.name, text) {
        ("tls-min-version", "TLS1.2") | ("auto-tls" | "peer-auto-tls", _) => false,
        ("host-whitelist", _) => text != "*",
        (name, _) => {
            !matches!(option.outcome, Outcome::NoEffect(_)) && describe(name, text).is_some()
        }
    }
}

/// Fails if the unknown option `name` asks for protection. The error omits the value, which may be a secret.
pub(crate) fn check(source: &Source, name: &str, value: &str) -> Result<(), ConfigError> {
    describe(name, value).map_or(Ok(()), |what| {
        Err(ConfigError::Invalid {
            source: source.clone(),
            value: name.to_owned(),
            what,
            expected: "an option that -h lists",
        })
    })
}
