//! Commands by the names that other programs have for them.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

use super::mode::Mode;
use crate::context;

/// (A name in other programs, the command of this one.) For misspelled names clap finds the nearest one.
const ALIASES: &[(&str, &str)] = &[
    ("add", "mk"),
    ("backup", "snapshot save"),
    ("cat", "get"),
    ("compact", "v3 compact"),
    ("compaction", "v3 compact"),
    ("create", "mk"),
    ("cp", "set"),
    ("del", "rm"),
    ("delete", "rm"),
    ("dir", "ls"),
    ("dump", "export"),
    ("elect", "v3 elect"),
    ("health", "cluster-health"),
    ("join", "site join"),
    ("lease", "v3 lease"),
    ("list", "ls"),
    ("load", "import"),
    ("login", "site login"),
    ("lsdir", "ls"),
    ("make", "mk"),
    ("members", "member list"),
    ("put", "set"),
    ("read", "get"),
    ("remove", "rm"),
    ("restore", "snapshot restore"),
    ("save", "export"),
    ("store", "set"),
    ("unset", "rm"),
    ("upgrade", "site join PACKAGE"),
    ("wait", "watch"),
    ("write", "set"),
];

/// Returns the tip for a command that other programs call `name`.
pub(crate) fn find_tip(mode: Mode, name: &str) -> Option<String> {
    let tip = match name {
        "deploy" | "redeploy" => {
            "edit the site, and run 'etcdctl apply'; 'etcdctl plan' shows what would change"
        }
        "rollback" | "revert" => {
            "use 'etcdctl undo ID'; 'etcdctl history' lists the changes with their IDs"
        }
        "logs" | "log" => {
            "logs stay on the hosts, so use 'ssh HOST journalctl -u UNIT'; 'etcdctl status SERVICE' shows why a service has failed"
        }
        _ => {
            let (_, command) = ALIASES.iter().find(|(other, _)| *other == name)?;
            return Some(format!(
                "use 'etcdctl {}'; see 'etcdctl --help'",
                adapt(mode, command)
            ));
        }
    };
    Some(tip.to_owned())
}

/// Returns the command to recommend in place of `command`. A user who expects v3 is never sent to the v2 keys.
pub(crate) fn adapt(mode: Mode, command: &str) -> &str {
    if mode != Mode::Etcd {
        return command;
    }

    match command {
        "set" | "mk" | "update" | "mkdir" | "setdir" | "updatedir" => "put",
        "rm" | "rmdir" => "del",
        "ls" => "get --prefix --keys-only",
        "exec-watch" => "watch",
        "with-lock" => "lock",
        _ => command,
    }
}

/// Applies [`adapt`] to the similar commands that clap suggests, if `error` is about the command `name` of `root`.
pub(crate) fn adapt_suggestions(
    mode: Mode,
    root: &Command,
    mut error: clap::Error,
    name: &str,
) -> clap::Error {
    if context(&error, ContextKind::InvalidSubcommand) != Some(name) {
        return error;
    }
    let Some(ContextValue::Strings(similar)) = error.get(ContextKind::SuggestedSubcommand) else {
        return error;
    };

    let mut adapted = Vec::new();
    for word in similar {
        // clap also suggests the abbreviations of etcd's commands, such as `ge`.
        let name = root
            .find_subcommand(word)
            .map_or(word.as_str(), Command::get_name);
        let command = adapt(mode, name).to_owned();
        if !adapted.contains(&command) {
            adapted.push(command);
        }
    }
    error.insert(
        ContextKind::SuggestedSubcommand,
        ContextValue::Strings(adapted),
    );
    error
}
