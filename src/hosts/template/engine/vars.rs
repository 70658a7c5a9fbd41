//! The variables of a hook, from the YAML or JSON documents in its `vars` keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use minijinja::value::{Enumerator, Object, ObjectRepr, Value};

use oxetcd_base::util::user_file::{self, excerpt};
use oxetcd_base::yaml::report::escape_controls;
use oxetcd_base::yaml::typed::{Typed, read_variables};

use super::super::ansible;
use super::super::host::HostFacts;
use super::super::trace::{self, Origin};
use super::probe::Mode;
use super::rules::list_items;
use super::{RenderError, findings, line_breaks};
use crate::usage;
use crate::watched::tree::{Tree, clean};

/// The placeholder in a `vars` key that is replaced by the host's name.
const HOST: &str = "${host}";

/// The variables from a hook's `vars` documents, by name.
#[derive(Debug, Default)]
pub(crate) struct Vars(BTreeMap<String, Variable>);

#[derive(Debug)]
struct Variable {
    /// The key whose value defines the variable. It is one of the keys in the hook's `vars`
    /// setting.
    key: Arc<str>,
    value: Typed,
}

impl Vars {
    /// Loads template variables from the values of `keys`. If two keys define the same variable,
    /// the later definition wins, without merging.
    ///
    /// # Errors
    ///
    /// - A key's value is not a valid document.
    /// - A key is missing. Keys that contain `${host}` are optional.
    /// - The host's name is needed but unknown.
    pub(crate) fn load(
        keys: &[String],
        tree: &Tree,
        host: &HostFacts,
    ) -> Result<Self, RenderError> {
        let mut vars = Self::default();
        for written in keys {
            let fail = |reason: &str| RenderError::new(format!("{written}: {reason}"));
            let is_optional = written.contains(HOST);
            let key = match &host.name {
                Some(name) => written.replace(HOST, name),
                None if is_optional => return Err(fail(&host.failure)),
                None => written.clone(),
            };

            let watched = tree
                .watched(&key)
                .map_err(|error| fail(&error.to_string()))?;
            match tree.find(&watched).map(|node| node.bytes()) {
                Some(Some(document)) => vars.add_document(&key, document)?,
                Some(None) => {
                    return Err(fail(
                        "this key of `vars` is a directory; store the document as one value, as `!file` does in a keys file",
                    ));
                }
                None if is_optional => {}
                None => {
                    return Err(fail(
                        "this key of `vars` has no value, or may not be read; set it, or correct `vars`",
                    ));
                }
            }
        }
        Ok(vars)
    }

    fn add_document(&mut self, key: &str, document: &[u8]) -> Result<(), RenderError> {
        let fail = |line, cause: &str| {
            let reason = format!("not usable as `vars`: {cause}");
            RenderError::at(&escape_controls(key), line, &reason)
        };
        let text = user_file::decode(document).map_err(|error| fail(None, &error.to_string()))?;
        let variables = read_variables(&text)
            .map_err(|error| fail(Some(error.position.line.max(1)), &error.cause))?;

        let key = Arc::<str>::from(key);
        for (name, value) in variables {
            let key = Arc::clone(&key);
            self.0.insert(name, Variable { key, value });
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns the template context: a mapping of the variables that are listed in `names`.
    pub(super) fn to_context(&self, names: &BTreeSet<&str>, mode: Mode) -> Value {
        let pairs = names.iter().filter_map(|name| {
            let variable = self.0.get(*name)?;
            usage::note_value(&clean(&variable.key));

            let converter = Converter {
                name,
                key: &variable.key,
                mode,
            };
            Some((*name, converter.convert(&variable.value)))
        });
        Value::from_pairs(pairs)
    }
}

pub fn check_vars(key: &str, document: &[u8]) -> Result<(), RenderError> {
    Vars::default().add_document(key, document)
}

/// The context for converting a template variable to a MiniJinja value. For error messages, it
/// holds the variable's `name` and the `key` that defines the variable.
struct Converter<'a> {
    name: &'a str,
    key: &'a Arc<str>,
    mode: Mode,
}

impl Converter<'_> {
    fn convert(&self, typed: &Typed) -> Value {
        match typed {
            Typed::Null => Value::from(()),
            Typed::Bool(flag) => Value::from(*flag),
            Typed::Integer(number) => {
                i64::try_from(*number).map_or(Value::from(*number), Value::from)
            }
            Typed::Float(number) => Value::from(*number),
            Typed::Date(date) if self.mode.options.is_ansible => {
                Value::from_object(ansible::Date(date.clone()))
            }
            Typed::Text(text) | Typed::Date(text) | Typed::Template(text) => {
                self.convert_text(text)
            }
            Typed::Unusable { line, reason } => {
                Value::from(findings::explained(self.describe(*line, reason)))
            }
            Typed::List(items) => {
                let list = items.iter().map(|item| self.convert(item)).collect();
                self.guard(list, (0_usize..).map(Value::from).zip(items))
            }
            Typed::Map(pairs) => {
                let pairs = pairs.iter().map(|(key, item)| (self.convert(key), item));
                let mapping =
                    Value::from_pairs(pairs.clone().map(|(key, item)| (key, self.convert(item))));
                self.guard(mapping, pairs)
            }
        }
    }

    fn convert_text(&self, text: &str) -> Value {
        let value = Value::from(text);
        if self.mode.marks_line_breaks {
            line_breaks::allow(&value)
        } else if self.mode.options.is_ansible {
            value
        } else {
            trace::with_origin(value, &Origin::from_key(self.key))
        }
    }

    fn describe(&self, line: usize, reason: &str) -> String {
        format!(
            "the variable `{}` {reason} (key {}, line {line})",
            excerpt(self.name),
            self.key
        )
    }

    /// Wraps the list or mapping `collection`, so that a template fails if it reads an item that
    /// uses unsupported YAML. The other `items` stay readable.
    fn guard<'t>(
        &self,
        collection: Value,
        items: impl Iterator<Item = (Value, &'t Typed)>,
    ) -> Value {
        let mut unusable = BTreeMap::new();
        for (key, item) in items {
            if let Typed::Unusable { line, reason } = item {
                unusable.insert(key, self.describe(*line, reason));
            } else {
                // Clear any earlier error for this key. A YAML merge (`<<`) can make a key occur
                // twice, and the later value wins.
                unusable.remove(&key);
            }
        }

        if unusable.is_empty() {
            return if self.mode.options.is_ansible {
                ansible::to_mutable(&collection)
            } else {
                collection
            };
        }
        Value::from_object(Guarded {
            collection,
            unusable,
        })
    }
}

/// A list or mapping from `vars` that has unsupported items, such as a string with `{{ ... }}` that
/// Ansible would evaluate.
///
/// Reading such an item records an error. Rendering then fails even if a filter ignores the item.
#[derive(Debug)]
struct Guarded {
    collection: Value,
    /// The error message for each unsupported item, by key or index.
    unusable: BTreeMap<Value, String>,
}

impl Object for Guarded {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        self.collection
            .as_object()
            .map_or(ObjectRepr::Plain, |object| object.repr())
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let Some(message) = self.unusable.get(key) else {
            return self.collection.as_object()?.get_value(key);
        };

        findings::update(|findings| {
            findings.unusable.get_or_insert_with(|| message.clone());
        });
        // The error is already recorded, so return a placeholder. Do not use a MiniJinja error
        // value, because sorting two of those panics.
        Some(Value::UNDEFINED)
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        if self.repr() == ObjectRepr::Seq {
            return Enumerator::Seq(self.collection.len().unwrap_or(0));
        }
        Enumerator::Values(list_items(&self.collection).collect())
    }
}
