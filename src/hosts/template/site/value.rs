//! The value of a site's variable, with the type that Ansible gives it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use oxetcd_base::yaml::typed::{Templates, Typed, read_located_variables};

/// The variables from one source, by name.
pub type Layer = BTreeMap<String, VarValue>;

/// An unevaluated value. Numbers are stored as text, because JSON would round or refuse some.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VarValue {
    Null,
    Bool(bool),
    Integer(String),
    Float(String),
    /// Text that is never evaluated.
    Text(String),
    Date(String),
    /// Text with tags, which is evaluated when a template reads it.
    Template(String),
    List(Vec<VarValue>),
    /// The pairs in their order. A repeated key has its first place and its last value.
    Map(Vec<(VarValue, VarValue)>),
    /// A value that fails where it is read. The text is the predicate of a sentence about it.
    Unusable(String),
}

/// A variable's name, line and value.
type Definition = (String, usize, VarValue);

/// Reads the variables of a YAML or JSON document. With `is_literal`, no text is a template.
///
/// # Errors
///
/// The line and the reason, if the text is not a valid mapping. The reason quotes no value.
pub fn read_layer(text: &str, is_literal: bool) -> Result<Vec<Definition>, (usize, String)> {
    let templates = if is_literal {
        Templates::Literal
    } else {
        Templates::Marked
    };
    let variables = read_located_variables(text, templates)
        .map_err(|error| (error.position.line.max(1), error.cause))?;

    let convert = |(name, line, typed)| (name, line, VarValue::from_typed(typed));
    Ok(variables.into_iter().map(convert).collect())
}

impl VarValue {
    fn from_typed(typed: Typed) -> Self {
        match typed {
            Typed::Null => Self::Null,
            Typed::Bool(flag) => Self::Bool(flag),
            Typed::Integer(number) => Self::Integer(number.to_string()),
            Typed::Float(number) => Self::Float(format!("{number:?}")),
            Typed::Text(text) => Self::Text(text),
            Typed::Date(date) => Self::Date(date),
            Typed::Template(text) => Self::Template(text),
            Typed::List(items) => Self::List(items.into_iter().map(Self::from_typed).collect()),
            Typed::Map(pairs) => {
                let convert = |(key, item)| (Self::from_typed(key), Self::from_typed(item));
                Self::Map(pairs.into_iter().map(convert).collect())
            }
            Typed::Unusable { reason, .. } => Self::Unusable(reason.to_owned()),
        }
    }

    /// Returns the stored form, as in the key of a secret.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a value has only texts, flags and lists")
    }

    /// Returns the text of a scalar other than null.
    pub fn to_text(&self) -> Option<String> {
        match self {
            Self::Bool(flag) => Some(flag.to_string()),
            Self::Integer(text)
            | Self::Float(text)
            | Self::Text(text)
            | Self::Date(text)
            | Self::Template(text) => Some(text.clone()),
            Self::Null | Self::List(_) | Self::Map(_) | Self::Unusable(_) => None,
        }
    }

    /// Returns the item `name` of a mapping.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let Self::Map(pairs) = self else {
            return None;
        };
        let pair = pairs
            .iter()
            .rfind(|(key, _)| key.to_text().as_deref() == Some(name));
        pair.map(|(_, item)| item)
    }

    /// Returns a stand-in for the secret `name`. It has none of the secret's content, and so not
    /// the keys of a mapping either.
    pub fn to_placeholder(&self, name: &str) -> Self {
        let text = Self::Text(format!("<secret {name}>"));
        if matches!(self, Self::List(_)) {
            return Self::List(vec![text]);
        }
        text
    }

    /// Returns this value with each text and number replaced, at any depth. Mappings keep their keys.
    pub fn map_scalars(&self, replace: &mut impl FnMut(&Self) -> Self) -> Self {
        match self {
            Self::List(items) => {
                Self::List(items.iter().map(|item| item.map_scalars(replace)).collect())
            }
            Self::Map(pairs) => {
                let pairs = pairs
                    .iter()
                    .map(|(key, item)| (key.clone(), item.map_scalars(replace)));
                Self::Map(pairs.collect())
            }
            Self::Integer(_) | Self::Float(_) | Self::Text(_) | Self::Date(_) => replace(self),
            Self::Null | Self::Bool(_) | Self::Template(_) | Self::Unusable(_) => self.clone(),
        }
    }

    /// Returns why this value or one of its items cannot be used.
    pub fn find_unusable(&self) -> Option<&str> {
        for scalar in self.list_scalars() {
            if let Self::Unusable(reason) = scalar {
                return Some(reason);
            }
        }
        None
    }

    /// Lists the templates at any depth.
    pub(crate) fn list_templates(&self) -> Vec<&str> {
        let mut templates = Vec::new();
        for scalar in self.list_scalars() {
            if let Self::Template(text) = scalar {
                templates.push(text.as_str());
            }
        }
        templates
    }

    pub fn list_scalars(&self) -> Vec<&Self> {
        if let Self::List(items) = self {
            items.iter().flat_map(Self::list_scalars).collect()
        } else if let Self::Map(pairs) = self {
            pairs
                .iter()
                .flat_map(|(_, item)| item.list_scalars())
                .collect()
        } else {
            vec![self]
        }
    }
}
