//! `etcdctl rm`.

use clap::{ArgMatches, Command};

use oxetcd_client::Delete;

use super::write::{self, Action};
use crate::change::key_write::flags;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("rm")
        .about("Remove a key, or a directory with --dir or --recursive.")
        .override_usage("etcdctl rm [OPTIONS] KEY")
        .after_help(
            "Examples:\n  \
             etcdctl rm /message\n  \
             etcdctl rm /services --recursive\n  \
             etcdctl rm /config/team/ann --wait -m 'Ann has left'\n  \
             etcdctl rm /lock --with-value mine",
        )
        .args([
            args::key("Key to remove."),
            args::switch("dir", "Also remove an empty directory."),
            args::switch("recursive", "Also remove a directory with all its content.").short('r'),
            args::value_condition("with-value", "Remove only if the key has this value."),
            args::index_condition(
                "with-index",
                "Remove only if the key has this modifiedIndex.",
            ),
        ]);
    flags::add(command.arg(flags::yes()))
}

/// Remove a key.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let delete = Delete {
        directory: matches.get_flag("dir"),
        recursive: matches.get_flag("recursive"),
        prev_value: args::read_condition(matches, "with-value"),
        prev_index: args::read_number(matches, "with-index"),
    };
    write::run(
        &global.with_parameters(super::EXACT),
        matches,
        Action::Delete(delete),
    )
}
