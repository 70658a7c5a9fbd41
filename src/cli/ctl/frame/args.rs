//! Arguments that several commands share.

use std::ffi::OsString;
use std::io::{ErrorKind, stdin};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::builder::{BoolishValueParser, TypedValueParser, ValueParser};
use clap::{Arg, ArgAction, ArgMatches, FromArgMatches, ValueHint};

use oxetcd_base::util::user_file;
use oxetcd_client::Put;

use super::number;
use crate::Exit;

/// The size limit of a value or a transaction on stdin, in bytes. No member accepts a larger request.
pub(crate) const INPUT_BYTES_MAX: u64 = 64 * user_file::MIB;

/// A flag without a value. If it is given twice, the last one wins.
pub(crate) fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .action(ArgAction::SetTrue)
        .overrides_with(name)
        .help(help)
}

/// Returns a flag with a value. Giving it two different values is an error, unless the caller sets another action.
pub(crate) fn option(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    positional(name, placeholder, help).long(name)
}

/// Returns a positional argument. The placeholders `FILE`, `DIR` and `DIRECTORY` mark it as a path.
pub(crate) fn positional(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    let argument = Arg::new(name).value_name(placeholder).help(help);
    match placeholder {
        "FILE" => argument.value_hint(ValueHint::FilePath),
        "DIR" | "DIRECTORY" => argument.value_hint(ValueHint::DirPath),
        _ => argument,
    }
}

/// A switch that is on by default, and turned off by `=false`.
pub(crate) fn boolean(name: &'static str, help: &'static str) -> Arg {
    option(name, "BOOL", help)
        .value_parser(BoolishValueParser::new())
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .default_value("true")
}

/// A flag with an unsigned number, whose base may be given by a prefix.
pub(crate) fn number(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    option(name, placeholder, help).value_parser(number::parse)
}

/// Returns a flag with the value that a key must have. An empty one, as from an unset shell variable, is refused.
pub(crate) fn value_condition(name: &'static str, help: &'static str) -> Arg {
    option(name, "VALUE", help).value_parser(|text: &str| match text {
        "" => Err("a condition must not be empty; leave the option out to set none"),
        _ => Ok(text.to_owned()),
    })
}

/// Returns a flag with the index that a key must have. No key has the index 0, so that is refused.
pub(crate) fn index_condition(name: &'static str, help: &'static str) -> Arg {
    let parser = number::parse.try_map(|index| match index {
        0 => Err("a condition must not be 0; leave the option out to set none"),
        _ => Ok(index),
    });
    option(name, "INDEX", help).value_parser(parser)
}

/// A flag with whole seconds, as a number or with units.
pub(crate) fn seconds(name: &'static str, help: &'static str) -> Arg {
    option(name, "SECONDS", help).value_parser(number::parse_whole_seconds)
}

/// `--ttl`.
pub(crate) fn ttl() -> Arg {
    seconds(
        "ttl",
        "Time to live, in seconds or with a unit (0 = none; default: none).",
    )
}

/// The key. clap does not require it, since an unreachable cluster is reported before a missing key.
pub(crate) fn key(help: &'static str) -> Arg {
    positional("key", "KEY", help)
}

/// Returns a positional argument that must be given.
pub(crate) fn required(name: &'static str, placeholder: &'static str, help: &'static str) -> Arg {
    positional(name, placeholder, help).required(true)
}

/// Returns the positional argument `file`, which is a path.
pub(crate) fn file(help: &'static str) -> Arg {
    positional("file", "FILE", help).value_parser(ValueParser::path_buf())
}

/// The value, any bytes; read from stdin if it is omitted.
fn value() -> Arg {
    positional(
        "value",
        "VALUE",
        "Value to write (default: read from stdin).",
    )
    .value_parser(ValueParser::os_string())
}

/// A command to run, after `--`.
pub(crate) fn command() -> Arg {
    positional("command", "COMMAND", "Command to run, with its arguments.")
        .last(true)
        .num_args(1..)
        .value_parser(ValueParser::os_string())
}

/// The arguments of a command that writes a file.
pub(crate) fn writing(key: &'static str) -> [Arg; 3] {
    [self::key(key), value(), ttl()]
}

/// The key.
///
/// # Errors
///
/// It is missing or empty.
pub(crate) fn read_key(matches: &ArgMatches) -> Result<&str, Exit> {
    text(matches, "key")
        .filter(|key| !key.is_empty())
        .ok_or_else(|| Exit::refused("Key required"))
}

/// The words of the command to run; none if it is missing.
pub(crate) fn read_command(matches: &ArgMatches) -> Vec<OsString> {
    let words = matches.get_many("command");
    words.into_iter().flatten().cloned().collect()
}

/// The write that the arguments describe: the value, from the arguments or from stdin, and the TTL.
///
/// An empty value is not sent, as in 0.4, so the server refuses an update with an empty value.
///
/// # Errors
///
/// No value was given and stdin is empty or cannot be read.
pub(crate) fn read_put(matches: &ArgMatches, secret: Option<Vec<u8>>) -> Result<Put, Exit> {
    let value = match matches.get_one::<OsString>("value") {
        Some(value) => value.as_bytes().to_vec(),
        None => secret.map_or_else(read_stdin, Ok)?,
    };
    Ok(Put {
        value: (!value.is_empty()).then(|| value.into()),
        ttl: read_number(matches, "ttl"),
        ..Put::default()
    })
}

/// Reads a value from stdin.
///
/// # Errors
///
/// Stdin is empty, is too long, or cannot be read.
pub(crate) fn read_stdin() -> Result<Vec<u8>, Exit> {
    match user_file::read_bytes_from(stdin(), INPUT_BYTES_MAX) {
        Ok(value) if value.is_empty() => Err(Exit::refused("Value required")),
        Ok(value) => Ok(value),
        Err(error) if error.kind() == ErrorKind::FileTooLarge => {
            Err(Exit::usage(format!("the value on stdin is {error}")))
        }
        Err(error) => Err(Exit::refused(format!(
            "Value required; cannot read stdin: {error}"
        ))),
    }
}

/// Returns a variable of the environment; an empty one counts as unset.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The string of an argument.
pub(crate) fn text<'a>(matches: &'a ArgMatches, name: &str) -> Option<&'a str> {
    matches.get_one::<String>(name).map(String::as_str)
}

/// Returns the path of an argument that is required or has a default.
pub(crate) fn read_path<'a>(matches: &'a ArgMatches, name: &str) -> &'a Path {
    matches
        .get_one(name)
        .map_or(Path::new(""), PathBuf::as_path)
}

/// Reads the flags of a command that derives its parser.
pub(crate) fn parse<T: FromArgMatches>(matches: &ArgMatches) -> Result<T, Exit> {
    T::from_arg_matches(matches).map_err(Exit::from_local)
}

/// Returns the subcommand of a command that requires one.
pub(crate) fn subcommand(matches: &ArgMatches) -> Result<(&str, &ArgMatches), Exit> {
    matches
        .subcommand()
        .ok_or_else(|| Exit::usage("expected a command"))
}

/// The number of an argument; none for 0, as in 0.4.
pub(crate) fn read_number(matches: &ArgMatches, name: &str) -> Option<u64> {
    matches
        .get_one::<u64>(name)
        .copied()
        .filter(|number| *number > 0)
}

/// Returns the text of an argument, unless it is empty.
pub(crate) fn read_condition(matches: &ArgMatches, name: &str) -> Option<String> {
    text(matches, name)
        .filter(|value| !value.is_empty())
        .map(String::from)
}
