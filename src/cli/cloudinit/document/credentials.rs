//! Parses the settings that become credentials of `etcd.service`: `secret`, `join-token` and `coreos.etcd-roles`.
//! Diagnostics never include a secret.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use oxetcd_base::cluster::join_token::JoinToken;
use oxetcd_base::cluster::secret::Secret;
use oxetcd_base::yaml::node::{Entry, Located, Value};
use oxetcd_base::yaml::report::{Position, Report};
use oxetcd_system::config::roles;
use oxetcd_system::config::sources::credentials::{JOIN_TOKEN, PEER_SECRET, ROLES};

use super::Document;

/// The content of each systemd credential, such as the peer secret or the join token, by credential
/// name.
pub(crate) type Credentials = BTreeMap<&'static str, Located<String>>;

/// Reads `secret` or `join-token` into `credentials`. Stores even an invalid value, so that the
/// daemon refuses to start and reports the reason in its status.
pub(super) fn read_secret(entry: &Entry<'_>, credentials: &mut Credentials, report: &mut Report) {
    let what = format!("coreos.etcd.{}", entry.written);
    let is_secret = entry.name == "secret";
    let lines: Option<Vec<&str>> = match &entry.value.value {
        Value::List(items) if is_secret => items.iter().map(|item| item.scalar()).collect(),
        Value::Scalar { text, .. } => Some(vec![text]),
        Value::List(_) | Value::Null | Value::Bytes(_) | Value::Invalid(_) | Value::Map(_) => None,
    };
    let Some(text) = lines.map(|lines| lines.join("\n")) else {
        return report.error(entry.position, format!("{what} is not text"));
    };

    let (name, problem) = if is_secret {
        (
            PEER_SECRET,
            Secret::parse_list(&text)
                .err()
                .map(|error| error.to_string()),
        )
    } else {
        let token = JoinToken::parse(&text.split_whitespace().collect::<String>());
        (JOIN_TOKEN, token.err().map(|error| error.to_string()))
    };
    if let Some(problem) = problem {
        report.no_start(entry.position, format!("{what}: {problem}"));
    }

    let value = format!("{}\n", text.trim_end());
    let position = entry.position;
    credentials.insert(name, Located { value, position });
}

/// Reads `coreos.etcd-roles`. Warnings count as errors, because the cluster imports the roles only
/// once and would not pick up a later correction.
pub(super) fn read_roles(entry: &Entry<'_>, credentials: &mut Credentials, report: &mut Report) {
    let mut findings = Report::default();
    let roles = roles::read(entry.value, &mut findings).into_iter();
    if !findings.is_clean() && !findings.has_errors() {
        report.error(
            entry.position,
            "coreos.etcd-roles cannot be applied as it is written",
        );
    }
    report.append(findings);

    let roles = roles.map(|(name, role)| (name, json!({ "read": role.read, "write": role.write })));
    let value = format!("{:#}\n", roles.collect::<Json>());
    let position = entry.position;
    credentials.insert(ROLES, Located { value, position });
}

/// Checks that the secret, the join token and the roles are consistent with each other and with etcd's options.
pub(super) fn check(document: &Document, report: &mut Report) {
    let values = &document.etcd.values;
    let credentials = &document.credentials;
    let has_token = credentials.contains_key(JOIN_TOKEN);
    let managed = values
        .get("ETCD_TLS")
        .filter(|mode| mode.value == "managed");
    let is_patterned = |text: &str| {
        Secret::parse_list(text).is_ok_and(|secrets| !secrets.iter().all(Secret::looks_random))
    };

    match (credentials.get(PEER_SECRET), managed) {
        (Some(secret), _) if has_token => report.error(
            secret.position,
            "coreos.etcd.secret gives all rights and is only for members: a worker needs only join-token",
        ),
        (Some(secret), Some(_)) if is_patterned(&secret.value) => report.no_start(
            secret.position,
            "coreos.etcd.secret is not random: make one with etcdctl secret new",
        ),
        (None, Some(mode)) if !has_token && !values.contains_key("ETCD_PEER_SECRET_FILE") => {
            report.note(
                mode.position,
                "tls: managed needs secret on a member, or join-token on a worker, unless the host has that credential",
            );
        }
        _ => {}
    }

    warn_if_unused(document, report);
}

/// The credentials that need an option, with its variable and the warning if it is missing.
const NEEDS: [(&str, &str, &str); 2] = [
    (
        ROLES,
        "ETCD_TLS",
        "coreos.etcd-roles needs tls: managed in coreos.etcd",
    ),
    (
        JOIN_TOKEN,
        "ETCD_PROXY",
        "coreos.etcd.join-token is for workers, and needs proxy: on",
    ),
];

impl Document {
    /// Returns the position of a credential, if the document sets both it and the option that it needs.
    pub(crate) fn find_used_credential(&self, name: &str) -> Option<Position> {
        let (_, variable, _) = NEEDS.iter().find(|(credential, ..)| *credential == name)?;
        self.etcd.get(variable)?;
        Some(self.credentials.get(name)?.position)
    }
}

/// Warns about a credential whose required option is missing, such as `join-token` without `proxy`.
/// This is only a warning, because the OS image may set that option.
fn warn_if_unused(document: &Document, report: &mut Report) {
    for (credential, variable, message) in NEEDS {
        if let Some(given) = document.credentials.get(credential)
            && !document.etcd.values.contains_key(variable)
        {
            report.warning(given.position, message);
        }
    }
}
