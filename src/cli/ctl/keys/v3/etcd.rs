//! The commands without `v3` before them, where they take and report what etcd's program does.

use std::ffi::OsString;

use clap::builder::{BoolishValueParser, Resettable};
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgMatches, Command, value_parser};

use oxetcd_system::config::argv;

use super::VERBS;
use super::failure::{Failure, Status};
use crate::frame::mode::Mode;
use crate::frame::{args, global};
use crate::site::select::select_cluster;
use crate::{Exit, GlobalOptions, context};

/// The commands that are etcd's in every mode, since we have none of their names.
const UNAMBIGUOUS: [&str; 14] = [
    "endpoint",
    "defrag",
    "move-leader",
    "version",
    "member add",
    "member promote",
    "member update",
    "auth status",
    "user delete",
    "user grant-role",
    "user revoke-role",
    "role delete",
    "role grant-permission",
    "role revoke-permission",
];

/// The commands that only etcd's program has.
pub(crate) const MISSING: [&str; 2] = ["check", "make-mirror"];

/// The variable for `--cluster` of `endpoint`. That of `defrag` has none.
const CLUSTER: &str = "ETCDCTL_CLUSTER";

/// Returns whether etcd's program has the command `name`.
pub(crate) fn has(name: &str) -> bool {
    name == "compaction" || VERBS.iter().any(|verb| verb.name == name)
}

/// Returns whether the command `name`, with the subcommand `inner`, is etcd's in this mode.
pub(crate) fn is_active(mode: Mode, name: &str, inner: &str) -> bool {
    let is_unambiguous = |path: &str| UNAMBIGUOUS.contains(&path);
    mode == Mode::Etcd && has(name)
        || is_unambiguous(name)
        || is_unambiguous(&format!("{name} {inner}"))
}

/// Returns the commands that are etcd's as a whole in this mode.
pub(crate) fn commands(mode: Mode) -> Vec<Command> {
    let verbs = VERBS.iter().filter(|verb| is_active(mode, verb.name, ""));
    let commands = verbs.map(|verb| adapt(relax((verb.command)()), mode));
    if mode != Mode::Etcd {
        return commands.collect();
    }
    let mut all = Command::new("etcdctl").subcommands(commands);
    if args::variable(CLUSTER).is_some() {
        let read = |flag: Arg| flag.env(CLUSTER).value_parser(BoolishValueParser::new());
        all = all.mut_subcommands(|verb| match verb.get_name() {
            "endpoint" => verb.mut_arg("cluster", read),
            _ => verb,
        });
    }
    abbreviate(all).get_subcommands().cloned().collect()
}

/// Adds to a command of ours the subcommands that only etcd's has.
pub(crate) fn extend(own: Command) -> Command {
    let name = own.get_name().to_owned();
    let mut verbs = VERBS.iter().filter(|verb| verb.name == name);
    let Some(theirs) = verbs.next().map(|verb| (verb.command)()) else {
        return own;
    };
    let added = theirs
        .get_subcommands()
        .filter(|inner| is_active(Mode::Own, &name, inner.get_name()));
    own.subcommands(added.map(|inner| adapt(inner.clone(), Mode::Own)))
}

/// Drops `v3` from the examples, and shows the output flags.
fn adapt(command: Command, mode: Mode) -> Command {
    fn rewrite(command: Command) -> Command {
        let help = command.get_after_help().map(ToString::to_string);
        let help = help.unwrap_or_default().replace("etcdctl v3 ", "etcdctl ");
        command.after_help(help).mut_subcommands(rewrite)
    }
    let flags = global::output_flags()
        .into_iter()
        .filter(|_| mode != Mode::Etcd);
    rewrite(command).args(flags)
}

/// Accepts what `etcdctl v3` refuses because it has no effect.
fn relax(command: Command) -> Command {
    let signed = |flag: Arg| flag.value_parser(value_parser!(i64));
    match command.get_name() {
        "get" => command.mut_args(|flag| {
            let id = flag.get_id().as_str();
            if id == "limit" || id.ends_with("rev") {
                signed(flag)
            } else {
                flag
            }
        }),
        "del" => command.mut_arg("range", |flag| {
            let flag = flag
                .help("Confirm that a range is meant; otherwise a terminal gets 2 s to interrupt.");
            flag.requires(Resettable::Reset)
        }),
        "watch" => command
            .mut_args(|flag| match flag.get_id().as_str() {
                "key" => flag
                    .env("ETCDCTL_WATCH_KEY")
                    .required(false)
                    .required_unless_present("interactive"),
                "end" => flag.env("ETCDCTL_WATCH_RANGE_END"),
                _ => flag,
            })
            .args([
                args::switch(
                    "progress-notify",
                    "Print the revision while no key changes.",
                ),
                args::switch("interactive", "").short('i').hide(true),
            ]),
        _ => command,
    }
}

/// Lets each unambiguous beginning of its name stand for a subcommand.
pub(super) fn abbreviate(command: Command) -> Command {
    let longest = |inner: &Command| {
        let alias = inner.get_visible_aliases().next();
        alias.unwrap_or(inner.get_name()).to_owned()
    };
    let names: Vec<String> = command.get_subcommands().map(longest).collect();
    let is_unique = |start: &&str| names.iter().filter(|name| name.starts_with(start)).count() == 1;
    command.mut_subcommands(|inner| {
        let name = longest(&inner);
        let starts = (1..name.len()).map(|end| &name[..end]).filter(is_unique);
        let starts = starts.filter(|start| *start != inner.get_name());
        let starts: Vec<String> = starts.map(String::from).collect();
        abbreviate(inner).aliases(starts)
    })
}

/// Moves the flags that precede their command behind it; returns none if there are none, or if it is not etcd's.
///
/// As in etcd's program, such a flag takes the next word unless it has `=`.
pub(crate) fn move_early_flags(
    mode: Mode,
    root: &Command,
    arguments: &[OsString],
) -> Option<Vec<OsString>> {
    let mut words = arguments.iter();
    let (mut kept, mut early) = (vec![words.next()?], Vec::new());
    let (mut command, mut path) = (root, Vec::new());
    while command.has_subcommands() {
        let word = words.next()?;
        let text = word.to_str()?;
        let Some((name, value)) = argv::split_flag(text) else {
            command = command.find_subcommand(text)?;
            path.push(command.get_name());
            kept.push(word);
            continue;
        };
        let (list, takes_value) = match argv::find_flag(command, name) {
            Some(flag) => (
                &mut kept,
                flag.get_action().takes_values() && !flag.is_require_equals_set(),
            ),
            None => (&mut early, text.starts_with("--") || name.len() == 1),
        };
        list.push(word);
        if takes_value && value.is_none() {
            list.push(words.next()?);
        }
    }
    let (name, inner) = (*path.first()?, path.get(1).copied().unwrap_or_default());
    let is_wanted = !early.is_empty() && (name == "v3" || is_active(mode, name, inner));
    is_wanted.then(|| {
        kept.into_iter()
            .chain(early)
            .chain(words)
            .cloned()
            .collect()
    })
}

/// Returns the message for a flag of etcd's program that the command `name` lacks here.
pub(crate) fn explain_missing_flag(error: &clap::Error, name: &str) -> Option<String> {
    let flag = context(error, ContextKind::InvalidArg)?;
    let tip = match (name, flag) {
        ("defrag", "--data-dir") => "use 'etcdutl defrag --data-dir'",
        (_, "-d") => "SRV discovery is not supported; name the members with --endpoints",
        _ => return None,
    };
    Some(format!(
        "error: unexpected argument '{flag}' found\n\n  tip: {tip}"
    ))
}

/// Returns etcd's exit status for an error of the parser in the command `name`.
pub(crate) fn parse_status(error: &clap::Error, name: &str) -> u8 {
    let argument = context(error, ContextKind::InvalidArg).unwrap_or_default();
    let has_value =
        context(error, ContextKind::InvalidValue).is_some_and(|value| !value.is_empty());
    let is_flag = argument.starts_with('-');
    let kind = error.kind();
    let status = if kind == ErrorKind::InvalidValue && is_flag && has_value {
        Status::BadFeature
    } else if kind == ErrorKind::InvalidSubcommand || name == "compact" && has_value {
        Status::Error
    } else if !is_flag
        || argument.starts_with("--lease") && has_value
        || matches!(
            kind,
            ErrorKind::ArgumentConflict | ErrorKind::MissingRequiredArgument
        )
    {
        Status::BadArguments
    } else {
        Status::Error
    };
    status as u8
}

/// Runs the command in the matches of the whole command line.
pub(crate) fn run(mode: Mode, matches: &ArgMatches) -> Result<(), Exit> {
    super::dispatch(&read_options(mode, matches)?, matches).map_err(Failure::into_etcd)
}

/// Reads the global options of the command in the matches of the whole command line.
pub(super) fn read_options(mode: Mode, matches: &ArgMatches) -> Result<GlobalOptions, Exit> {
    let policy = super::find_policy(matches);
    if policy.uses_cluster
        && let Some(name) = global::find_conflict(mode, matches)
    {
        let message =
            format!("{name} conflicts with its flag; unset the variable, or omit the flag");
        return Err(Status::Error.usage(message).into_etcd());
    }

    let (name, inner) = args::subcommand(matches)?;
    GlobalOptions::read_for_etcd(mode, policy, matches)
        .and_then(|global| select_cluster(name, policy, global, inner))
        .map_err(|exit| Status::BadArguments.of(exit).into_etcd())
}
