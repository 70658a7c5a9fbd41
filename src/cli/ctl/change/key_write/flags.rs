//! The flags of the commands that write or remove keys.

use clap::{Arg, ArgGroup, ArgMatches, Command};

use crate::change::ChangeFlags;
use crate::change::apply::{JobFlags, NOW_HELP, UNDO_HELP};
use crate::frame::args;
use crate::frame::open_cluster::{self, ALLOW_OPEN};

const WAIT: &str = "wait";
const UNDO_ON_FAILURE: &str = "undo-on-failure";
const NOW: &str = "now";
const MESSAGE: &str = "message";
const SECRET: &str = "secret";
const YES: &str = "yes";

/// The group of the flags that make a write a job.
const AS_CHANGE: &str = "as-change";

const HELP: &str = "With --wait, --undo-on-failure or -m, the write is one change in the history, with the checks, the output and \
the exit statuses of apply. --timeout then limits the whole wait. This needs permission to read and write the keys.";

/// Adds the flags of a change to `command`, and a paragraph about them to its help.
pub(crate) fn add(command: Command) -> Command {
    let flags = [
        args::switch(
            WAIT,
            "Wait until the hooks of all hosts have handled the write, and print the results of their event hooks.",
        ),
        args::switch(UNDO_ON_FAILURE, UNDO_HELP),
        args::option(
            MESSAGE,
            "TEXT",
            "Reason for the change, kept in the history.",
        )
        .short('m')
        .allow_hyphen_values(true),
    ];

    let examples = command.get_after_help().map(ToString::to_string);
    command
        .after_help(format!("{}\n\n{HELP}", examples.unwrap_or_default()))
        .group(ArgGroup::new(AS_CHANGE).multiple(true))
        .args(flags.map(|flag| flag.group(AS_CHANGE)))
        .arg(args::switch(NOW, NOW_HELP).requires(AS_CHANGE))
}

/// Returns the flags for the one value of a command, if that is a secret.
pub(crate) fn secret_value() -> [Arg; 2] {
    let help = "Mark the key as secret. Read the value from stdin or a hidden prompt, drop its final newline, and do not print it.";
    [
        args::switch(SECRET, help).conflicts_with("value"),
        open_cluster::flag(),
    ]
}

/// Returns the flags for the values of a transaction, if those are secrets.
pub(crate) fn secret_values() -> [Arg; 2] {
    let help = "Mark each key to which the transaction may give a value as secret.";
    [args::switch(SECRET, help), open_cluster::flag()]
}

/// Returns the flag of a command that can remove many keys.
pub(crate) fn yes() -> Arg {
    args::switch(
        YES,
        "Do not ask on a terminal before removing a directory or a range of keys that hooks watch.",
    )
}

/// Returns whether the command line has a flag that makes its write a job.
pub(crate) fn is_change(matches: &ArgMatches) -> bool {
    matches.contains_id(AS_CHANGE)
}

pub(crate) fn is_secret(matches: &ArgMatches) -> bool {
    is_set(matches, SECRET)
}

pub(super) fn has_consent(matches: &ArgMatches) -> bool {
    is_set(matches, YES)
}

pub(super) fn allows_open(matches: &ArgMatches) -> bool {
    is_set(matches, ALLOW_OPEN)
}

pub(super) fn read_job_flags(matches: &ArgMatches) -> JobFlags {
    JobFlags {
        change: ChangeFlags {
            message: args::text(matches, MESSAGE).map(str::to_owned),
            wait: matches.get_flag(WAIT),
            timeout: matches.get_one("timeout").copied(),
        },
        undo_on_failure: matches.get_flag(UNDO_ON_FAILURE),
        now: matches.get_flag(NOW),
    }
}

/// Returns whether a switch is given that only some of the commands have.
fn is_set(matches: &ArgMatches, name: &str) -> bool {
    matches!(matches.try_get_one(name), Ok(Some(&true)))
}
