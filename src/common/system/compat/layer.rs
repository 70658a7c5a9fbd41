//! The values that one source sets.

use std::collections::BTreeMap;

use super::options::Key;
use super::source::Source;
use crate::config::sources::layer;

/// The values that one source sets, as text and not validated.
#[derive(Clone, Debug, Default)]
pub struct Layer {
    pub(super) inner: layer::Layer,
    /// The values of `inner` that have a key, for lookups.
    values: BTreeMap<Key, (Source, String)>,
}

impl Layer {
    /// Sets an option, replacing an earlier value.
    pub fn set(&mut self, key: Key, source: Source, text: String) {
        for id in key.ids() {
            self.inner.set(id, source.clone().into(), text.clone());
        }
        self.values.insert(key, (source, text));
    }

    /// Adds a warning, one line, for the operator.
    pub fn note(&mut self, note: String) {
        self.inner.note(note);
    }

    /// Returns the warnings.
    pub fn notes(&self) -> &[String] {
        self.inner.notes()
    }

    /// Returns the source and the text of a value; `None` if the option is not set.
    pub fn find(&self, key: Key) -> Option<(&Source, &str)> {
        let (source, text) = self.values.get(&key)?;
        Some((source, text))
    }
}

impl From<layer::Layer> for Layer {
    fn from(inner: layer::Layer) -> Self {
        let mut layer = Self {
            inner: inner.clone(),
            values: BTreeMap::new(),
        };
        for id in inner.keys() {
            if let (Some(key), Some((source, text))) = (Key::of(id), inner.find(id)) {
                layer.set(key, source.clone().into(), text.to_owned());
            }
        }
        layer
    }
}
