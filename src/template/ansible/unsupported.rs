//! The features of Ansible that hooks lack, and what to use instead.

use minijinja::Error;
use minijinja::value::Value;

use crate::template::text::invalid;

/// Variables that Ansible defines for every template.
#[rustfmt::skip]
const SPECIAL_VARIABLES: &[&str] = &[
    "group_names", "groups", "hostvars", "inventory_dir", "inventory_file", "inventory_hostname", "inventory_hostname_short",
    "play_hosts", "playbook_dir", "role_name", "role_names", "role_path", "template_destpath", "template_fullpath", "template_host",
    "template_mtime", "template_path", "template_run_date", "template_uid", "vars",
];

/// The prefixes of the `ansible_*` variables that are user settings rather than facts about the
/// host. For example, `become` matches `ansible_become_user`.
///
/// An undefined fact is an error. An undefined setting is not, because it is usually undefined or
/// empty in Ansible too.
#[rustfmt::skip]
const SETTINGS: &[&str] = &["become", "local", "managed", "port", "python_interpreter", "ssh_port", "ssh_user"];

/// Returns whether `name` is a fact or a special variable that Ansible defines automatically.
pub(crate) fn is_fact(name: &str) -> bool {
    match name.strip_prefix("ansible_") {
        Some(rest) => !SETTINGS.iter().any(|setting| rest.starts_with(setting)),
        None => SPECIAL_VARIABLES.contains(&name),
    }
}

/// Fails if a template uses an Ansible fact that is not set in `vars`. Leaving the fact undefined
/// would make `default` and `is defined` silently give other results than in Ansible.
pub(super) fn require_fact(value: Value, name: &str) -> Result<Value, Error> {
    if value.is_undefined() {
        return Err(invalid(format!(
            "`{name}` is not supported, since hooks have no facts and no inventory; \
             define it in `vars`, or use `host.name`, `host.address` or `ls('/services/NAME')`"
        )));
    }
    Ok(value)
}

/// Explains why an Ansible function, filter or test is unsupported, and what to use instead.
pub(crate) fn explain_unsupported(name: &str) -> Option<&'static str> {
    Some(match name.trim_start_matches("ansible.builtin.") {
        "lookup" | "query" | "q" => {
            "Ansible's lookups are not supported, so put the value in `vars`, or read a key with `get`"
        }
        "now" | "password_hash" | "random" | "shuffle" | "strftime" | "to_datetime" => {
            "times, salts and random values are not supported, so put the result in `vars`"
        }
        "directory" | "exists" | "expanduser" | "expandvars" | "file" | "fileglob" | "link"
        | "realpath" | "relpath" => {
            "reading the file system is not supported, so put the result in `vars`"
        }
        "unvault" | "vault" => "Ansible Vault is not supported, so store the secret in a key",
        name if name.contains('.')
            || matches!(name, "ipaddr" | "ipv4" | "ipv6" | "ipwrap" | "json_query") =>
        {
            "plugins of Ansible's collections are not supported, so put the result in `vars`"
        }
        _ => return None,
    })
}

/// Rewrites the advice of [`explain_unsupported`] in a message for a site, which has no keys.
pub(crate) fn to_site_advice(message: &str) -> String {
    message
        .replace(
            "value in `vars`, or read a key with `get`",
            "value in a variable or a secret",
        )
        .replace("result in `vars`", "result in a variable or a secret")
        .replace(
            "store the secret in a key",
            "supply the secret with `--secrets`",
        )
}
