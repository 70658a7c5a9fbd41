//! The commands that messages advise. Each works in a POSIX shell as printed, and affects nothing but its subject.

use std::fmt::Write as _;

use super::Group;
use crate::api::Api;

/// Returns the command that ends the halt of a rollout.
pub(crate) fn format_resume(group: &Group) -> String {
    format_rollout_command("rollout resume", None, group)
}

/// Returns the command that ends the pause of a rollout.
pub(crate) fn format_unpause(group: &Group) -> String {
    format_rollout_command("rollout unpause", None, group)
}

/// Returns the command that takes a host's turn in a rollout.
pub(crate) fn format_release(group: &Group, host: &str) -> String {
    format_rollout_command("rollout release", Some(host), group)
}

/// Returns the command that lets a host take its turn in a rollout or, without one, reboot, whatever that takes down.
pub(crate) fn format_override(host: &str, group: Option<&Group>) -> String {
    match group {
        Some(group) => format_rollout_command("rollout override", Some(host), group),
        None => format_command("rollout override", &[host], &[]),
    }
}

/// Returns a subcommand of `etcdctl host`.
pub(crate) fn format_host_command(verb: &str, host: &str) -> String {
    format_command(&format!("host {verb}"), &[host], &[])
}

/// Returns an `etcdctl` command with its operands, and the names and values of its options.
pub(crate) fn format_command(command: &str, operands: &[&str], options: &[(&str, &str)]) -> String {
    let mut flags = String::new();
    for (name, value) in options {
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        let _ = write!(flags, " --{name}{separator}{}", quote(value));
    }
    let words = Vec::from_iter(operands.iter().map(|word| quote(word))).join(" ");
    if operands.iter().any(|word| word.starts_with('-')) {
        format!("etcdctl {command}{flags} -- {words}")
    } else {
        format!("etcdctl {command} {words}{flags}")
    }
}

fn format_rollout_command(command: &str, host: Option<&str>, group: &Group) -> String {
    let label = group.label();
    let operands = Vec::from_iter(host.into_iter().chain([label.as_str()]));
    let mut options = vec![("hook", group.hook.as_str())];
    // A key without the label `v3:` selects both keyspaces.
    options.extend((group.api == Api::V2).then_some(("api", "v2")));
    format_command(command, &operands, &options)
}

/// Quotes a word. An invisible character would not survive copying, so the shell produces it.
fn quote(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_@%+:,./-".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_plain) {
        return word.to_owned();
    }
    let mut quoted = String::from("'");
    for c in word.chars() {
        if c == '\'' {
            quoted.push_str(r"'\''");
        } else if c.is_ascii_graphic() || c.escape_debug().len() == 1 {
            quoted.push(c);
        } else {
            quoted.push_str("'\"$(printf '");
            for byte in c.to_string().bytes() {
                let _ = write!(quoted, "\\{byte:03o}");
            }
            quoted.push_str("')\"'");
        }
    }
    quoted + "'"
}
