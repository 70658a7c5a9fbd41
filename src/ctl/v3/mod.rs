//! `etcdctl v3`: the keys and leases of the v3 API, with the flags and the output of etcd's own `etcdctl`.

pub(super) mod hints;
mod json;
mod kv;
mod lease;
mod print;
mod watch;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use bytes::Bytes;
use clap::builder::{PossibleValuesParser, ValueParser};
use clap::{Arg, ArgMatches, Command, value_parser};

use super::{Exit, GlobalOptions, args};
use crate::client::v3::prefix_end;
use print::Printer;
pub(super) use print::quote;

/// The lowest key; as the end of a range, no end.
pub(super) const ZERO: Bytes = Bytes::from_static(b"\0");

/// Returns the command line.
pub(crate) fn command() -> Command {
    Command::new("v3")
        .about("Read, write and watch v3 keys, and manage leases.")
        .subcommand_required(true)
        .after_help(
            "Examples:\n  \
             etcdctl v3 put /service/leader node1\n  \
             etcdctl v3 get --prefix /service/\n\
             \n\
             The v3 keyspace is separate from the v2 keys of the other commands. Flags and output are those of etcd's \
             etcdctl 3.5; the global options and the exit status are those of this program. Also works with etcd 3.4 \
             and later.",
        )
        .args([
            args::option(
                "write-out",
                "FORMAT",
                "Output format (default: follows --output, where extended means fields).",
            )
            .short('w')
            .value_parser(PossibleValuesParser::new(["simple", "json", "fields"]))
            .global(true).help_heading("Output options"),
            args::switch("hex", "Print keys and values as \\xNN in the simple format.").global(true).help_heading("Output options"),
        ])
        .subcommands([
            kv::put_command(),
            kv::get_command(),
            kv::del_command(),
            watch::command(),
            lease::command(),
            kv::compact_command(),
        ])
}

/// Runs one of the commands.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let printer = Printer::new(global.output, matches)?;
    match matches.subcommand() {
        Some(("put", matches)) => kv::put(global, printer, matches),
        Some(("get", matches)) => kv::get(global, printer, matches),
        Some(("del", matches)) => kv::del(global, printer, matches),
        Some(("watch", matches)) => watch::run(global, printer, matches),
        Some(("lease", matches)) => lease::run(global, printer, matches),
        Some(("compact", matches)) => kv::compact(global, matches),
        _ => Err(Exit::usage("v3: expected a command")),
    }
}

/// Returns a positional argument of any bytes.
fn bytes_arg(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .value_name(placeholder)
        .value_parser(ValueParser::os_string())
        .help(help)
}

/// Returns a flag with a number that is not negative.
fn number_arg(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    args::option(name, placeholder, help).value_parser(value_parser!(i64).range(0..))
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

/// Formats the id of a lease: 16 hexadecimal digits, of which a sign takes one.
pub(super) fn format_lease(id: i64) -> String {
    if id < 0 {
        format!("-{:015x}", id.unsigned_abs())
    } else {
        format!("{id:016x}")
    }
}

/// Parses the id of a lease.
pub(super) fn parse_lease(text: &str) -> Result<i64, &'static str> {
    i64::from_str_radix(text, 16).map_err(|_| "expected the id of a lease, in hexadecimal")
}
