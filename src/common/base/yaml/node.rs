//! The YAML nodes of a document: scalars as they are written, each node with its position.

use super::report::{Position, Report, quoted, suggestion};
use super::scalar::parse_bool;

/// A value taken from a document, with the position of its key or list item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located<T> {
    /// The value.
    pub value: T,
    /// Its position.
    pub position: Position,
}

/// A node of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The start of a scalar; for a list or a mapping, the start of its key or of its first item.
    pub position: Position,
    /// Its value.
    pub value: Value,
}

/// The value of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// `null`, `~`, or an omitted value.
    Null,
    /// A scalar.
    Scalar {
        /// Its text, without quotes.
        text: String,
        /// Whether it is written without quotes or has a tag other than `!!str`: only then it may be a
        /// boolean.
        plain: bool,
    },
    /// The bytes of a `!!binary` that are not text.
    Bytes(Vec<u8>),
    /// A scalar that does not match its tag, and why: an error where it is used.
    Invalid(String),
    /// A list.
    List(Vec<Node>),
    /// A mapping, in the order of the document; a key may occur more than once.
    Map(Vec<(Node, Node)>),
}

/// One entry of a mapping whose keys are scalars.
#[derive(Clone, Debug)]
pub struct Entry<'n> {
    /// The key, with `-` replaced by `_`: both spellings are equivalent.
    pub name: String,
    /// The key as it is written.
    pub written: &'n str,
    /// The line of the key.
    pub position: Position,
    /// The value.
    pub value: &'n Node,
}

impl Node {
    /// The kind of the node, as it is named in a message.
    fn kind(&self) -> &'static str {
        match self.value {
            Value::Null => "null",
            Value::Scalar { .. } => "text",
            Value::Bytes(_) => "binary",
            Value::Invalid(_) => "invalid",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }

    /// Returns the text of a scalar.
    pub fn scalar(&self) -> Option<&str> {
        let Value::Scalar { text, .. } = &self.value else {
            return None;
        };
        Some(text)
    }

    /// Returns the text of a scalar that has no quotes.
    pub fn plain(&self) -> Option<&str> {
        self.scalar()
            .filter(|_| matches!(self.value, Value::Scalar { plain: true, .. }))
    }

    /// Returns the keys and values of a mapping as they are written; none for another node.
    pub fn pairs(&self) -> &[(Self, Self)] {
        let Value::Map(pairs) = &self.value else {
            return &[];
        };
        pairs
    }

    /// Returns the last value of a key.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let pair = self
            .pairs()
            .iter()
            .rfind(|(key, _)| key.scalar() == Some(name));
        pair.map(|(_, value)| value)
    }

    /// Returns the keys of a mapping that are not among `known`.
    pub fn other_keys(&self, known: &[&str]) -> impl Iterator<Item = &Self> {
        let keys = self.pairs().iter().map(|(key, _)| key);
        keys.filter(|key| key.scalar().is_none_or(|name| !known.contains(&name)))
    }

    /// Returns a key that repeats an earlier one of its mapping, at any depth.
    pub fn find_duplicate(&self) -> Option<&Self> {
        if let Value::List(items) = &self.value {
            return items.iter().find_map(Self::find_duplicate);
        }
        let mut seen = std::collections::HashSet::new();
        self.pairs().iter().find_map(|(key, value)| {
            let is_new = key.scalar().is_none_or(|name| seen.insert(name));
            if is_new {
                value.find_duplicate()
            } else {
                Some(key)
            }
        })
    }

    /// Returns the items of a list, or the values of a mapping.
    pub fn children(&self) -> impl Iterator<Item = &Self> {
        let items = if let Value::List(items) = &self.value {
            &items[..]
        } else {
            &[]
        };
        items
            .iter()
            .chain(self.pairs().iter().map(|(_, value)| value))
    }

    /// Returns the entries of a mapping, and reports nothing.
    pub fn quiet_entries(&self) -> Vec<Entry<'_>> {
        if !self.is_map() {
            return Vec::new();
        }
        self.entries("", &mut Report::default())
    }

    /// Returns the entries of a mapping, or those of the mappings in a list.
    pub fn nested_entries(&self) -> Vec<Entry<'_>> {
        if self.is_map() {
            return self.quiet_entries();
        }
        self.children().flat_map(Self::nested_entries).collect()
    }

    /// Finds a key that this mapping lacks because it is indented too far, and so has become the last line of the text or the
    /// mapping before it. Returns the position of that, and the value.
    pub fn find_swallowed(&self, name: &str) -> Option<(Position, &str)> {
        if self.get(name).is_some() {
            return None;
        }
        self.children().find_map(|child| {
            if let [.., (before, _), (key, value)] = child.pairs() {
                let is_meant =
                    key.scalar() == Some(name) && before.position.line < key.position.line;
                return is_meant.then_some(key.position).zip(value.scalar());
            }
            let text = child.scalar()?;
            let line = match text.trim_end().rsplit_once('\n') {
                Some((_, line)) => line,
                // A folded block has a space in place of each line break but the last.
                None => &text[text.strip_suffix('\n')?.rfind(&format!(" {name}: "))? + 1..],
            };
            let value = crate::util::user_file::strip_comment(line)
                .strip_prefix(name)?
                .strip_prefix(": ")?;
            let value = value.trim().trim_matches(['"', '\'']);
            (!value.contains(' ')).then_some((child.position, value))
        })
    }

    /// Like [`Self::find_swallowed`], for a key whose value is a file mode.
    pub fn find_swallowed_mode(&self, name: &str) -> Option<Position> {
        let (position, mode) = self.find_swallowed(name)?;
        (mode.len() >= 3 && u32::from_str_radix(mode, 8).is_ok()).then_some(position)
    }

    /// Whether the node is a mapping.
    pub fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    /// Whether the node is `{{ name }}` without quotes, which YAML reads as a mapping whose key is a mapping.
    fn is_template(&self) -> bool {
        let Value::Map(pairs) = &self.value else {
            return false;
        };
        matches!(pairs.as_slice(), [(key, value)] if key.is_map() && value.value == Value::Null)
    }

    /// The entries of a mapping, those merged by `<<` first, so that the mapping's own entries override
    /// them. A node of another kind is reported and has no entries.
    pub fn entries(&self, what: &str, report: &mut Report) -> Vec<Entry<'_>> {
        let mut entries = Vec::new();
        let Value::Map(pairs) = &self.value else {
            self.report_kind(what, "a mapping", report);
            return entries;
        };
        if self.is_template() {
            self.report_kind(what, "a mapping", report);
            return entries;
        }
        for (key, value) in pairs {
            if matches!(&key.value, Value::Scalar { text, plain: true } if text == "<<") {
                merge(value, report, &mut entries);
            }
        }
        let merged = entries.len();
        for (key, value) in pairs {
            match &key.value {
                Value::Scalar { text, plain: true } if text == "<<" => {}
                Value::Scalar { text, .. } => entries.push(entry(text, key.position, value)),
                Value::Null
                | Value::Bytes(_)
                | Value::Invalid(_)
                | Value::List(_)
                | Value::Map(_) => {
                    let message =
                        format!("a key of {what} is {}, expected text; ignored", key.kind());
                    report.warning(key.position, message);
                }
            }
        }
        note_duplicates(entries.get(merged..).unwrap_or_default(), report);
        entries
    }

    /// The items of a list. A node of another kind is reported and has no items.
    pub fn items(&self, what: &str, report: &mut Report) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            Value::Null
            | Value::Scalar { .. }
            | Value::Bytes(_)
            | Value::Invalid(_)
            | Value::Map(_) => {
                self.report_kind(what, "a list", report);
                &[]
            }
        }
    }

    /// The text of a scalar. A node of another kind is reported.
    pub fn text(&self, what: &str, report: &mut Report) -> Option<String> {
        match &self.value {
            Value::Scalar { text, .. } => Some(text.clone()),
            Value::Null | Value::Bytes(_) | Value::Invalid(_) | Value::List(_) | Value::Map(_) => {
                self.report_kind(what, "text", report);
                None
            }
        }
    }

    /// The bytes of a scalar, text or binary. A node of another kind is reported.
    pub fn bytes(&self, what: &str, report: &mut Report) -> Option<Vec<u8>> {
        match &self.value {
            Value::Bytes(bytes) => Some(bytes.clone()),
            Value::Null
            | Value::Scalar { .. }
            | Value::Invalid(_)
            | Value::List(_)
            | Value::Map(_) => self.text(what, report).map(String::into_bytes),
        }
    }

    /// A boolean, written without quotes. Any other value is reported.
    pub fn bool(&self, what: &str, report: &mut Report) -> Option<bool> {
        const EXPECTED: &str = "true or false, without quotes";
        match &self.value {
            Value::Scalar { text, plain: true } => parse_bool(text).or_else(|| {
                let message = format!("{what} is {}, expected {EXPECTED}", quoted(text));
                report.warning(self.position, format!("{message}; ignored"));
                None
            }),
            Value::Null
            | Value::Scalar { .. }
            | Value::Bytes(_)
            | Value::Invalid(_)
            | Value::List(_)
            | Value::Map(_) => {
                self.report_kind(what, EXPECTED, report);
                None
            }
        }
    }

    /// Reports a node of the wrong kind.
    fn report_kind(&self, what: &str, expected: &str, report: &mut Report) {
        if let Value::Invalid(_) = self.value {
            // Reported with the section.
            return;
        }
        let position = self.position.without_column();
        if expected == "a mapping"
            && let Value::Scalar { text, plain: true } = &self.value
            && let Some(key) = key_without_space(text)
        {
            report.error(position, missing_space(key));
            return;
        }
        if self.is_template() {
            let message = format!("{what} is a template that was not rendered; write its value");
            report.error(position, message);
            return;
        }
        let kind = self.kind();
        let message = format!("{what} is {kind}, expected {expected}; ignored");
        report.warning(position, message);
    }
}

/// The key in a text such as `name:n1`, which YAML reads as one text and not as a key and a value.
pub fn key_without_space(text: &str) -> Option<&str> {
    let text = text.trim_start();
    let text = text.trim_prefix("- ").trim_start();
    let (key, value) = text.split_once(':')?;
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    let is_key = key.starts_with(|c: char| c.is_ascii_alphabetic()) && key.bytes().all(is_name);
    // The value of a URL begins with slashes.
    let has_value = value.starts_with(|c: char| !c.is_whitespace()) && !value.starts_with("//");
    (is_key && has_value).then_some(key)
}

/// The message about a missing space.
pub fn missing_space(key: &str) -> String {
    let key = crate::util::redact::value(key);
    format!("missing space after the colon of {key}; write {key}: VALUE")
}

fn entry<'n>(key: &'n str, position: Position, value: &'n Node) -> Entry<'n> {
    Entry {
        name: key.replace('-', "_"),
        written: key,
        position: position.without_column(),
        value,
    }
}

/// Adds the entries that `<<` merges: those of a mapping, or of a list of mappings, of which an earlier one
/// overrides a later one.
fn merge<'n>(node: &'n Node, report: &mut Report, entries: &mut Vec<Entry<'n>>) {
    match &node.value {
        Value::Map(_) => entries.extend(node.entries("the value of <<", report)),
        Value::List(items) => {
            for item in items.iter().rev() {
                entries.extend(item.entries("an item of <<", report));
            }
        }
        Value::Null | Value::Scalar { .. } | Value::Bytes(_) | Value::Invalid(_) => {
            node.report_kind("<<", "a mapping", report);
        }
    }
}

fn note_duplicates(entries: &[Entry<'_>], report: &mut Report) {
    let mut seen = std::collections::HashMap::new();
    for entry in entries {
        if let Some(line) = seen.insert(entry.name.as_str(), entry.position.line) {
            let name = quoted(&entry.name);
            let message = format!(
                "duplicate key {name}, first on line {line}: lists are combined, of other values the last is used"
            );
            report.note(entry.position, message);
        }
    }
}

impl Entry<'_> {
    /// The text of the value, with the position of the key. Any other value is reported.
    pub fn text(&self, what: &str, report: &mut Report) -> Option<Located<String>> {
        let value = self.value.text(what, report)?;
        Some(Located {
            value,
            position: self.position,
        })
    }

    /// A list of texts, each with its own position. Any other value is reported.
    pub fn texts(&self, what: &str, report: &mut Report) -> Vec<Located<String>> {
        let mut texts = Vec::new();
        let item_of = format!("an item of {what}");
        for item in self.value.items(what, report) {
            texts.extend(item.text(&item_of, report).map(|value| Located {
                value,
                position: item.position.without_column(),
            }));
        }
        texts
    }

    /// Reports a key that is not known. It is an error if it resembles a known one: without the value that it was
    /// meant to set, this host would found a cluster of its own.
    pub fn refuse_misspelled(&self, what: &str, known: &[&str], report: &mut Report) {
        let suggestion = suggestion(&self.name, known.iter().copied());
        if suggestion.is_empty() {
            return self.report_unknown(what, known, report);
        }
        let name = quoted(&self.name);
        report.error(
            self.position,
            format!("unknown key {name} in {what}{suggestion}"),
        );
    }

    /// Reports a key that is not known, with the nearest known one regardless of case.
    pub fn report_unknown(&self, what: &str, known: &[&str], report: &mut Report) {
        let suggestion = suggestion(&self.name.to_ascii_lowercase(), known.iter().copied());
        let name = quoted(&self.name);
        report.warning(
            self.position,
            format!("unknown key {name} in {what}{suggestion}; ignored"),
        );
    }
}
