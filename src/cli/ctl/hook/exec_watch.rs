//! `etcdctl exec-watch`: watches a key and runs a command for each change.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgMatches, Command, value_parser};

use oxetcd_agent::hook::{CommandSpec, OnFailure, Plan, Rules, run_watch};
use oxetcd_base::api::Api;
use oxetcd_base::util::duration::Unit;
use oxetcd_hookfile::schema::turn::ShowOutput;
use oxetcd_template::watched::subject::Subject;

use super::service::{ConnectRetry, serve, to_exit};
use super::{api_option, read_api};
use crate::frame::terminal::log::print_line;
use crate::frame::{args, global, number};
use crate::{Exit, GlobalOptions};

/// The flags that `exec-watch` did not have in etcdctl 0.4.
const NEWER: [&str; 10] = [
    "api",
    "concurrency",
    "debounce",
    "initial",
    "json",
    "on-failure",
    "retry",
    "state",
    "timeout",
    "debug",
];

pub(crate) fn command() -> Command {
    Command::new("exec-watch")
        .about("Run a command for each change of a key.")
        .long_about(
            "Run a command once for each change of a key, in order. No change is lost if the command is slow, the \
             connection breaks or a member fails.\n\n\
             The change is in the command's environment: ETCD_WATCH_ACTION, ETCD_WATCH_KEY, ETCD_WATCH_VALUE, \
             ETCD_WATCH_MODIFIED_INDEX, ETCD_WATCH_PREV_VALUE, ETCD_WATCH_TTL (seconds, empty without a TTL) \
             and ETCD_WATCH_DIR (true or false). If changes are no longer in the server's event history, all \
             keys are read and the command runs for the differences (action set or delete).",
        )
        .after_help(
            "Examples:\n  \
             etcdctl exec-watch --initial /color -- printenv ETCD_WATCH_VALUE\n  \
             etcdctl exec-watch --recursive --state /var/lib/web.state /services -- \
             sh -c 'echo \"$ETCD_WATCH_ACTION $ETCD_WATCH_KEY\"'",
        )
        .args([
            args::key("Key to watch."),
            args::command(),
            args::switch("recursive", "Also watch all keys below the key.").short('r'),
            api_option("Keyspace of the key. In v3 a key need not begin with a slash, and an index is a revision."),
            args::number(
                "after-index",
                "INDEX",
                "Start with the first change after this index; an existing --state file takes precedence.",
            ),
            args::option(
                "state",
                "FILE",
                "Record the handled changes in this file, and resume after them at the next start.",
            )
            .value_parser(value_parser!(PathBuf)),
            args::switch("initial", "At start, run the command for every existing key (action get); with --state, a \
                 key that has changed meanwhile runs for its changes instead."),
            args::switch("json", "Write the event to the command's stdin, as JSON."),
            args::option(
                "debounce",
                "MILLISECONDS",
                "Time without further changes of a key before its latest change is handled, in milliseconds or with a unit (0 = \
                 handle every change).",
            )
            .value_parser(|text: &str| number::parse_duration(text, Unit::MILLISECONDS, number::parse)),
            args::option("timeout", "SECONDS", "Timeout for the command, in seconds or with a unit (default: none).")
                .value_parser(global::parse_seconds),
            args::number("retry", "COUNT", "Number of retries of a failed command.")
                .default_value("0")
                .value_parser(value_parser!(u32)),
            args::option(
                "on-failure",
                "ACTION",
                "Action after the last failed attempt: continue, or stop and exit with the command's status (default: \
                 continue, but stop if the command cannot be started).",
            )
            .value_parser(["continue", "stop"]),
            args::number(
                "concurrency",
                "COUNT",
                "Number of commands that may run at once; changes of one key stay in order.",
            )
                .default_value("1")
                .value_parser(value_parser!(u16).range(1..)),
        ])
}

/// Watches a key and runs the command for each change.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    // Clear the request timeout, because for `exec-watch`, `--timeout` limits the command instead.
    let global = GlobalOptions {
        timeout: None,
        ..global.clone()
    };
    let plan = plan(matches);
    oxetcd_agent::hook::raise_open_files();

    serve(
        &global,
        read_api(matches) == Api::V2,
        ConnectRetry::Never,
        async |client, shutdown| {
            run_watch(plan?, client, shutdown, print_line)
                .await
                .map_err(|error| to_exit(&error))
        },
    )
}

fn plan(matches: &ArgMatches) -> Result<Plan, Exit> {
    let words = args::read_command(matches);
    let key = args::text(matches, "key").filter(|key| !key.is_empty() && !words.is_empty());
    let key = key.ok_or_else(|| Exit::refused("Key and command to exec required"))?;

    let given =
        |name: &&str| matches.value_source(name) == Some(clap::parser::ValueSource::CommandLine);
    let timeout = matches.get_one::<f64>("timeout").copied();
    let timeout = timeout.map(|seconds| {
        Duration::try_from_secs_f64(seconds)
            .ok()
            .filter(|limit| !limit.is_zero())
            .ok_or_else(|| Exit::usage("--timeout: expected a number of seconds above 0"))
    });

    let api = read_api(matches);
    let recursive = matches.get_flag("recursive");
    if api.is_prefix(key) && !recursive {
        return Err(Exit::usage(format!(
            "{key:?}: expected a key without / at its end, or --recursive for the keys below it"
        )));
    }
    let key = api
        .to_key(key)
        .ok_or_else(|| Exit::usage(format!("{key:?}: expected a key without //, . or .. in it")))?;

    Ok(Plan {
        name: None,
        subject: Subject {
            api,
            key,
            recursive,
        },
        after: args::read_number(matches, "after-index"),
        initial: matches.get_flag("initial"),
        rules: Rules {
            concurrency: matches
                .get_one::<u16>("concurrency")
                .copied()
                .map_or(1, usize::from),
            debounce: Duration::from_millis(args::read_number(matches, "debounce").unwrap_or(0)),
            retries: matches.get_one::<u32>("retry").copied().unwrap_or(0),
        },
        spec: Arc::new(CommandSpec {
            words,
            environment: Vec::new(),
            user: None,
            json: matches.get_flag("json"),
            timeout: timeout.transpose()?,
            stops_at_failure: false,
        }),
        on_failure: match args::text(matches, "on-failure") {
            Some("stop") => OnFailure::Stop,
            Some(_) => OnFailure::Continue,
            None => OnFailure::Unset,
        },
        // Keep stderr compatible with etcdctl 0.4, which printed no exit codes. Print them only
        // under journald, or if the user passed a flag that 0.4 did not have.
        prints_codes: NEWER.iter().any(given) || std::env::var_os("JOURNAL_STREAM").is_some(),
        show_output: ShowOutput::Nobody,
        state: matches.get_one::<PathBuf>("state").cloned(),
    })
}
