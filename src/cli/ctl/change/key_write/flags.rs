//! The flags of the commands that write or remove keys, and the job that some of them start.

use clap::{Arg, ArgGroup, ArgMatches, Command};

use oxetcd_fleet::history::{MESSAGE_BYTES_MAX, WantedKeys};

use super::{Edit, KeyWrite, consent};
use crate::change::ChangeFlags;
use crate::change::apply::{JobFlags, NOW_HELP, UNDO_HELP, run_job};
use crate::change::file::LoadedKeys;
use crate::frame::open_cluster::{self, ALLOW_OPEN};
use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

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

/// Returns whether a switch is given that only some of the commands have.
fn is_set(matches: &ArgMatches, name: &str) -> bool {
    matches!(matches.try_get_one(name), Ok(Some(&true)))
}

/// Makes `write` one change, and waits for the hosts if the flags say so.
pub(crate) fn run_change(
    global: &GlobalOptions,
    matches: &ArgMatches,
    write: &KeyWrite<'_>,
) -> Result<(), Exit> {
    let flags = JobFlags {
        change: ChangeFlags {
            message: args::text(matches, MESSAGE).map(str::to_owned),
            wait: matches.get_flag(WAIT),
            timeout: matches.get_one("timeout").copied(),
        },
        undo_on_failure: matches.get_flag(UNDO_ON_FAILURE),
        now: matches.get_flag(NOW),
    };
    check_texts(flags.change.message.as_deref(), write)?;

    let sets_ttl = |edit: &Edit| matches!(edit, Edit::Directory { expires: true, .. });
    if flags.undo_on_failure && write.list_all_edits().any(sets_ttl) {
        return Err(Exit::refused(
            "an undo cannot remove the TTL of a directory, so nothing was changed: use --wait instead of --undo-on-failure",
        ));
    }

    let waits = flags.change.wait || flags.undo_on_failure;
    let mut wanted = WantedKeys {
        api: write.api,
        file: String::from(if waits { WantedKeys::AWAITED } else { "" }),
        ..WantedKeys::default()
    };
    if let ([Edit::Put { key, value, .. }], None) = (write.edits.as_slice(), write.request) {
        let value = value.clone().unwrap_or_default().to_vec();
        wanted.keys = vec![(String::from_utf8_lossy(key).into_owned(), value.into())];
    }
    let mut keys = LoadedKeys::of_command(wanted, write, is_secret(matches));
    keys.allows_open = is_set(matches, ALLOW_OPEN);

    // Outlast an election, as `apply` does. The client repeats only the requests for which that is safe.
    let global = GlobalOptions {
        is_patient: true,
        ..global.clone()
    };
    if consent::is_needed(matches, write) {
        session::run_v3(&global, async |session| consent::ask(session, write).await)?;
    }
    run_job(&global, flags, keys)
}

fn check_texts(message: Option<&str>, write: &KeyWrite<'_>) -> Result<(), Exit> {
    if message.is_some_and(|message| message.len() > MESSAGE_BYTES_MAX) {
        return Err(Exit::refused(format!(
            "a message has at most {MESSAGE_BYTES_MAX} bytes"
        )));
    }

    let is_binary =
        |edit: &Edit| matches!(edit, Edit::Put { key, .. } if str::from_utf8(key).is_err());
    if write.list_all_edits().any(is_binary) {
        return Err(Exit::usage(
            "with --wait, --undo-on-failure or -m, a key that gets a value must be UTF-8",
        ));
    }
    Ok(())
}
