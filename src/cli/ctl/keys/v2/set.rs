//! `etcdctl set`.

use clap::{ArgMatches, Command};

use oxetcd_client::Put;

use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("set")
        .about("Create or overwrite a key.")
        .override_usage("etcdctl set [OPTIONS] KEY [VALUE]")
        .after_help(
            "Examples:\n  \
             etcdctl set /message Hello\n  \
             etcdctl set /config/app/port 8081 --undo-on-failure\n  \
             etcdctl set /lease mine --ttl 30\n  \
             etcdctl set /message new --swap-with-value Hello\n  \
             etcdctl set -- /number -5      # after --, a value may begin with a dash\n  \
             etcdctl set /motd < /etc/motd\n  \
             etcdctl set --secret /secrets/app/password",
        );

    let key_help = "Key to write; missing directories are created.";
    super::write::add_value_args(command, key_help).args([
        args::value_condition("swap-with-value", "Write only if the key has this value."),
        args::index_condition(
            "swap-with-index",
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
    super::write::put(global, matches, conditions)
}
