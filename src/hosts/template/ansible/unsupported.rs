//! The features of Ansible that hooks lack, and what to use instead.

use minijinja::Error;
use minijinja::value::Value;

use crate::text::invalid;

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

// The advice for the author of a hook, which `to_site_advice` replaces.
const SUPPLY_VALUE: &str = "put the value in `vars`, or read a key with `get`";
const SUPPLY_RESULT: &str = "put the result in `vars`";
const SUPPLY_SECRET: &str = "store the secret in a key";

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
pub(crate) fn explain_unsupported(name: &str) -> Option<String> {
    let (subject, advice) = match name.trim_start_matches("ansible.builtin.") {
        "lookup" | "query" | "q" => ("Ansible's lookups are", SUPPLY_VALUE),
        "now" | "password_hash" | "random" | "shuffle" | "strftime" | "to_datetime" => {
            ("times, salts and random values are", SUPPLY_RESULT)
        }
        "directory" | "exists" | "expanduser" | "expandvars" | "file" | "fileglob" | "link"
        | "realpath" | "relpath" => ("reading the file system is", SUPPLY_RESULT),
        "unvault" | "vault" => ("Ansible Vault is", SUPPLY_SECRET),
        name if name.contains('.')
            || matches!(name, "ipaddr" | "ipv4" | "ipv6" | "ipwrap" | "json_query") =>
        {
            ("plugins of Ansible's collections are", SUPPLY_RESULT)
        }
        _ => return None,
    };
    Some(format!("{subject} not supported, so {advice}"))
}

/// Rewrites the advice of [`explain_unsupported`] in a message for a site, which has no keys.
pub(crate) fn to_site_advice(message: &str) -> String {
    message
        .replace(SUPPLY_VALUE, "put the value in a variable or a secret")
        .replace(SUPPLY_RESULT, "put the result in a variable or a secret")
        .replace(SUPPLY_SECRET, "supply the secret with `--secrets`")
}
