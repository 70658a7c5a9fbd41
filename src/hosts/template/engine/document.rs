//! Builds template values from parsed JSON or YAML. For error messages, each string is tagged with
//! the store key that held the document.

use std::fmt;

use minijinja::value::{Value, ValueKind};
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

use super::super::trace::{self, Origin};
use super::rules::{list_items, list_pairs};
use crate::ansible::is_list;

/// A converter from a parsed document to template values. It needs no recursion limit, because the
/// parsers already limit the nesting depth.
pub(super) struct DocumentBuilder {
    origin: Origin,
}

impl DocumentBuilder {
    /// Returns a builder for the JSON or YAML in `text`, which keeps track of the key that `text` came from.
    pub(super) fn new(text: &Value) -> Self {
        Self {
            origin: trace::find_origin(text),
        }
    }

    /// Parses JSON into template values. Returns `None` if the JSON is invalid.
    pub(super) fn parse_json(&self, text: &str) -> Option<Value> {
        // Deserialize directly into template values, without an intermediate JSON tree. Speed
        // matters, because a template can parse thousands of values.
        let mut parser = serde_json::Deserializer::from_str(text);
        let document = parser.deserialize_any(self).ok()?;
        parser.end().ok()?;
        Some(document)
    }

    /// Rebuilds a parsed document so that each string records which key it came from.
    pub(super) fn adopt(&self, document: Value) -> Value {
        if is_list(&document) {
            return list_items(&document).map(|item| self.adopt(item)).collect();
        }
        if document.kind() != ValueKind::Map {
            return trace::with_origin(document, &self.origin);
        }

        let pairs = list_pairs(&document).map(|(key, item)| (key, self.adopt(item)));
        Value::from_pairs(pairs)
    }
}

impl<'de> DeserializeSeed<'de> for &DocumentBuilder {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &DocumentBuilder {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::from(()))
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Value, E> {
        Ok(Value::from(flag))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::from(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(Value::from(number))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        Ok(Value::from(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(trace::with_origin(Value::from(text), &self.origin))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(self)? {
            items.push(item);
        }
        Ok(Value::from(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut mapping: A) -> Result<Value, A::Error> {
        let mut pairs: Vec<(Value, Value)> = Vec::new();
        while let Some(key) = mapping.next_key()? {
            pairs.push((key, mapping.next_value_seed(self)?));
        }
        Ok(Value::from_pairs(pairs))
    }
}
