//! The command line: flags take one dash or two, and the last of a repeated flag wins.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command};

use super::Dialect;
use super::dialect::find_similar;
use super::layer::Layer;
use crate::config::argv;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::table::{Form, OptionId, OptionSpec, deprecated};

/// Reads the arguments of a program with this table of options, without its name. Values are not validated.
///
/// # Errors
///
/// - [`ConfigError::UnknownFlag`]: a flag does not exist.
/// - [`ConfigError::ValueMissing`]: the last flag requires a value.
/// - [`ConfigError::UnexpectedArgument`]: an argument is neither a flag nor a value.
/// - [`ConfigError::NotUtf8`]: an argument is not UTF-8.
pub(crate) fn read_table(
    options: &'static [OptionSpec],
    arguments: impl IntoIterator<Item = OsString>,
    dialect: Dialect,
) -> Result<Layer, ConfigError> {
    let (normal, mut layer) = normalise(options, arguments, dialect)?;
    let matches = command(options)
        .try_get_matches_from(normal)
        .map_err(|error| explain(&error))?;
    for option in options {
        if let Some(text) = matches.get_one::<String>(option.name()) {
            layer.set(option.id, Source::Flag(option.flag()), text.clone());
        }
    }
    Ok(layer)
}

/// The parser of a table of options. Its input is normalised to `--name=value`.
fn command(options: &'static [OptionSpec]) -> Command {
    let options = options.iter().map(|option| {
        let rest = option.names.get(1..).unwrap_or_default();
        Arg::new(option.name())
            .long(option.name())
            .aliases(rest.iter().copied())
            .num_args(1)
    });
    Command::new("etcd")
        .no_binary_name(true)
        .disable_help_flag(true)
        .disable_version_flag(true)
        .args_override_self(true)
        .args(options)
}

/// Normalise every flag to `--name=value`. Also returns a layer with the options of etcd and the warnings about
/// deprecated spellings.
fn normalise(
    options: &'static [OptionSpec],
    arguments: impl IntoIterator<Item = OsString>,
    dialect: Dialect,
) -> Result<(Vec<String>, Layer), ConfigError> {
    let mut arguments = arguments.into_iter();
    let (mut normal, mut layer) = (Vec::new(), Layer::default());
    let verifies_clients = options.iter().any(|option| option.id == OptionId::CaFile);
    let mut switch = None;
    while let Some(argument) = arguments.next() {
        let argument = argument.into_string().map_err(|bytes| {
            ConfigError::NotUtf8(Source::Flag(bytes.to_string_lossy().into_owned()))
        })?;
        let Some((name, value)) = argv::split_flag(&argument) else {
            return Err(stray(argument, switch));
        };
        let current = deprecated::FLAGS.iter().find(|(old, _)| *old == name);
        if let Some((_, current)) = current {
            layer.note(deprecated::note(
                &format!("-{name}"),
                &format!("-{current}"),
            ));
        }
        let own = find(options, current.map_or(name, |(_, current)| current));
        let honoured = dialect
            .find_flag(name)
            .filter(|_| verifies_clients && own.is_none());
        let (flag, form) = match (own, honoured) {
            (Some(option), _) => (option.flag(), option.form),
            (None, Some(known)) => (format!("-{name}"), known.form),
            (None, None) => {
                if let Some((similar, _)) = find_similar(name).filter(|_| dialect == Dialect::Etcd3)
                {
                    return Err(ConfigError::UnknownFlag {
                        given: format!("-{name}"),
                        nearest: Some(format!("-{}", similar.name)),
                    });
                }
                // The parser reports it, with a suggestion. The next argument may be its value.
                normal.push(format!("--{name}"));
                break;
            }
        };
        switch = (form == Form::Switch && value.is_none()).then(|| flag.clone());
        let value = match (form, value) {
            (_, Some(value)) => String::from(value),
            (Form::Switch, None) => String::from("true"),
            (Form::Value(placeholder), None) => match arguments.next() {
                Some(value) => value
                    .into_string()
                    .map_err(|_| ConfigError::NotUtf8(Source::Flag(flag.clone())))?,
                None => return Err(ConfigError::ValueMissing { flag, placeholder }),
            },
        };
        match honoured {
            Some(known) => layer.set_etcd(known.name, Source::Flag(flag), &value),
            None => normal.push(format!("-{flag}={value}")),
        }
    }
    Ok((normal, layer))
}

fn find(options: &'static [OptionSpec], name: &str) -> Option<&'static OptionSpec> {
    options.iter().find(|option| option.names.contains(&name))
}

fn stray(word: String, switch: Option<String>) -> ConfigError {
    let switch = switch.filter(|_| crate::config::values::parse_bool(&word).is_ok());
    ConfigError::UnexpectedArgument {
        argument: word,
        switch,
    }
}

/// Convert the error of the parser, which can only be an unknown flag.
fn explain(error: &clap::Error) -> ConfigError {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        Some(ContextValue::Strings(texts)) => texts.first().cloned(),
        _ => None,
    };
    let given = context(ContextKind::InvalidArg).unwrap_or_default();
    ConfigError::UnknownFlag {
        given: format!("-{}", given.trim_start_matches('-')),
        nearest: context(ContextKind::SuggestedArg)
            .map(|nearest| format!("-{}", nearest.trim_start_matches('-'))),
    }
}
