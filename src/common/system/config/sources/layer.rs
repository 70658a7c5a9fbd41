//! A layer: the values that one source sets, as text and not validated. Any option may be missing.

use std::collections::BTreeMap;

use super::unknown::Unknown;
use crate::config::errors::ConfigError;
use crate::config::origin::Source;
use crate::config::table::etcd3::{self, Etcd3Option};
use crate::config::table::{OptionId, OptionSpec};
use crate::config::values::InvalidValue;

/// The values that one source sets.
#[derive(Clone, Debug, Default)]
pub struct Layer {
    values: BTreeMap<OptionId, (Source, String)>,
    /// The options of etcd that are not ours too, by flag.
    etcd: BTreeMap<&'static str, (Source, String)>,
    notes: Vec<String>,
    misspelled: Vec<String>,
    /// The entries of `misspelled` that resemble an etcd option without effect on the cluster.
    harmless: Vec<String>,
    is_declared_existing: bool,
}

impl Layer {
    /// The defaults of a table of options.
    pub(crate) fn from_defaults(options: &[OptionSpec]) -> Self {
        let mut layer = Self::default();
        for option in options {
            if let Some(default) = option.default {
                let source = Source::Default(option.id);
                layer.set(option.id, source, String::from(default));
            }
        }
        layer
    }

    /// Set an option, replacing an earlier value.
    pub(crate) fn set(&mut self, key: OptionId, source: Source, text: String) {
        self.values.insert(key, (source, text));
    }

    /// Sets an option of etcd, unless the value is blank.
    pub(crate) fn set_etcd(&mut self, name: &'static str, source: Source, text: &str) {
        if !text.trim().is_empty() {
            // Nothing uses the password, and values are printed and logged.
            let text = if name == "discovery-password" {
                "..."
            } else {
                text
            };
            self.etcd.insert(name, (source, text.trim().to_owned()));
        }
    }

    /// Returns the source and the value of an option of etcd.
    pub(crate) fn find_etcd(&self, name: &str) -> Option<&(Source, String)> {
        debug_assert!(etcd3::find(name).is_some(), "{name} is not in the table");
        self.etcd.get(name)
    }

    /// Returns the value of an option of etcd, converted by `parse`.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Invalid`], with the source, if `parse` fails.
    pub(crate) fn get_etcd<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Result<Option<T>, ConfigError> {
        let Some((source, text)) = self.find_etcd(name) else {
            return Ok(None);
        };
        let invalid = |error| ConfigError::invalid(source.clone(), text.clone(), error);
        parse(text).map(Some).map_err(invalid)
    }

    /// Returns the names, sources and values of the options of etcd.
    pub(crate) fn etcd_values(&self) -> impl Iterator<Item = (&'static str, &Source, &str)> {
        self.etcd
            .iter()
            .map(|(name, (source, text))| (*name, source, text.as_str()))
    }

    /// Tells whether an option of etcd is set, also if it is ours too.
    pub(crate) fn has(&self, option: &Etcd3Option) -> bool {
        option
            .shared()
            .map_or(self.etcd.contains_key(option.name), |id| self.has_value(id))
    }

    /// Unsets an option of etcd, also if it is ours too, and returns its value.
    pub(crate) fn take(&mut self, option: &Etcd3Option) -> Option<(Source, String)> {
        match option.shared() {
            Some(id) => self.values.remove(&id),
            None => self.etcd.remove(option.name),
        }
    }

    /// Returns the source of each value.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &Source> {
        let values = self.values.values().chain(self.etcd.values());
        values.map(|(source, _)| source)
    }

    /// Replaces the source of each value.
    pub(crate) fn relabel(&mut self, label: impl Fn(&Source) -> Source) {
        for (source, _) in self.values.values_mut().chain(self.etcd.values_mut()) {
            *source = label(source);
        }
    }

    /// Unsets the option of etcd that came from `source`. Returns whether there was one.
    pub(crate) fn remove_etcd(&mut self, source: &Source) -> bool {
        let count = self.etcd.len();
        self.etcd.retain(|_, (origin, _)| origin != source);
        self.etcd.len() < count
    }

    /// Unsets the option that came from `source`, ours or etcd's. Returns whether there was one.
    pub(crate) fn remove_source(&mut self, source: &Source) -> bool {
        let count = self.values.len();
        self.values.retain(|_, (origin, _)| origin != source);
        self.remove_etcd(source) || self.values.len() < count
    }

    /// Tells whether an option is set and not empty.
    pub(crate) fn has_value(&self, key: OptionId) -> bool {
        self.find(key).is_some_and(|(_, text)| !text.is_empty())
    }

    /// Unset an option.
    pub(crate) fn remove(&mut self, key: OptionId) {
        self.values.remove(&key);
    }

    /// The options that are set.
    pub(crate) fn keys(&self) -> impl Iterator<Item = OptionId> {
        self.values.keys().copied()
    }

    /// Add a warning, one line, for the operator.
    pub(crate) fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    /// Adds the warning about an unknown option, which was given with this name and value.
    pub(crate) fn add_unknown(&mut self, unknown: Unknown, name: &str, value: &str) {
        let name = name.to_ascii_lowercase().replace('-', "_");
        if name.ends_with("initial_cluster_state") {
            self.is_declared_existing |= value.trim() == "existing";
        } else if unknown.is_misspelled {
            self.misspelled.push(unknown.message.clone());
        }
        self.notes.push(unknown.message);
    }

    /// Adds a warning that keeps a member without data from starting.
    pub(crate) fn add_misspelled(&mut self, message: String) {
        self.misspelled.push(message.clone());
        self.notes.push(message);
    }

    /// Records that this warning is about a name that etcd ignores without harm.
    pub(crate) fn add_harmless(&mut self, message: String) {
        self.harmless.push(message);
    }

    /// Lets a member without data start despite the names that etcd ignores without harm.
    pub(crate) fn forgive_harmless(&mut self) {
        self.misspelled
            .retain(|message| !self.harmless.contains(message));
    }

    /// Forbids founding a cluster.
    pub(crate) fn declare_existing(&mut self) {
        self.is_declared_existing = true;
    }

    /// Returns whether etcd's `initial-cluster-state` is `existing`.
    pub(crate) fn is_declared_existing(&self) -> bool {
        self.is_declared_existing
    }

    /// The warnings about keys that were probably meant to be another.
    pub(crate) fn misspelled(&self) -> &[String] {
        &self.misspelled
    }

    /// The warnings, one line each.
    pub(crate) fn notes(&self) -> &[String] {
        &self.notes
    }

    /// The source and the text of a value; none if the option is not set.
    pub(crate) fn find(&self, key: OptionId) -> Option<(&Source, &str)> {
        let (source, text) = self.values.get(&key)?;
        Some((source, text))
    }

    /// Set what `below` sets and this layer does not, and append its warnings.
    pub(crate) fn extend_below(&mut self, below: Self) {
        self.notes.extend(below.notes);
        self.misspelled.extend(below.misspelled);
        self.harmless.extend(below.harmless);
        self.is_declared_existing |= below.is_declared_existing;
        for (name, value) in below.etcd {
            self.etcd.entry(name).or_insert(value);
        }
        for (key, value) in below.values {
            self.values.entry(key).or_insert(value);
        }
    }

    /// The value of an option, converted by `parse`; none if the option is not set.
    ///
    /// # Errors
    ///
    /// [`ConfigError::Invalid`], with the source, if `parse` fails.
    pub(crate) fn get<T>(
        &self,
        key: OptionId,
        parse: impl FnOnce(&str) -> Result<T, InvalidValue>,
    ) -> Result<Option<T>, ConfigError> {
        let Some((source, text)) = self.find(key) else {
            return Ok(None);
        };
        let invalid = |error| ConfigError::invalid(source.clone(), String::from(text), error);
        parse(text).map(Some).map_err(invalid)
    }
}
