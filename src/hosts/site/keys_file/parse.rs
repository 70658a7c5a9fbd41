//! Parses and validates the text of a keys file.

use std::collections::BTreeMap;
use std::path::Path;

use serde::de::IgnoredAny;

use oxetcd_base::api::Api;
use oxetcd_base::yaml::node::{Located, Node, Value};
use oxetcd_base::yaml::read::ScalarTags;
use oxetcd_base::yaml::report::{Position, quoted, suggestion};
use oxetcd_base::yaml::scalar::parse_bool;
use oxetcd_base::yaml::strict::read_strictly;
use oxetcd_fleet::history::{APPLY_BYTES_MAX, APPLY_KEYS_MAX};

use super::checkout::ALLOWABLE;
use super::include::{Includes, is_leftover};
use super::{KeysFile, KeysFileError, KeysProblem, ValueSource, list_parents};
use crate::checks::Check;

/// The standard YAML tags, which the YAML reader has already resolved.
const CORE_TAGS: [&str; 6] = ["!!str", "!!binary", "!!int", "!!float", "!!bool", "!!null"];

/// An entry of a YAML mapping, with the position of its name.
struct NamedNode<'n> {
    name: &'n str,
    position: Position,
    node: &'n Node,
}

struct KeysParser<'d> {
    includes: Includes<'d>,
    tags: ScalarTags,
    file: KeysFile,
    /// The total size in bytes of the keys and values parsed so far.
    bytes: usize,
}

/// Parses a keys file. The paths of its `!file` and `!dir` tags start at `directory`.
pub(super) fn parse(text: &str, directory: Option<&Path>) -> Result<KeysFile, KeysFileError> {
    let (root, tags) =
        read_strictly(text).map_err(|error| KeysProblem::Syntax(error.cause).at(error.position))?;
    if root.get("format").and(root.get("nodes")).is_some() {
        return Err(KeysProblem::Dump.at(root.position));
    }

    let mut parser = KeysParser {
        includes: Includes::new(directory),
        tags,
        file: KeysFile::default(),
        bytes: 0,
    };
    let mut prefixes = Vec::new();
    let mut keys_position = Position::line(1);

    for NamedNode {
        name,
        position,
        node,
    } in parser.list_entries(&root)?
    {
        match name {
            "api" => {
                let api = node.scalar().and_then(Api::from_name);
                parser.file.api = Some(api.ok_or(KeysProblem::UnknownApi.at(position))?);
            }
            "secret" => {
                let flag = node.scalar().and_then(parse_bool);
                parser.file.is_secret = flag.ok_or(KeysProblem::InvalidSecret.at(position))?;
            }
            "allow" => {
                parser.file.allowed =
                    read_allowed(node).ok_or(KeysProblem::InvalidAllow.at(position))?
            }
            "keys" => {
                prefixes = parser.list_entries(node)?;
                keys_position = position;
            }
            _ if name.starts_with("x-") => {}
            _ => {
                let advice = if name.contains('/') {
                    "; indent a prefix below `keys:`".to_owned()
                } else {
                    suggestion(name, ["allow", "api", "keys", "secret"])
                };
                return Err(KeysProblem::UnknownField {
                    name: quoted(name),
                    advice,
                }
                .at(position));
            }
        }
    }

    if prefixes.is_empty() {
        return Err(KeysProblem::NoPrefixes.at(keys_position));
    }
    for entry in &prefixes {
        parser
            .add_prefix(entry)
            .map_err(|problem| problem.at(entry.position))?;
    }
    parser.check_overlaps()?;

    for entry in &prefixes {
        parser.add_mapping(entry.name.trim_end_matches('/'), entry.node)?;
    }
    if parser.file.api != Some(Api::V3) {
        parser.check_tree()?;
    }
    Ok(parser.file)
}

/// Reads the value of `allow`, which is one name or a list of names.
fn read_allowed(node: &Node) -> Option<Vec<Check>> {
    let find = |item: &Node| {
        let name = item.scalar()?;
        ALLOWABLE.into_iter().find(|check| check.name() == name)
    };
    if let Value::List(items) = &node.value {
        return items.iter().map(find).collect();
    }
    Some(vec![find(node)?])
}

/// Returns whether a keys file may contain `key`.
///
/// Rejects NUL characters, and paths such as `/a//b`, `/a/./b` or `/a/../b`. Hooks and the v2 API
/// would read those as a different key.
pub(super) fn is_valid_key(key: &str) -> bool {
    let mut names = key.trim_prefix('/').split('/');
    !key.contains('\0') && names.all(|name| !matches!(name, "" | "." | ".."))
}

impl KeysParser<'_> {
    /// Returns the entries of a YAML mapping, followed by the entries merged in with `<<`. Overridden entries are omitted.
    fn list_entries<'n>(&self, mapping: &'n Node) -> Result<Vec<NamedNode<'n>>, KeysFileError> {
        let mut entries = Vec::new();
        let mut merged = Vec::new();
        let mut lines = BTreeMap::new();

        for (key, node) in mapping.pairs() {
            let position = key.position;
            let name = self
                .read_name(key)
                .map_err(|problem| problem.at(position))?;
            if let Some(line) = lines.insert(name, position.line) {
                return Err(KeysProblem::Duplicate {
                    name: name.to_owned(),
                    line,
                }
                .at(position));
            }

            if key.plain() != Some("<<") {
                entries.push(NamedNode {
                    name,
                    position,
                    node,
                });
                continue;
            }

            let sources = if let Value::List(items) = &node.value {
                items
            } else {
                std::slice::from_ref(node)
            };
            for source in sources {
                if !source.is_map() {
                    return Err(KeysProblem::InvalidMerge.at(position));
                }
                merged.extend(self.list_entries(source)?);
            }
        }

        merged.retain(|entry| lines.insert(entry.name, entry.position.line).is_none());
        entries.append(&mut merged);
        Ok(entries)
    }

    fn read_name<'n>(&self, key: &'n Node) -> Result<&'n str, KeysProblem> {
        // Reject custom tags on a name, except for `!!merge`, which yq writes before `<<`.
        let name = key.scalar().ok_or(KeysProblem::NameNotText)?;
        if !matches!(self.find_tag(key), None | Some("!!merge")) {
            return Err(KeysProblem::NameNotText);
        }

        let has_invisible_character =
            name.trim() != name || name.contains(['\u{200b}', '\u{feff}']);
        if key.plain().is_some() && has_invisible_character {
            return Err(KeysProblem::InvisibleInName(name.to_owned()));
        }
        Ok(name)
    }

    fn find_tag(&self, scalar: &Node) -> Option<&str> {
        let tag = self.tags.get(&scalar.position).map(String::as_str);
        tag.filter(|tag| !CORE_TAGS.contains(tag))
    }

    fn add_prefix(&mut self, entry: &NamedNode<'_>) -> Result<(), KeysProblem> {
        let name = entry.name.trim_end_matches('/').to_owned();
        if name.is_empty() {
            return Err(KeysProblem::Root);
        }
        if !is_valid_key(&name) {
            return Err(KeysProblem::InvalidKey(name));
        }
        // Require a leading slash in v2. Otherwise a nested mapping that lost its indentation would
        // be read as a prefix, and the file would take over an unrelated directory.
        if !name.starts_with('/') && self.file.api != Some(Api::V3) {
            return Err(KeysProblem::RelativePrefix(name));
        }
        if !self.has_keys(entry.node) {
            return Err(KeysProblem::NotMapping(name));
        }

        match self.file.prefixes.insert(name.clone(), entry.position) {
            Some(Position { line, .. }) => Err(KeysProblem::Duplicate { name, line }),
            None => Ok(()),
        }
    }

    fn check_overlaps(&self) -> Result<(), KeysFileError> {
        let prefixes = &self.file.prefixes;
        for (inner, position) in prefixes {
            if let Some((outer, first)) =
                list_parents(inner).find_map(|above| prefixes.get_key_value(above))
            {
                let problem = KeysProblem::Overlap {
                    inner: inner.clone(),
                    outer: outer.clone(),
                    line: first.line,
                };
                return Err(problem.at(*position));
            }
        }
        Ok(())
    }

    fn check_tree(&self) -> Result<(), KeysFileError> {
        let keys = &self.file.keys;
        for (parent, value) in keys {
            let directory = format!("{parent}/");
            let next = keys.range::<String, _>(&directory..).next();
            if let Some((key, below)) = next.filter(|(key, _)| key.starts_with(&directory)) {
                let problem = KeysProblem::BelowValue {
                    key: key.clone(),
                    parent: parent.clone(),
                    line: value.position.line,
                };
                return Err(problem.at(below.position));
            }
        }
        Ok(())
    }

    /// Returns whether a node stands for keys rather than for a value.
    fn has_keys(&self, node: &Node) -> bool {
        node.is_map() || self.find_tag(node) == Some("!dir")
    }

    /// Adds one key below `path` for each file in the directory that `node` names.
    fn add_directory(&mut self, path: &str, node: &Node) -> Result<(), KeysProblem> {
        let position = node.position;
        let directory = node.scalar().filter(|name| !name.is_empty());
        let directory = directory.ok_or(KeysProblem::NoPath("!dir"))?;
        let names = self
            .includes
            .list(directory, self.file.api.unwrap_or_default());
        let names =
            names.map_err(|error| KeysProblem::IncludeDirectory(quoted(directory), error))?;
        self.file.directories.push(directory.to_owned());

        for name in names {
            let included = format!("{}/{name}", directory.trim_end_matches('/'));
            let value = self.includes.read(&included);
            let value = value
                .map_err(|error| KeysProblem::IncludeDirectory(format!("{included:?}"), error))?;
            if is_leftover(&name) {
                let text = format!(
                    "!dir includes {included:?}, which looks like a backup or temporary file; remove it"
                );
                self.file.warnings.push((position.line, text));
            }

            let key = format!("{path}/{name}");
            self.file
                .sources
                .insert(key.clone(), ValueSource::Included(included));
            self.add_key(key, Located { value, position })?;
        }
        Ok(())
    }

    /// Adds the keys of a mapping or of a `!dir`.
    fn add_mapping(&mut self, path: &str, mapping: &Node) -> Result<(), KeysFileError> {
        if !mapping.is_map() {
            return self
                .add_directory(path, mapping)
                .map_err(|problem| problem.at(mapping.position));
        }

        for NamedNode {
            name,
            position,
            node,
        } in self.list_entries(mapping)?
        {
            let key = format!("{path}/{name}");
            if !is_valid_key(&key) {
                return Err(KeysProblem::InvalidKey(key).at(position));
            }
            if self.has_keys(node) {
                self.add_mapping(&key, node)?;
                continue;
            }

            let value = if matches!(node.value, Value::List(_)) {
                let mut json = String::new();
                self.write_json(&key, node, &mut json)?;
                json.into_bytes()
            } else {
                self.read_scalar(&key, node)
                    .map_err(|problem| problem.at(position))?
            };

            let source = match (self.find_tag(node), node.scalar()) {
                (Some("!file"), Some(included)) => ValueSource::Included(included.to_owned()),
                _ => ValueSource::Inline(node.position),
            };
            self.file.sources.insert(key.clone(), source);
            self.add_key(key, Located { value, position })
                .map_err(|problem| problem.at(position))?;
        }
        Ok(())
    }

    fn add_key(&mut self, name: String, value: Located<Vec<u8>>) -> Result<(), KeysProblem> {
        if let Some(first) = self.file.keys.get(&name) {
            return Err(KeysProblem::Duplicate {
                name,
                line: first.position.line,
            });
        }

        self.bytes += name.len() + value.value.len();
        if self.bytes > APPLY_BYTES_MAX {
            return Err(KeysProblem::TooManyBytes);
        }
        if self.file.keys.len() == APPLY_KEYS_MAX {
            return Err(KeysProblem::TooManyKeys);
        }

        self.file.keys.insert(name, value);
        Ok(())
    }

    fn read_scalar(&self, key: &str, node: &Node) -> Result<Vec<u8>, KeysProblem> {
        match (self.find_tag(node), &node.value) {
            (Some("!file"), Value::Scalar { text, .. }) => self
                .includes
                .read(text)
                .map_err(|error| KeysProblem::Include(quoted(text), error)),
            (Some("!file"), _) => Err(KeysProblem::NoPath("!file")),
            (Some("!dir"), _) => Err(KeysProblem::DirectoryInList(key.to_owned())),
            (Some(_), _) => Err(KeysProblem::UnknownTag(key.to_owned())),
            (None, Value::Scalar { text, .. }) => Ok(text.clone().into_bytes()),
            (None, Value::Bytes(bytes)) => Ok(bytes.clone()),
            (None, Value::Null) => Err(KeysProblem::Null(key.to_owned())),
            (None, _) => Err(KeysProblem::TagMismatch(key.to_owned())),
        }
    }

    /// Appends `node` to `json` as compact JSON. Preserves the order of object keys and the exact
    /// digits of numbers, which converting the whole node to a `serde_json::Value` would lose.
    fn write_json(&self, key: &str, node: &Node, json: &mut String) -> Result<(), KeysFileError> {
        let to_string = |text: &str| serde_json::Value::from(text).to_string();
        let is_literal = |text: &&str| {
            self.find_tag(node).is_none() && serde_json::from_str::<IgnoredAny>(text).is_ok()
        };
        let separator = |index| if index == 0 { "" } else { "," };

        if let Value::List(items) = &node.value {
            json.push('[');
            for (index, item) in items.iter().enumerate() {
                json.push_str(separator(index));
                self.write_json(key, item, json)?;
            }
            json.push(']');
        } else if node.is_map() {
            json.push('{');
            for (index, entry) in self.list_entries(node)?.iter().enumerate() {
                json.extend([separator(index), &to_string(entry.name), ":"]);
                self.write_json(key, entry.node, json)?;
            }
            json.push('}');
        } else if let Some(literal) = node.plain().filter(is_literal) {
            json.push_str(literal);
        } else {
            let text = self.read_scalar(key, node).and_then(|bytes| {
                String::from_utf8(bytes).map_err(|_| KeysProblem::BinaryInList(key.to_owned()))
            });
            json.push_str(&to_string(
                &text.map_err(|problem| problem.at(node.position))?,
            ));
        }

        // Check the size after every node to bound memory use, because each list item may include a large file.
        if json.len() > APPLY_BYTES_MAX {
            return Err(KeysProblem::TooManyBytes.at(node.position));
        }
        Ok(())
    }
}
