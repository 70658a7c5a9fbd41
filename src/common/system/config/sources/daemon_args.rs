//! `DAEMON_ARGS`, the flags that Debian's unit of etcd takes from `/etc/default/etcd`.

use std::ffi::OsString;

use super::env::Variables;
use super::layer::Layer;
use super::{Dialect, flags};
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::table::ETCD_OPTIONS;
use crate::config::values::InvalidValue;

/// The name of the variable.
pub(crate) const DAEMON_ARGS: &str = "DAEMON_ARGS";

/// Reads the flags in the variable.
pub(super) fn read(variables: &Variables) -> Result<Layer, ConfigError> {
    let source = || Source::Variable(DAEMON_ARGS.to_owned());
    let Some(text) = variables.get(DAEMON_ARGS) else {
        return Ok(Layer::default());
    };
    let text = text
        .to_str()
        .ok_or_else(|| ConfigError::NotUtf8(source()))?;
    let invalid = |what| {
        let expected = "flags of etcd";
        ConfigError::invalid(source(), text.to_owned(), InvalidValue { what, expected })
    };
    let words = split(text).ok_or_else(|| invalid("lacks a closing quote".to_owned()))?;
    let layer = flags::read_table(ETCD_OPTIONS, words, Dialect::Etcd3)
        .map_err(|error| invalid(format!("is not valid: {error}")))?;
    Ok(label(layer))
}

/// Names the variable as the source of these flags.
pub(crate) fn label(mut layer: Layer) -> Layer {
    layer.relabel(|flag| Source::Variable(format!("{DAEMON_ARGS}: {flag}")));
    layer
}

/// Splits a text into words as systemd splits `$NAME` in a command. Returns `None` if a quote is not closed.
pub(crate) fn split(text: &str) -> Option<Vec<OsString>> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', _) => word.get_or_insert_default().extend(characters.next()),
            ('"' | '\'', None) => {
                word.get_or_insert_default();
                quote = Some(character);
            }
            _ if quote == Some(character) => quote = None,
            (_, None) if character.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    let words = words.into_iter().chain(word).map(OsString::from);
    quote.is_none().then(|| words.collect())
}
