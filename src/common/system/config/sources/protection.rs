//! Recognizes unknown names that ask for protection. Ignoring one could leave a port open, so it stops the start.

use std::path::Path;

use oxetcd_base::cluster::join_token::JoinToken;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::secrecy::has_private_key;
use oxetcd_base::util::nearest::nearest;
use oxetcd_base::util::redact::{self, excerpt};
use oxetcd_base::util::user_file::strip_comment;

use super::dialect::find_similar;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::table::etcd3::{self, Etcd3Option, Outcome};
use crate::config::values::parse_bool;

const UNKNOWN: &str = "is an unknown security option, which is never ignored";

/// The options that restrict access; any name that resembles one counts.
const OPTIONS: &[&str] = &[
    "allowed_cn",
    "allowed_hostname",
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
    "tls",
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
pub fn describe(name: &str, value: &str) -> Option<String> {
    // In `{tls:managed}`, YAML takes the value for a part of the key.
    let (name, value) = name.split_once([':', '=']).unwrap_or((name, value));
    let name = excerpt(name)
        .to_ascii_lowercase()
        .replace(['-', '.', ' '], "_");
    if is_off(value) || HARMLESS.contains(&name.as_str()) {
        return None;
    }
    let is_secret = nearest(&name, ["secret"]).is_some() && redact::value(value) != value;
    let joined = name.replace('_', "");
    // Many short words resemble `tls`, such as `tld`.
    let is_tls = matches!(name.as_str(), "tls" | "tsl")
        || value.contains("managed")
        || parse_bool(value) == Ok(true);
    let similar = nearest(&name, OPTIONS.iter().copied()).filter(|one| *one != "tls" || is_tls);
    let advice = match similar {
        Some(option) if option == name => " (check its case, separators and section)".to_owned(),
        Some(option) => format!(" (did you mean {option}?)"),
        None if name.split('_').any(|word| WORDS.contains(&word)) => String::new(),
        None if FRAGMENTS.iter().any(|fragment| joined.contains(fragment)) => String::new(),
        None if is_secret || JoinToken::resembles(value) => {
            " (a secret belongs in a file)".to_owned()
        }
        None => return None,
    };
    Some(format!("{UNKNOWN}{advice}"))
}

/// Tells whether a value asks for nothing.
pub fn is_off(value: &str) -> bool {
    value.trim().is_empty() || parse_bool(value) == Ok(false)
}

/// Tells whether `name`, in lower case and with `_`, is that of an option which restricts access.
pub(crate) fn is_option(name: &str) -> bool {
    OPTIONS.contains(&name)
        || etcd3::find(&name.replace('_', "-")).is_some_and(|option| is_asked_by(option, "on"))
}

/// Tells whether a key of `coreos.etcd` or `coreos.etcd2` restricts access.
pub fn is_security_key(name: &str) -> bool {
    matches!(
        name,
        "secret" | "join_token" | "proxy" | "listen_client_urls" | "listen_peer_urls"
    ) || is_option(name)
}

/// Returns a key that restricts access in a text that was meant as YAML, such as `tls` in `/data tls: managed`.
pub fn find_key(text: &str) -> Option<&str> {
    let words: Vec<&str> = text
        .split(|c: char| c.is_whitespace() || "{},".contains(c))
        .filter(|word| !word.is_empty())
        .collect();
    words.iter().copied().enumerate().find_map(|(at, word)| {
        let key = word.strip_suffix(':')?.trim_matches(['"', '\'']);
        let name = key.replace('-', "_");
        let is_on = words
            .get(at + 1)
            .is_none_or(|value| !is_off(value.trim_matches(['"', '\''])));
        (is_on && (is_security_key(&name) || name == "etcd_roles")).then_some(key)
    })
}

/// Describes the problem if the value of an option has swallowed a security key that is indented too far.
pub fn describe_swallowed(value: &str) -> Option<String> {
    let key = find_key(value)?;
    Some(format!(
        "the key {key} is a part of this value, and a security setting is never ignored; check its indentation"
    ))
}

/// Describes the problem if `path` is a drop-in of etcd that restricts access, and that systemd skips for its name.
pub fn describe_skipped_drop_in(path: &str, content: &str) -> Option<&'static str> {
    let is_skipped = matches!(
        path.rsplit('/').nth(1),
        Some("etcd.service.d" | "etcd2.service.d")
    ) && !path.ends_with(".conf");
    let is_flag = |word: &str| {
        word.starts_with('-') && is_option(&word.trim_start_matches('-').replace('-', "_"))
    };
    let restricts = |line: &str| {
        !line.starts_with(';')
            && (find_variable(line).is_some()
                || line.contains("Credential") && line.contains("=etcd.")
                || line.split([' ', '=']).any(is_flag))
    };
    // An environment file may be in that folder too.
    let is_drop_in = content.contains("[Service]");
    (is_skipped && is_drop_in && content.lines().map(strip_comment).any(restricts)).then_some(
        "systemd does not read this drop-in, and a security setting is never ignored; end its name with .conf",
    )
}

/// Returns the variable that restricts access in a line of a unit or of an environment file, however the line is written.
pub fn find_variable(line: &str) -> Option<&str> {
    let line = strip_comment(line).trim();
    let mut starts = line
        .match_indices("ETCD_")
        .filter(|_| !line.starts_with(';'));
    starts.find_map(|(at, prefix)| {
        let (name, value) = line[at..].split_once(['=', ':', ' '])?;
        let is_own_word = !line[..at].ends_with(|c: char| c.is_alphanumeric() || "_${".contains(c));
        let is_on = !is_off(value.trim_matches(['=', ' ', '"', '\'']));
        let short = name[prefix.len()..].to_ascii_lowercase().replace('-', "_");
        (is_own_word && is_on && is_option(&short)).then_some(name)
    })
}

/// Returns the line and the name of a variable in an environment file that restricts access and has not been set. systemd
/// skips a line that it does not understand, such as one with `export`.
pub fn find_skipped(text: &str, is_set: impl Fn(&str) -> bool) -> Option<(usize, &str)> {
    text.lines().zip(1..).find_map(|(line, number)| {
        let name = find_variable(line).filter(|name| !is_set(name))?;
        let key = line.split('=').next().unwrap_or_default().trim();
        // It may be text in a variable of another program, or the unit may have unset it.
        let is_foreign =
            !key.starts_with("ETCD_") && key.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        let is_understood = is_foreign || key == name && !name.contains('-');
        (!is_understood).then_some((number, name))
    })
}

/// Fails for a variable that would restrict access if its `ETCD_` had no typing error.
pub(super) fn check_prefix(source: &Source, name: &str, value: &str) -> Result<(), ConfigError> {
    for (start, short) in (4..=6).filter_map(|at| name.split_at_checked(at)) {
        // `ETCD3_` and `_ETCD_` are deliberate.
        let is_typo = strsim::osa_distance(start, "ETCD_") == 1
            && !start.ends_with("ETCD_")
            && !start.contains(|c: char| c.is_ascii_digit());
        if is_typo && is_option(&short.to_ascii_lowercase()) && !is_off(value) {
            return Err(refuse(
                source,
                name,
                format!("{UNKNOWN} (did you mean ETCD_{short}?)"),
            ));
        }
    }
    Ok(())
}

/// Fails if an unknown name resembles an option of etcd 3 that asks for protection with this value.
pub(super) fn check_similar(source: &Source, name: &str, value: &str) -> Result<(), ConfigError> {
    match find_similar(name) {
        Some((option, _)) if !is_off(value) && is_asked_by(option, value) => Err(refuse(
            source,
            name,
            format!(
                "{UNKNOWN} (check the spelling and the place of {})",
                option.name
            ),
        )),
        Some(_) | None => Ok(()),
    }
}

/// Names the kind of secret that is the value of an option's variable, as when it is given in place of its file.
pub fn find_secret(variable: &str, value: &str) -> Option<&'static str> {
    if JoinToken::resembles(value) {
        return Some("a join token");
    }

    // etcd's options for a user also take `USER:PASSWORD`.
    let has_password = variable.ends_with("_PASSWORD") && !value.is_empty()
        || variable.ends_with("_USER") && value.contains(':');
    if has_password {
        return Some("a password");
    }

    let is_secret = variable.ends_with("_FILE")
        && (Secret::parse_list(value).is_ok() || has_private_key(value.as_bytes()));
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
    describe(name, value).map_or(Ok(()), |what| Err(refuse(source, name, what)))
}

fn refuse(source: &Source, name: &str, what: String) -> ConfigError {
    ConfigError::Invalid {
        source: source.clone(),
        value: name.to_owned(),
        what,
        expected: "an option that -help lists",
    }
}
