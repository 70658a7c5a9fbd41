//! The layers merged.

use super::error::Error;
use super::layer::Layer;
use super::member::Config;
use super::options::{Key, Opt};
use super::source::Source;
use crate::config::validate;

/// All layers merged over the defaults; not validated.
#[derive(Clone, Debug)]
pub struct Merged(Layer);

impl Merged {
    /// Merges `layers`, the highest first, over the defaults of `options`.
    pub fn new(options: &[Opt], layers: impl IntoIterator<Item = Layer>) -> Self {
        let mut defaults = Layer::default();
        for option in options {
            if let Some(default) = option.default {
                defaults.set(option.key, Source::Default(option.key), default.to_owned());
            }
        }
        let layers = layers.into_iter().chain([defaults]);
        Self(
            validate::Merged::new(&[], layers.map(|layer| layer.inner))
                .0
                .into(),
        )
    }

    /// Returns the warnings of all layers, the highest first, and one for each ignored option that is set.
    pub fn notes(&self) -> Vec<String> {
        self.successor().notes()
    }

    /// Returns the source and the text of a value; `None` if the option is not set and has no default.
    pub fn find(&self, key: Key) -> Option<(&Source, &str)> {
        self.0.find(key)
    }

    /// Validates every value. `hostname` is the default of the name.
    ///
    /// # Errors
    ///
    /// The first value that is not valid, or that [`Config`] cannot hold; or there is no name.
    pub fn validate(&self, hostname: Option<&str>) -> Result<Config, Error> {
        self.successor().validate(hostname)?.try_into()
    }

    pub(super) fn successor(&self) -> validate::Merged {
        validate::Merged(self.0.inner.clone())
    }
}
