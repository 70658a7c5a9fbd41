//! `etcdctl`: one file or folder per command.
//!
//! `GROUPS` is the table of commands; help, man pages and completions come from it too. The arguments are
//! normalized by `config::argv` and parsed by clap, and the flags of every command are read into `GlobalOptions`. A
//! command talks to the cluster in a `session`, and returns an [`Exit`] if it failed.

mod aliases;
mod announce;
mod args;
mod backup;
pub mod bench;
mod client_config;
mod cluster;
mod exit_code;
mod global;
mod health;
mod hook;
mod keys;
mod lock;
mod manual;
mod number;
mod security;
mod session;
mod terminal;
mod v3;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io::IsTerminal;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};

pub use crate::compat::ctl::Global;
pub use client_config::PORT;
pub use exit_code::Exit;
pub(crate) use global::GlobalOptions;
pub use terminal::output::Output;

use crate::config::{API_VERSION, argv, help};
use crate::host::stderr;

/// One command: its command line, and the function that executes it.
struct Verb {
    command: fn() -> Command,
    run: fn(&GlobalOptions, &ArgMatches) -> Result<(), Exit>,
}

/// Creates a row of [`GROUPS`].
const fn verb(
    command: fn() -> Command,
    run: fn(&GlobalOptions, &ArgMatches) -> Result<(), Exit>,
) -> Verb {
    Verb { command, run }
}

/// The commands under one heading of the help.
struct Group {
    heading: &'static str,
    verbs: &'static [Verb],
}

/// All commands, in the order the help shows them.
const GROUPS: &[Group] = &[
    Group {
        heading: "v2 keys",
        verbs: &[
            verb(keys::ls::command, keys::ls::run),
            verb(keys::get::command, keys::get::run),
            verb(keys::set::command, keys::set::run),
            verb(keys::mk::command, keys::mk::run),
            verb(keys::update::command, keys::update::run),
            verb(keys::rm::command, keys::rm::run),
            verb(keys::mkdir::command, keys::mkdir::run),
            verb(keys::setdir::command, keys::setdir::run),
            verb(keys::updatedir::command, keys::updatedir::run),
            verb(keys::rmdir::command, keys::rmdir::run),
            verb(keys::txn::command, keys::txn::run),
            verb(keys::watch::command, keys::watch::run),
        ],
    },
    Group {
        heading: "v3 keys and leases",
        verbs: &[verb(v3::command, v3::run)],
    },
    Group {
        heading: "Hooks",
        verbs: &[
            verb(hook::command, hook::run),
            verb(hook::exec_watch::command, hook::exec_watch::run),
        ],
    },
    Group {
        heading: "Services and locks",
        verbs: &[
            verb(announce::command, announce::run),
            verb(lock::command, lock::run),
        ],
    },
    Group {
        heading: "Monitoring",
        verbs: &[
            verb(health::status::command, health::status::run),
            verb(health::doctor::command, health::doctor::run),
            verb(health::cluster_health::command, health::cluster_health::run),
            verb(cluster::alarm::command, cluster::alarm::run),
            verb(health::debug::command, health::debug::run),
        ],
    },
    Group {
        heading: "Cluster",
        verbs: &[
            verb(cluster::member::command, cluster::member::run),
            verb(cluster::config::command, cluster::config::run),
            verb(cluster::version::command, cluster::version::run),
            verb(cluster::recover::command, cluster::recover::run),
            verb(cluster::discovery::command, cluster::discovery::run),
        ],
    },
    Group {
        heading: "Backups",
        verbs: &[
            verb(backup::snapshot::command, backup::snapshot::run),
            verb(backup::export::command, backup::export::run),
            verb(backup::import::command, backup::import::run),
        ],
    },
    Group {
        heading: "Security",
        verbs: &[
            verb(security::tls::command, security::tls::run),
            verb(security::secret::command, security::secret::run),
            verb(security::auth::command, security::auth::run),
            verb(security::user::command, security::user::run),
            verb(security::role::command, security::role::run),
        ],
    },
    Group {
        heading: "Tools",
        verbs: &[
            verb(bench::command, bench::measure),
            verb(manual::completion::command, manual::completion::run),
            verb(manual::man::command, manual::man::run),
        ],
    },
];

/// Runs `etcdctl` with these arguments, the program's name first.
pub fn run(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let Err(exit) = execute(arguments.iter().cloned()) else {
        return ExitCode::SUCCESS;
    };
    if !exit.message.is_empty() {
        if wants_json(arguments) {
            stderr::line(exit.to_json());
        } else if std::io::stderr().is_terminal() {
            stderr::line(terminal::output::escape_controls(&exit.message));
        } else {
            stderr::line(exit.message);
        }
    }
    exit.code.into()
}

/// Returns whether errors are to be printed as JSON. The command line may be the error.
fn wants_json(arguments: Vec<OsString>) -> bool {
    let Ok(words) = argv::normalize(&command(), arguments) else {
        return false;
    };
    let own = words.iter().take_while(|word| *word != "--");
    let formats = own.filter(|word| word.to_string_lossy().starts_with("--output="));
    formats.last().is_some_and(|last| last == "--output=json")
}

fn execute(arguments: impl IntoIterator<Item = OsString>) -> Result<(), Exit> {
    let mut command = command();
    let words =
        argv::normalize(&command, arguments).map_err(|error| Exit::usage(error.to_string()))?;
    let matches = command
        .try_get_matches_from_mut(&words)
        .map_err(|error| to_exit(&error, &words))?;
    let Some((name, inner)) = matches.subcommand() else {
        terminal::output::print(&command.render_help().to_string())?;
        return Ok(());
    };
    let global = GlobalOptions::read(&matches)?;
    v3::hints::explain_api_variable(name, global.output);
    match verbs().find(|verb| (verb.command)().get_name() == name) {
        Some(verb) => (verb.run)(&global, inner),
        None => Err(Exit::usage(format!("unknown command {name}"))),
    }
}

fn verbs() -> impl Iterator<Item = &'static Verb> {
    GROUPS.iter().flat_map(|group| group.verbs)
}

/// Returns the commands of each group, with its heading.
fn groups() -> Vec<(&'static str, Vec<Command>)> {
    let commands = |group: &Group| group.verbs.iter().map(|verb| (verb.command)()).collect();
    GROUPS
        .iter()
        .map(|group| (group.heading, commands(group)))
        .collect()
}

/// Returns the layout of the help. clap has one heading for all commands, so each group is rendered by itself.
fn help_template(groups: &[(&str, Vec<Command>)]) -> String {
    let all = groups.iter().flat_map(|(_, commands)| commands);
    let width = all
        .map(|command| command.get_name().len())
        .max()
        .unwrap_or(0);
    let row = |command: &Command| {
        Command::new(format!("{:width$}", command.get_name()))
            .about(command.get_about().cloned().unwrap_or_default())
            .hide(command.is_hide_set())
    };
    let mut template =
        String::from("{before-help}{about-with-newline}\n{usage-heading} {usage}\n\n");
    for (heading, commands) in groups {
        let mut list = Command::new("etcdctl")
            .disable_help_subcommand(true)
            .help_template(format!("{heading}:\n{{subcommands}}"))
            .subcommands(commands.iter().map(row));
        template += &format!("{}\n", list.render_help());
    }
    template + "Global options:\n{options}{after-help}"
}

/// Returns the whole command line, built.
fn command() -> Command {
    let groups = groups();
    let mut command = Command::new("etcdctl")
        .about(
            "Command-line client of etcd, the replicated key-value store that is part of the OS. It reads and writes keys \
             through etcd's v2 and v3 APIs, runs the hooks that rewrite files and reload services when keys change, and \
             administers the cluster.",
        )
        .help_template(help_template(&groups))
        // Scripts parse this line.
        .version(format!("version {API_VERSION}"))
        .disable_version_flag(true)
        .before_help(help::heading("etcdctl"))
        .after_help(
            "Flags take one dash or two, anywhere before --.\n\
             etcdctl COMMAND --help, or etcdctl help COMMAND, describes a command.\n\n\
             Exit status:\n  \
             0  Success.\n  \
             1  Invalid arguments, or a local error.\n  \
             2  No member can be reached.\n  \
             3  A certificate was not accepted, by this host or by the server.\n  \
             4  The cluster refused the request or did not respond, or a key or value is missing.\n  \
             5  A member is unhealthy, doctor found a problem, or more than one cluster responded.\n\n\
             With -o json, an error is a JSON object on stderr, with exitCode and message.",
        )
        .args(global::flags())
        .subcommands(groups.into_iter().flat_map(|(_, commands)| commands));
    command.build();
    command
}

/// Converts an error of the parser. Help and version are success; anything else is a usage error.
fn to_exit(error: &clap::Error, words: &[OsString]) -> Exit {
    let text = error.render().to_string();
    if matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion
    ) {
        return terminal::output::print(&text).map_or_else(Exit::from, |()| Exit::success());
    }
    let message = unsupported_format(error).or_else(|| foreign_name(error, words));
    Exit::plain(1, message.unwrap_or_else(|| String::from(text.trim_end())))
}

/// Returns the text of a part of an error.
fn context(error: &clap::Error, kind: ContextKind) -> Option<&str> {
    match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    }
}

/// Returns the message for the name that a command has in other programs. In normalized `words`, a flag includes its value.
fn foreign_name(error: &clap::Error, words: &[OsString]) -> Option<String> {
    let name = context(error, ContextKind::InvalidSubcommand)?;
    let mut commands = words.iter().skip(1).filter_map(|word| word.to_str());
    let first = commands.find(|word| !word.starts_with('-') && *word != "help")?;
    let tip = match (first, name) {
        ("member", "add") => String::from(
            "a new host joins by itself: start etcd there with -peers and -peer-secret-file",
        ),
        _ if first == name => {
            let own = aliases::find(name)?;
            if matches!(name, "put" | "del") {
                format!(
                    "use 'etcdctl {own}', or 'etcdctl v3 {name}' for the v3 API; see 'etcdctl --help'"
                )
            } else {
                format!("use 'etcdctl {own}'; see 'etcdctl --help'")
            }
        }
        _ => return None,
    };
    Some(format!(
        "error: unrecognized subcommand '{name}'\n\n  tip: {tip}"
    ))
}

/// Returns the message of 0.4 for an unknown `--output`.
fn unsupported_format(error: &clap::Error) -> Option<String> {
    let value = context(error, ContextKind::InvalidValue)?;
    context(error, ContextKind::InvalidArg)?
        .starts_with("--output")
        .then(|| format!("Unsupported output format: {value}"))
}
