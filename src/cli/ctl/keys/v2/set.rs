//! `etcdctl set`.

use clap::{ArgMatches, Command};

use oxetcd_base::api::Api;
use oxetcd_client::{Put, clean_key};

use crate::change::single_key;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("set")
        .about("Create or overwrite a key.")
        .override_usage("etcdctl set [OPTIONS] KEY [VALUE]")
        .after_help(format!(
            "Examples:\n  \
             etcdctl set /message Hello\n  \
             etcdctl set /config/app/port 8081 --undo-on-failure\n  \
             etcdctl set /lease mine --ttl 30\n  \
             etcdctl set /message new --swap-with-value Hello\n  \
             etcdctl set -- /number -5      # after --, a value may begin with a dash\n  \
             etcdctl set /motd < /etc/motd\n  \
             etcdctl set --secret /secrets/app/password\n\n{}",
            single_key::HELP
        ))
        .args(args::writing(
            "Key to write; missing directories are created.",
        ))
        .args([
            args::value_condition("swap-with-value", "Write only if the key has this value.")
                .conflicts_with("secret"),
            args::index_condition(
                "swap-with-index",
                "Write only if the key has this modifiedIndex.",
            ),
        ]);

    let excluded = ["ttl", "secret", "swap-with-value", "swap-with-index"];
    single_key::add_flags(command, &excluded)
}

/// Write a key.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    if single_key::is_requested(matches) {
        let key = clean_key(args::read_key(matches)?);
        let value = args::read_put(matches, None)?.value.unwrap_or_default();
        return single_key::run(global, matches, Api::V2, key, value.into());
    }

    let conditions = Put {
        prev_value: args::read_condition(matches, "swap-with-value"),
        prev_index: args::read_number(matches, "swap-with-index"),
        ..Put::default()
    };
    super::write::run(global, matches, conditions)
}
