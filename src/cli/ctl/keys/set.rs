//! `etcdctl set`.

use clap::{ArgMatches, Command};

use oxetcd_client::Put;

use crate::{Exit, GlobalOptions, args};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("set")
        .about("Create or overwrite a key.")
        .override_usage("etcdctl set [OPTIONS] KEY [VALUE]")
        .after_help(
            "Examples:\n  \
             etcdctl set /message Hello\n  \
             etcdctl set /lease mine --ttl 30\n  \
             etcdctl set /message new --swap-with-value Hello\n  \
             etcdctl set -- /number -5      # after --, a value may begin with a dash\n  \
             etcdctl set /motd < /etc/motd\n  \
             etcdctl set --secret /secrets/app/password",
        )
        .args(args::writing(
            "Key to write; missing directories are created.",
        ))
        .args([
            args::option(
                "swap-with-value",
                "VALUE",
                "Write only if the key has this value.",
            )
            .conflicts_with("secret"),
            args::number(
                "swap-with-index",
                "INDEX",
                "Write only if the key has this modifiedIndex.",
            ),
        ])
}

/// Write a key.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let conditions = Put {
        prev_value: args::read_condition(matches, "swap-with-value"),
        prev_index: args::read_number(matches, "swap-with-index"),
        ..Put::default()
    };
    super::write::run(global, matches, conditions)
}
