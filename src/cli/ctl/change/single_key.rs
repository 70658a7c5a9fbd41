//! The flags with which `etcdctl set` and `put` apply their one key as a change, as `apply` does for a keys file.

use clap::{Arg, ArgGroup, ArgMatches, Command};

use oxetcd_base::api::Api;
use oxetcd_fleet::history::WantedKeys;

use super::ChangeFlags;
use super::apply::{JobFlags, run_job};
use super::file::LoadedKeys;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

const WAIT: &str = "wait";
const UNDO_ON_FAILURE: &str = "undo-on-failure";
const MESSAGE: &str = "message";

/// The group of the three flags.
const AS_CHANGE: &str = "as-change";

/// The paragraph about the flags in the help of both commands.
pub(crate) const HELP: &str = "With --wait, --undo-on-failure or -m, the key is applied as one change in the history, with the output and \
the exit statuses of apply. --timeout then limits the whole wait. This needs permission to read and write the key.";

/// Adds the flags to `command`. They are refused together with its flags in `excluded`.
pub(crate) fn add_flags(command: Command, excluded: &[&'static str]) -> Command {
    let flags = [
        args::switch(
            WAIT,
            "Wait until the hooks of all hosts have handled the value. Event hooks also run for an unchanged value, and their output is printed.",
        ),
        args::switch(
            UNDO_ON_FAILURE,
            "If a host fails, restore the old values, unless another change may be the cause. Waits first for open changes of the same hooks. Implies --wait.",
        ),
        args::option(
            MESSAGE,
            "TEXT",
            "Reason for the change, kept in the history.",
        )
        .short('m')
        .allow_hyphen_values(true),
    ];

    let group = ArgGroup::new(AS_CHANGE).multiple(true);
    let restrict = |flag: Arg| flag.group(AS_CHANGE).conflicts_with_all(excluded);
    command.group(group).args(flags.map(restrict))
}

/// Returns whether the command line has one of the flags.
pub(crate) fn is_requested(matches: &ArgMatches) -> bool {
    matches.contains_id(AS_CHANGE)
}

/// Applies `value` to `key`, and leaves all other keys alone.
pub(crate) fn run(
    global: &GlobalOptions,
    matches: &ArgMatches,
    api: Api,
    key: String,
    value: Vec<u8>,
) -> Result<(), Exit> {
    let flags = JobFlags {
        change: ChangeFlags {
            message: args::text(matches, MESSAGE).map(str::to_owned),
            wait: matches.get_flag(WAIT),
            timeout: matches.get_one("timeout").copied(),
        },
        undo_on_failure: matches.get_flag(UNDO_ON_FAILURE),
        now: false,
    };
    let waits = flags.change.wait || flags.undo_on_failure;
    let wanted = WantedKeys {
        api,
        file: String::from(if waits { WantedKeys::AWAITED } else { "" }),
        keys: vec![(key, value.into())],
        ..WantedKeys::default()
    };

    // Outlast an election, as `apply` does. Each request of a change is safe to repeat.
    let global = GlobalOptions {
        is_patient: true,
        ..global.clone()
    };
    run_job(&global, flags, LoadedKeys::without_file(wanted))
}
