//! Formats `etcdctl` commands to suggest to the operator. Each command is quoted for a POSIX shell,
//! and targets exactly one rollout or host.

use std::fmt::Write as _;

use oxetcd_base::api::Api;

use super::Group;

/// Returns the command that takes a change back, and waits for the hosts.
pub fn format_undo(id: u64) -> String {
    format!("etcdctl undo {id} --wait")
}

/// Returns the command that tries the values of a halted rollout again.
pub fn format_resume(group: &Group) -> String {
    format_rollout_command("rollout resume", None, group)
}

pub(crate) fn format_wait(group: &Group) -> String {
    format_rollout_command("rollout wait", None, group)
}

pub fn format_unpause(group: &Group) -> String {
    format_rollout_command("rollout unpause", None, group)
}

/// Returns the command that revokes a host's turn, so that the rollout continues without the host.
pub fn format_release(group: &Group, host: &str) -> String {
    format_rollout_command("rollout release", Some(host), group)
}

/// Returns the command that overrides the safety checks for a host's turn in `group`, or for its reboot if `group` is `None`.
pub fn format_override(host: &str, group: Option<&Group>) -> String {
    match group {
        Some(group) => format_rollout_command("rollout override", Some(host), group),
        None => format_command("rollout override", &[host], &[]),
    }
}

/// Returns the command line `etcdctl host VERB HOST`.
pub fn format_host_command(verb: &str, host: &str) -> String {
    format_command(&format!("host {verb}"), &[host], &[])
}

/// Returns a shell-quoted `etcdctl` command line. `options` holds (name, value) pairs.
pub fn format_command(command: &str, operands: &[&str], options: &[(&str, &str)]) -> String {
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
    if let Some(site) = group.to_site() {
        let service = format!("{site}.{}", group.hook);
        let operands = Vec::from_iter(host.into_iter().chain([service.as_str()]));
        return format_command(command, &operands, &[]);
    }

    let label = group.label();
    let operands = Vec::from_iter(host.into_iter().chain([label.as_str()]));
    let mut options = vec![("hook", group.hook.as_str())];
    // Add `--api v2` for a v2 rollout, because a key without the `v3:` prefix would select both keyspaces.
    options.extend((group.api == Api::V2).then_some(("api", "v2")));
    format_command(command, &operands, &options)
}

/// Quotes a word for a POSIX shell. Invisible characters become `printf` escapes, so that they survive copy and paste.
pub fn quote(word: &str) -> String {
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
