//! `etcdctl rm`.

use clap::{ArgMatches, Command};

use oxetcd_client::Delete;

use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("rm")
        .about("Remove a key, or a directory with --dir or --recursive.")
        .override_usage("etcdctl rm [OPTIONS] KEY")
        .after_help(
            "Examples:\n  \
             etcdctl rm /message\n  \
             etcdctl rm /services --recursive\n  \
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
        ])
}

/// Remove a key.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(&global.with_parameters(super::EXACT), async |session| {
        let key = args::read_key(matches)?;
        let delete = Delete {
            directory: matches.get_flag("dir"),
            recursive: matches.get_flag("recursive"),
            prev_value: args::read_condition(matches, "with-value"),
            prev_index: args::read_number(matches, "with-index"),
        };
        super::echo::print_write(session, key, &delete.request(key)).await
    })
}
