//! Chooses how a program learns that a retired hook's files are gone. This module does no I/O.
//!
//! The hook's command may restart a service, and all hosts retire a hook at the same time. Only the
//! reload that the command implies is therefore safe. A `retire-command` replaces this guess.

use std::collections::BTreeSet;
use std::path::PathBuf;

use oxetcd_hookfile::loaded_units::{list_command_units, list_named_units};
use oxetcd_hookfile::schema::file::Hook;

/// The units that read all files of the directory `/etc/UNIT`, whatever the hook's command is.
const PACKAGED_UNITS: [&str; 2] = ["nginx", "haproxy"];

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Reload {
    /// The units that the command reloads or restarts.
    pub(crate) units: BTreeSet<String>,
    /// Whether the command does nothing but reload, as far as its text shows.
    pub(super) is_command_safe: bool,
}

impl Reload {
    pub(super) fn choose(hook: &Hook, dests: &[PathBuf]) -> Self {
        if hook.turn.unit_action.is_none() && hook.site_units().is_empty() {
            return Self::infer(&hook.words, dests);
        }

        let named = list_named_units(hook);
        Self {
            units: named.iter().map(|unit| shorten(unit)).collect(),
            is_command_safe: false,
        }
    }

    fn infer(command: &[String], dests: &[PathBuf]) -> Self {
        let line = command.join(" ");
        let loaded = list_command_units(command);
        let mut units = BTreeSet::from_iter(loaded.iter().map(|unit| shorten(&unit.name)));

        // Judge all words, because other programs reload and restart too.
        let mut words =
            line.split(|letter: char| letter.is_whitespace() || ";&|()'\"".contains(letter));
        let is_command_safe = words.clone().any(is_reload) && !words.any(is_disruptive);

        let is_opaque = units.is_empty() && !is_command_safe && !command.is_empty();
        if is_opaque {
            for unit in PACKAGED_UNITS {
                let directory = format!("/etc/{unit}");
                if dests.iter().any(|dest| dest.starts_with(&directory)) {
                    units.insert(unit.to_owned());
                }
            }
        }
        Self {
            units,
            is_command_safe,
        }
    }
}

fn shorten(unit: &str) -> String {
    unit.trim_end_matches(".service").to_owned()
}

fn is_reload(word: &str) -> bool {
    let name = to_name(word);
    name.ends_with("HUP") || name.contains("reload") && name != "daemon-reload"
}

fn is_disruptive(word: &str) -> bool {
    let name = to_name(word);
    name.contains("start") || matches!(name, "stop" | "enable" | "force-reload" | "--now")
}

fn to_name(word: &str) -> &str {
    word.rsplit_once('/').map_or(word, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_repeated_only_if_it_cannot_restart() {
        for (command, dest, units, is_command_safe) in [
            ("nginx -t && systemctl reload nginx", "/a", "nginx", true),
            ("systemctl restart -q a b.service 2>x", "/a", "a b", false),
            ("systemctl reload-or-restart a", "/a", "a", false),
            ("systemctl enable a; systemctl reload b", "/a", "b", false),
            ("sudo /sbin/service ssh force-reload", "/a", "ssh", false),
            ("systemctl --user restart a", "/a", "", false),
            ("systemctl daemon-reload", "/a", "", false),
            ("nginx -s reload", "/etc/nginx/a", "", true),
            ("kill -HUP $(cat /run/a.pid)", "/a", "", true),
            ("/opt/reload/deploy", "/a", "", false),
            ("/opt/deploy", "/etc/nginx/conf.d/a.conf", "nginx", false),
        ] {
            let expected = Reload {
                units: units.split_whitespace().map(String::from).collect(),
                is_command_safe,
            };
            let found = Reload::infer(&[command.to_owned()], &[dest.into()]);
            assert_eq!(found, expected, "{command}");
        }
    }
}
