//! `etcdutl`: the commands of etcd that work on files. They read no variables and no client configuration.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::error::{ContextKind, ErrorKind};
use clap::{ArgMatches, Command, CommandFactory, Parser, ValueHint};

use oxetcd_system::config::summary::{self, Summary};
use oxetcd_system::config::{VERSION, argv};
use oxetcd_system::host::stderr;
use oxetcd_system::net::tls::Connector;

use super::failure::Failure;
use super::{Context, Outcome, Printer, etcd, hashkv, print_version_of, snapshot, subcommand};
use crate::frame::mode::Mode;
use crate::frame::terminal::output;
use crate::frame::{args, dash, global};
use crate::{Exit, GlobalOptions, Output, context};

/// The name under which `etcdctl` is this program.
pub(crate) const NAME: &str = "etcdutl";

#[derive(Parser)]
#[command(
    name = "defrag",
    about = "Free the disk space of compacted versions in the data directory of a stopped member.",
    after_help = "Example: etcdutl defrag --data-dir /var/lib/etcd"
)]
struct DefragFlags {
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, help = "Data directory.")]
    data_dir: PathBuf,
}

/// Returns the command line, built.
pub(crate) fn command() -> Command {
    let all = snapshot::command();
    let local = all
        .get_subcommands()
        .filter(|inner| inner.get_name() != "save");
    let local = local.map(|inner| {
        let help = inner.get_after_help().map(ToString::to_string);
        inner
            .clone()
            .after_help(help.unwrap_or_default().replace("etcdctl v3", NAME))
    });
    let [format, hex] = global::output_flags();
    let timeout = args::option(
        "timeout",
        "DURATION",
        "Time that defrag waits for the member to stop; 0 is no limit.",
    )
    .value_parser(parse_timeout)
    .default_value("10s")
    .global(true);
    let command = Command::new(NAME)
        .about("Check and restore snapshots, and defragment data directories, with the flags and the output of etcd's etcdutl.")
        .version(format!("(oxetcd {VERSION})"))
        .subcommand_required(true)
        .args([format.help("Output format (default: simple)."), hex.hide(true), timeout])
        .subcommands([
            Command::new("snapshot").about("Check or restore a backup.").subcommand_required(true).subcommands(local),
            DefragFlags::command(),
            hashkv::command(),
            Command::new("version").about("Print the version of etcd whose commands these are."),
        ]);
    let mut command = etcd::abbreviate(command);
    command.build();
    command
}

fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    let seconds = global::parse_seconds(text)?;
    Duration::try_from_secs_f64(seconds).map_err(|_| "expected a duration of 0 or more")
}

/// Runs a command line.
pub(crate) fn run(arguments: &[OsString]) -> Result<(), Exit> {
    let mut command = command();
    let moved = etcd::move_early_flags(Mode::Etcd, &command, arguments);
    let words = argv::normalize(&command, moved.unwrap_or_else(|| arguments.to_vec()));
    let words = words.map_err(Exit::from_local)?;
    let error = match command.try_get_matches_from_mut(&words) {
        Ok(matches) => {
            dash::check(&command, &matches)?;
            return dispatch(&matches).map_err(Failure::into_etcd);
        }
        Err(error) => argv::correct_tip(error, arguments),
    };
    let text = error.render().to_string();
    if error.kind() == ErrorKind::MissingSubcommand && arguments.iter().all(|word| word != "--") {
        run(&[arguments, &[OsString::from("--help")][..]].concat())
    } else if error.kind() == ErrorKind::DisplayHelp && summary::is_requested(arguments.to_vec()) {
        let subject = summary::find_subject(&command, &words);
        Ok(output::print(&Summary::new(subject).format())?)
    } else if !error.use_stderr() {
        Ok(output::print(&text)?)
    } else if arguments.iter().any(|word| word == "snapshot") {
        Err(Exit::plain(
            etcd::parse_status(&error, "snapshot"),
            text.trim_end(),
        ))
    } else {
        let text = explain_missing_command(&error).unwrap_or(text);
        Err(Exit::plain(1, text.trim_end()))
    }
}

/// Returns the message for a command that only etcd's program has.
fn explain_missing_command(error: &clap::Error) -> Option<String> {
    let name = context(error, ContextKind::InvalidSubcommand)?;
    let tip = match name {
        "migrate" => {
            "a member reads older data when it starts; to go from oxetcd to etcd, use etcdctl export and import"
        }
        "completion" => "use 'etcdctl completion'; etcdutl has none",
        _ => return None,
    };
    Some(format!(
        "error: unrecognized subcommand '{name}'\n\n  tip: {tip}"
    ))
}

fn dispatch(matches: &ArgMatches) -> Outcome {
    match subcommand(matches)? {
        ("snapshot", inner) => {
            let global = GlobalOptions::new(Vec::new(), Connector::default());
            snapshot::run(
                &Context::new(&global, Printer::new(Output::Simple, matches)),
                inner,
            )
        }
        ("defrag", inner) => {
            let flags: DefragFlags = args::parse(inner)?;
            let timeout = inner.get_one::<Duration>("timeout").copied();
            Ok(defragment(
                &flags.data_dir,
                timeout.filter(|limit| !limit.is_zero()),
            )?)
        }
        ("hashkv", inner) => hashkv::run(Printer::new(Output::Simple, matches), inner),
        _ => print_version_of(NAME),
    }
}

fn defragment(path: &Path, timeout: Option<Duration>) -> Result<(), Exit> {
    let shown = path.display();
    let skipped = oxetcd_lifecycle::bootstrap::defragment(path, timeout)
        .map_err(|why| Exit::usage(format!("Failed to defragment etcd data[{shown}] ({why})")))?;
    if let Some(why) = skipped {
        stderr::line(format_args!("warning: {shown} is left unchanged: {why}"));
    }
    Ok(())
}
