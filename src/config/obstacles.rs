//! All errors of a configuration, for the dry run. Reading stops at the first error, so it is repeated without each cause.

use std::ffi::OsString;

use super::action::{Action, translate};
use super::argv::split_flag;
use super::errors::ConfigError;
use super::origin::Source;
use super::sources::daemon_args::{self, DAEMON_ARGS};
use super::sources::env::{self, Variables};
use super::sources::layer::Layer;
use super::sources::{Dialect, flags};
use super::stale;
use super::table::ETCD_OPTIONS;

/// Reads the configuration as a start does, leaves out the options that are refused, and adds their `errors`.
///
/// # Errors
///
/// Returns the first error whose cause cannot be left out, such as a file that is not valid.
pub(crate) fn read_despite_errors(
    arguments: Vec<OsString>,
    mut variables: Variables,
    errors: &mut Vec<ConfigError>,
) -> Result<Action, ConfigError> {
    let mut flags = read_known_flags(arguments, errors)?;
    let words = variables.get(DAEMON_ARGS).and_then(|text| text.to_str());
    if let Some(words) = words.and_then(daemon_args::split) {
        flags.extend_below(daemon_args::label(read_known_flags(words, errors)?));
        variables.remove(DAEMON_ARGS);
    }
    let hostname = env::hostname();
    let mut given = loop {
        let error = match stale::read_layers(flags.clone(), &variables, hostname.as_deref()) {
            Ok(given) => break given,
            Err(error) => error,
        };
        let is_removed = find_source(&error).is_some_and(|source| {
            flags.remove_source(source) || variables.remove(&source.to_string()).is_some()
        });
        if !is_removed {
            return Err(error);
        }
        errors.push(error);
    };
    loop {
        let layers = [given.clone(), Layer::default()];
        let error = match translate(layers, &variables, hostname.as_deref()) {
            Ok(action) => return Ok(action),
            Err(error) => error,
        };
        if !find_source(&error).is_some_and(|source| given.remove_source(source)) {
            return Err(error);
        }
        errors.push(error);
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
