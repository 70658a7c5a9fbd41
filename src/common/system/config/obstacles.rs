//! All errors of a configuration, for the dry run. Reading stops at the first error, so it is repeated without each cause.

use std::ffi::OsString;

use super::action::{Action, translate};
use super::argv::split_flag;
use super::errors::ConfigError;
use super::migrate;
use super::origin::Source;
use super::sources::daemon_args::{self, DAEMON_ARGS};
use super::sources::env::{self, Variables};
use super::sources::layer::Layer;
use super::sources::{ConfigObstacles, Dialect, FileFaults, flags};
use super::table::ETCD_OPTIONS;

/// Reads the configuration as a start does, leaves out the options and files that are refused, and adds them to `found`.
///
/// # Errors
///
/// Returns the first error whose cause cannot be left out.
pub fn read_despite_errors(
    arguments: Vec<OsString>,
    mut variables: Variables,
    found: &mut ConfigObstacles,
) -> Result<Action, ConfigError> {
    let mut flags = read_known_flags(arguments, &mut found.errors)?;
    let words = variables.get(DAEMON_ARGS).and_then(|text| text.to_str());
    if let Some(words) = words.and_then(daemon_args::split) {
        flags.extend_below(daemon_args::label(read_known_flags(
            words,
            &mut found.errors,
        )?));
        variables.remove(DAEMON_ARGS);
    }
    let hostname = env::hostname();
    let mut given = loop {
        let faults = &mut FileFaults::List(found);
        let error =
            match migrate::read_layers(flags.clone(), &variables, hostname.as_deref(), faults) {
                Ok(given) => break given,
                Err(error) => error,
            };
        let is_removed = find_source(&error).is_some_and(|source| {
            flags.remove_source(source) || variables.remove(&source.to_string()).is_some()
        });
        if !is_removed {
            return Err(error);
        }
        found.errors.push(error);
    };
    let validate = |given: &Layer| {
        translate(
            [given.clone(), Layer::default()],
            &variables,
            hostname.as_deref(),
        )
    };
    let error = match validate_despite_errors(&mut given, &validate, &mut found.errors) {
        Ok(action) => return Ok(action),
        Err(error) => error,
    };
    // The error names a default, which is valid by itself. Its cause is the option without which the rest can be checked.
    for source in given.sources() {
        let (mut rest, mut errors) = (given.clone(), vec![error.clone()]);
        rest.remove_source(source);
        if let Ok(action) = validate_despite_errors(&mut rest, &validate, &mut errors) {
            found.errors.extend(errors);
            return Ok(action);
        }
    }
    Err(error)
}

/// Removes each option that an error names from `given`, until the rest is valid.
fn validate_despite_errors(
    given: &mut Layer,
    validate: &dyn Fn(&Layer) -> Result<Action, ConfigError>,
    errors: &mut Vec<ConfigError>,
) -> Result<Action, ConfigError> {
    loop {
        match validate(given) {
            Err(error) if find_source(&error).is_some_and(|it| given.remove_source(it)) => {
                errors.push(error)
            }
            result => return result,
        }
    }
}

fn find_source(error: &ConfigError) -> Option<&Source> {
    if let ConfigError::Invalid { source, .. } | ConfigError::NotUtf8(source) = error {
        return Some(source);
    }
    None
}

/// Reads a command line without its unknown flags and stray arguments.
fn read_known_flags(
    mut words: Vec<OsString>,
    errors: &mut Vec<ConfigError>,
) -> Result<Layer, ConfigError> {
    let read = |words: &[OsString]| flags::read_table(ETCD_OPTIONS, words.to_vec(), Dialect::Etcd3);
    let is_value = |word: &OsString| word.to_str().and_then(split_flag).is_none();
    loop {
        let error = match read(&words) {
            Ok(layer) => return Ok(layer),
            Err(error) => error,
        };
        let fails_at = |last: &usize| read(&words[..=*last]).is_err_and(|found| found == error);
        let Some(cause) = (0..words.len()).find(fails_at) else {
            return Err(error);
        };
        words.remove(cause);
        if words.get(cause).is_some_and(is_value) {
            words.remove(cause);
        }
        errors.push(error);
    }
}
