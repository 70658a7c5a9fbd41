//! The commands of etcd's own `etcdctl`, with its flags and output: as `etcdctl v3 COMMAND`, and without `v3` (`etcd`).

mod alarm;
mod context;
mod downgrade;
mod endpoint;
pub(crate) mod etcd;
pub(crate) mod etcdutl;
mod failure;
pub(crate) mod fallback;
mod grants;
mod hashkv;
pub(crate) mod hints;
mod json;
mod kv;
mod lease;
mod lock;
mod member;
mod print;
mod range_printer;
mod report;
mod restore;
mod role;
mod snapshot;
mod txn;
mod user;
mod watch;
mod write;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use clap::builder::ValueParser;
use clap::{Arg, ArgMatches, Command, value_parser};

use oxetcd_client::v3::prefix_end;

use crate::frame::args::{self, subcommand};
use crate::frame::notation::{ZERO, format_lease, parse_lease};
use crate::frame::policy::{self, ChoosePolicy, Policy};
use crate::frame::terminal::output;
use crate::frame::{global, host_access};
use crate::{Exit, GlobalOptions};
use context::{Context, Span};
use failure::Outcome;
use print::{Format, Printer};

/// A command of etcd's program.
struct Verb {
    name: &'static str,
    command: fn() -> Command,
    run: fn(&Context, &ArgMatches) -> Outcome,
    span: Span,
    policy: ChoosePolicy,
}

const fn verb(
    name: &'static str,
    command: fn() -> Command,
    run: fn(&Context, &ArgMatches) -> Outcome,
    span: Span,
    policy: ChoosePolicy,
) -> Verb {
    Verb {
        name,
        command,
        run,
        span,
        policy,
    }
}

/// All commands, in the order the help shows them.
#[rustfmt::skip]
const VERBS: &[Verb] = &[
    verb("put", kv::put_command, kv::put, Span::Short, policy::request),
    verb("get", kv::get_command, kv::get, Span::Short, policy::request),
    verb("del", kv::del_command, kv::del, Span::Short, policy::request),
    verb("txn", txn::command, txn::run, Span::Long, policy::request),
    verb("watch", watch::command, watch::run, Span::Endless, policy::watch),
    verb("lease", lease::command, lease::run, Span::Short, policy::lease),
    verb("compact", kv::compact_command, kv::compact, Span::Short, policy::request),
    verb("lock", lock::lock_command, lock::lock, Span::Endless, policy::lock),
    verb("elect", lock::elect_command, lock::elect, Span::Endless, policy::long_lived),
    verb("endpoint", endpoint::command, endpoint::run, Span::Short, policy::request),
    verb("defrag", endpoint::defrag_command, endpoint::defrag, Span::Short, policy::request),
    verb("move-leader", endpoint::move_leader_command, endpoint::move_leader, Span::Short, policy::request),
    verb("downgrade", downgrade::command, downgrade::run, Span::Short, policy::request),
    verb("alarm", alarm::command, alarm::run, Span::Short, policy::request),
    verb("member", member::command, member::run, Span::Short, policy::request),
    verb("auth", user::auth_command, user::auth, Span::Short, policy::request),
    verb("user", user::command, user::run, Span::Long, policy::request),
    verb("role", role::command, role::run, Span::Long, policy::request),
    verb("snapshot", snapshot::command, snapshot::run, Span::Long, policy::snapshot),
    verb("version", version_command, print_version, Span::Short, policy::offline),
    verb("options", options_command, print_options, Span::Short, policy::offline),
];

/// Returns the command line.
pub(crate) fn command() -> Command {
    Command::new("v3")
        .about("Read, write and watch v3 keys, and run the other commands of etcd 3.")
        .subcommand_required(true)
        .after_help(
            "Examples:\n  \
             etcdctl v3 put /service/leader node1\n  \
             etcdctl v3 get --prefix /service/\n\
             \n\
             The v3 keyspace is separate from the v2 keys of the other commands. Flags and output are those of etcd's \
             etcdctl 3.7; the global options and the exit status are those of this program. Also works with etcd 3.3 \
             and later.",
        )
        .args(global::output_flags())
        .subcommands(VERBS.iter().map(|verb| (verb.command)()))
}

/// Returns the policy of `etcdctl v3 COMMAND`. It keeps `--total-timeout`, which the [`Span`] of the command then applies.
pub(crate) fn choose_policy(matches: &ArgMatches) -> Policy {
    Policy {
        is_endless: false,
        ..find_policy(matches)
    }
}

/// Returns the policy in the table row of the subcommand in `matches`.
fn find_policy(matches: &ArgMatches) -> Policy {
    if let Some((name, inner)) = matches.subcommand()
        && let Some(verb) = VERBS.iter().find(|verb| verb.name == name)
    {
        return (verb.policy)(inner);
    }
    policy::request(matches)
}

/// Runs one of the commands.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let printer = Printer::new(global.output, matches);
    let (name, inner) = matches.subcommand().unzip();
    let is_list = inner.and_then(ArgMatches::subcommand_name) == Some("list");
    let lists_members = name == Some("member") && is_list;
    // etcd's program finds these after the call, or not at all.
    let has_hex =
        matches!(printer.format, Format::Simple | Format::Fields) || name == Some("member");
    if printer.is_hex && !has_hex {
        return Err(Exit::usage("--hex needs --write-out=simple or fields"));
    }
    if printer.format == Format::Table
        && !lists_members
        && !matches!(name, Some("endpoint" | "snapshot"))
    {
        return Err(*printer.unsupported().own);
    }
    dispatch(global, matches).map_err(|failure| *failure.own)
}

fn dispatch(global: &GlobalOptions, matches: &ArgMatches) -> Outcome {
    let (name, inner) = subcommand(matches)?;
    let verb = VERBS.iter().find(|verb| verb.name == name);
    let verb = verb.ok_or_else(|| Exit::usage(format!("unknown command {name}")))?;

    let global = host_access::adopt_for_endpoints(global)?;
    let context = Context::new(&global, Printer::new(global.output, matches));
    (verb.run)(&context.with_span(verb.span), inner)
}

/// Returns a command whose name is the word of `example` at `depth`.
fn describe(example: &'static str, about: &'static str, depth: usize) -> Command {
    Command::new(example.split(' ').nth(depth).unwrap_or_default())
        .about(about)
        .after_help(format!("Example: etcdctl v3 {example}"))
}

fn version_command() -> Command {
    describe(
        "version",
        "Print the version of etcd whose commands these are.",
        0,
    )
}

fn print_version(_: &Context, _: &ArgMatches) -> Outcome {
    print_version_of("etcdctl")
}

fn print_version_of(program: &str) -> Outcome {
    let version = oxetcd_base::proto::VERSION;
    let (api, _) = version.rsplit_once('.').unwrap_or_default();
    Ok(output::print(&format!(
        "{program} version: {version}\nAPI version: {api}\n"
    ))?)
}

fn options_command() -> Command {
    describe("options", "Print the global options.", 0)
}

fn print_options(context: &Context, _: &ArgMatches) -> Outcome {
    let flags = global::flags(context.global.mode).into_iter();
    let mut command = Command::new("options")
        .args(flags.filter(Arg::is_global_set))
        .disable_help_flag(true)
        .help_template("{all-args}");
    Ok(output::print_help(&command.render_help().to_string())?)
}

/// Returns a positional argument of any bytes.
fn bytes_arg(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    args::positional(name, placeholder, help).value_parser(ValueParser::os_string())
}

/// Returns a flag with a number that is not negative.
fn number_arg(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    args::option(name, placeholder, help).value_parser(value_parser!(i64).range(0..))
}

/// Returns `--ttl`, for a lease.
fn ttl_arg(help: &'static str) -> Arg {
    args::option("ttl", "SECONDS", help).value_parser(|text: &str| {
        match crate::frame::number::parse_lease_ttl(text)? {
            ..0 => Err(String::from("expected 0 or more seconds")),
            ttl => Ok(ttl),
        }
    })
}

/// Returns the arguments that name a range.
fn range_args() -> [Arg; 4] {
    [
        bytes_arg("key", "KEY", "Key, or the first key of a range.").required(true),
        bytes_arg("end", "RANGE_END", "First key after the range."),
        args::switch("prefix", "Use all keys that begin with KEY.").conflicts_with("end"),
        args::switch("from-key", "Use all keys from KEY on, in byte order.")
            .conflicts_with_all(["end", "prefix"]),
    ]
}

fn read_bytes(matches: &ArgMatches, name: &str) -> Option<Bytes> {
    let word = matches.get_one::<OsString>(name)?;
    Some(Bytes::copy_from_slice(word.as_bytes()))
}

fn read_number(matches: &ArgMatches, name: &str) -> i64 {
    matches.get_one(name).copied().unwrap_or_default()
}

/// Returns the `key` and the `range_end` of the [`range_args`].
fn read_range(matches: &ArgMatches) -> (Bytes, Bytes) {
    let key = read_bytes(matches, "key").unwrap_or_default();
    let end = if matches.get_flag("prefix") {
        prefix_end(&key)
    } else if matches.get_flag("from-key") {
        ZERO
    } else {
        return (key, read_bytes(matches, "end").unwrap_or_default());
    };
    (key.max(ZERO), end)
}
