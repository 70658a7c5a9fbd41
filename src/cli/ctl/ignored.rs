//! Warnings about the parts of a command line that have no effect.
//!
//! They cannot be errors, because etcd's programs accept them, and scripts rely on that.

use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Command};

use oxetcd_system::host::stderr;

use crate::args;

/// Returns a warning for each ignored part of the normalized `words`, which `command` has parsed into `matches`.
pub(crate) fn list(command: &Command, matches: &ArgMatches, words: &[OsString]) -> Vec<String> {
    if let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        return list(subcommand, inner, words);
    }

    let mut warnings = Vec::new();
    // Skip the global flags, because a wrapper script sets them for its caller to override.
    for argument in command
        .get_arguments()
        .filter(|argument| !argument.is_global_set())
    {
        let id = argument.get_id().as_str();
        warnings.extend(explain_surplus(id, matches));
        warnings.extend(explain_empty_condition(id, matches));
        warnings.extend(explain_repetition(argument, words));
    }
    warnings
}

pub(crate) fn print(warnings: &[String]) {
    for warning in warnings {
        stderr::line(format_args!("warning: {warning}"));
    }
}

fn explain_surplus(id: &str, matches: &ArgMatches) -> Option<String> {
    if id != args::REST {
        return None;
    }

    let quoted = Vec::from_iter(matches.get_raw(id)?.map(|word| format!("{word:?}")));
    Some(format!("surplus arguments ignored: {}", quoted.join(" ")))
}

/// Explains a condition that counts as none, which usually comes from an unset shell variable.
fn explain_empty_condition(id: &str, matches: &ArgMatches) -> Option<String> {
    let value = match id {
        "with-value" | "swap-with-value" if args::text(matches, id) == Some("") => "empty",
        "with-index" | "swap-with-index" if matches.get_one(id) == Some(&0_u64) => "0",
        _ => return None,
    };
    Some(format!(
        "the condition --{id} is ignored, because it is {value}"
    ))
}

/// Explains a flag that takes one value, but was given different ones. The values may be secret, so they are not shown.
fn explain_repetition(flag: &Arg, words: &[OsString]) -> Option<String> {
    if !matches!(flag.get_action(), ArgAction::Set) {
        return None;
    }

    let name = flag.get_long()?;
    let prefix = format!("--{name}=");
    let before_separator = words.iter().take_while(|word| *word != "--");
    let mut uses = before_separator.filter(|word| word.to_string_lossy().starts_with(&prefix));
    let first = uses.next()?;
    if uses.all(|word| word == first) {
        return None;
    }
    Some(format!(
        "--{name} takes one value, so all but the last are ignored"
    ))
}
