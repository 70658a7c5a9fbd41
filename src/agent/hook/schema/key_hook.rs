//! A hook whose definition is stored as the value of a key. This module does no I/O.

use super::file::{Hook, KeySource, Problem, ProblemKind, from_node_in, read_mapping};
use crate::agent::hook::reconcile::template::quote::is_name;
use crate::api::Api;
use crate::fleet::hook_keys::{SOURCE_NAME, to_hook_name};
use crate::yaml::node::Node;

/// The largest length of a name, which becomes part of file names and of the cluster's records.
const NAME_BYTES_MAX: usize = 64;

/// The reason why a key holds no valid hook. It quotes no value.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyHookError {
    #[error("the name {} is reserved; rename the key", SOURCE_NAME)]
    ReservedName,
    #[error(
        "the name of a hook has at most {} letters, digits, `-`, `_` and `.`, and begins with a letter or a digit",
        NAME_BYTES_MAX
    )]
    InvalidName,
    #[error("the value is not UTF-8")]
    NotText,
    #[error("{}", describe_problems(.0))]
    Content(Vec<Problem>),
    #[error("line {line}: `api`: expected {}, the keyspace in which the hook is stored", .expected.name())]
    OtherApi { line: usize, expected: Api },
    #[error(
        "line {0}: a hook in a key cannot read a local file; replace `source` by `source-key` or `inline`"
    )]
    LocalSource(usize),
}

/// Parses the value of a key.
pub(crate) fn parse_key_hook(api: Api, key: &str, value: &[u8]) -> Result<Hook, KeyHookError> {
    let name = to_hook_name(key);
    if name == SOURCE_NAME {
        return Err(KeyHookError::ReservedName);
    }
    if !is_name(name) || name.len() > NAME_BYTES_MAX {
        return Err(KeyHookError::InvalidName);
    }

    let text = str::from_utf8(value).map_err(|_| KeyHookError::NotText)?;
    let mapping = read_mapping(text).map_err(KeyHookError::Content)?;
    let mut hook = from_node_in(&mapping, api).map_err(KeyHookError::Content)?;

    // Require the keyspace that stores the hook, because one change cannot update a hook and keys in different keyspaces.
    if let Some(node) = mapping.get("api")
        && hook.api != api
    {
        return Err(KeyHookError::OtherApi {
            line: node.position.line,
            expected: api,
        });
    }

    // Reject local templates, so that a pull request rendered in CI cannot read the CI machine's files.
    let mut templates = mapping
        .get("templates")
        .into_iter()
        .flat_map(Node::children);
    if let Some(node) = templates.find_map(|template| template.get("source")) {
        return Err(KeyHookError::LocalSource(node.position.line));
    }

    hook.files.is_strict |= mapping.get("strict").is_none();
    hook.source = Some(KeySource {
        api,
        key: key.to_owned(),
        text: text.to_owned(),
    });
    Ok(hook)
}

impl KeySource {
    /// Parses and validates the stored hook definition.
    pub(crate) fn parse(&self) -> Result<Hook, KeyHookError> {
        parse_key_hook(self.api, &self.key, self.text.as_bytes())
    }

    /// Returns its key as messages and tables show it.
    pub(crate) fn label(&self) -> String {
        self.api.label(&self.key)
    }
}

/// Describes problems on one line. The refused values are left out, because the cluster logs the text.
pub(super) fn describe_problems(problems: &[Problem]) -> String {
    let texts = problems.iter().map(|problem| {
        let line = problem.line.unwrap_or(1);
        if let ProblemKind::Value { key, expected, .. } = &problem.kind {
            format!("line {line}: `{key}`: expected {expected}")
        } else {
            format!("line {line}: {problem}")
        }
    });
    Vec::from_iter(texts).join("; ")
}
