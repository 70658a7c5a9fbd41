//! From the merged layers to a typed configuration.

pub(super) mod etcd3;
pub mod invalid_variables;
pub(super) mod limits;
mod managed;
pub(super) mod member;
pub(super) mod own_address;
pub(crate) mod print;
pub mod proxy;
pub mod service;
mod tls;
pub(super) mod v3;

use std::collections::BTreeMap;

use super::errors::ConfigError;
use super::origin::Source;
use super::sources::client_auth;
use super::sources::layer::Layer;
use super::table::{ETCD_OPTIONS, OptionId, OptionSpec, Section};
use super::values::discovery::OWN_TOKEN;
use super::values::{InvalidValue, invalid, placeholder};

/// For each option, the value of the highest layer that sets it, else its default; not validated.
#[derive(Clone, Debug)]
pub struct Merged(pub(crate) Layer);

impl Merged {
    /// Merge `layers`, the highest first, over the defaults of `options`.
    pub fn new(options: &[OptionSpec], layers: impl IntoIterator<Item = Layer>) -> Self {
        let mut merged = Layer::default();
        for layer in layers {
            merged.extend_below(layer);
        }
        merged.extend_below(Layer::from_defaults(options));
        client_auth::resolve(&mut merged);
        Self(merged)
    }

    /// Adds the values of `layer` for the options that have none.
    pub(crate) fn extend_below(&mut self, layer: Layer) {
        self.0.extend_below(layer);
    }

    /// Checks that the client certificates which options of etcd 2 ask for are required.
    pub(crate) fn check_client_auth(&self) -> Result<(), ConfigError> {
        client_auth::check(&self.0)
    }

    /// The warnings of all layers, the highest first, and one for each ignored option that is set.
    pub(crate) fn notes(&self) -> Vec<String> {
        let ignored = self
            .0
            .keys()
            .filter(|key| key.spec().section == Section::Ignored)
            .filter_map(|key| self.find(key))
            .map(|(source, _)| format!("{source}: accepted, but it has no effect"));
        self.0.notes().iter().cloned().chain(ignored).collect()
    }

    /// Checks that no value has a placeholder that a template or an example left.
    pub(crate) fn check_placeholders(&self) -> Result<(), ConfigError> {
        let is_given = |id: &OptionId| self.is_given(*id);
        for id in ETCD_OPTIONS.iter().map(|option| option.id).filter(is_given) {
            self.get(id, |text| match placeholder::find(text) {
                None => Ok(()),
                Some(found) => invalid(
                    format!("contains the placeholder {}", found.escape_debug()),
                    if id == OptionId::Discovery {
                        OWN_TOKEN
                    } else {
                        "the value that it stands for"
                    },
                ),
            })?;
        }
        Ok(())
    }

    /// Tells whether an option has a value other than its default.
    pub(crate) fn is_given(&self, id: OptionId) -> bool {
        !matches!(self.find(id), None | Some((Source::Default(_), _)))
    }

    /// All values as text.
    pub(crate) fn values(&self) -> BTreeMap<OptionId, String> {
        let value = |key| self.find(key).map(|(_, text)| (key, String::from(text)));
        self.0.keys().filter_map(value).collect()
    }

    /// The source and the text of a value; none if the option is not set and has no default.
    pub(crate) fn find(&self, key: OptionId) -> Option<(&Source, &str)> {
        self.0.find(key)
    }

    /// The value of an option, converted by `parse`; none if it is not set and has no default.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Invalid`], with the source, if `parse` fails.
    pub(crate) fn get<T>(
        &self,
        key: OptionId,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Result<Option<T>, ConfigError> {
        self.0.get(key, parse)
    }

    /// The value of an option that has a default, converted by `parse`.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Invalid`], with the source, if `parse` fails.
    pub(crate) fn require<T>(
        &self,
        key: OptionId,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Result<T, ConfigError> {
        let default = Source::Default(key);
        let fallback = (&default, key.spec().default.unwrap_or_default());
        let (source, text) = self.find(key).unwrap_or(fallback);
        let invalid = |error| ConfigError::invalid(source.clone(), String::from(text), error);
        parse(text).map_err(invalid)
    }
}
