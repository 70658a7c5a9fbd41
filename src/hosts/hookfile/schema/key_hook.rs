//! Parses a hook definition that is stored in a cluster key instead of a local file. This module
//! does no I/O.

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file;
use oxetcd_fleet::hook_keys::{SOURCE_NAME, to_hook_name};
use oxetcd_template::quote::is_name;

use super::field::Expected;
use super::file::{Hook, KeySource, Problem, ProblemKind, from_node_in, read_mapping, to_problem};
use super::path_item::list_template_nodes;
use super::site;

/// The maximum length of a hook's name, which is used in file names and stored in the cluster.
const NAME_BYTES_MAX: usize = 64;

/// The reason why a key does not hold a valid hook definition. The message never quotes a setting's value.
#[derive(Debug, thiserror::Error)]
pub enum KeyHookError {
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

impl KeyHookError {
    /// Returns the line of the first problem.
    pub fn line(&self) -> Option<usize> {
        match self {
            Self::ReservedName | Self::InvalidName | Self::NotText => None,
            Self::Content(problems) => Some(problems.first()?.line.unwrap_or(1)),
            Self::OtherApi { line, .. } | Self::LocalSource(line) => Some(*line),
        }
    }
}

pub fn parse_key_hook(api: Api, key: &str, value: &[u8]) -> Result<Hook, KeyHookError> {
    parse_for_target(api, key, value, None)
}

pub fn parse_for_target(
    api: Api,
    key: &str,
    value: &[u8],
    target: Option<&str>,
) -> Result<Hook, KeyHookError> {
    let name = to_hook_name(key);
    if name == SOURCE_NAME {
        return Err(KeyHookError::ReservedName);
    }
    if !is_name(name) || name.len() > NAME_BYTES_MAX {
        return Err(KeyHookError::InvalidName);
    }

    // A host keeps the exact value of the key as text, so the value must be UTF-8.
    let text = str::from_utf8(value).map_err(|_| KeyHookError::NotText)?;
    let definition = user_file::decode(text).map_err(|_| KeyHookError::NotText)?;
    let mut mapping = read_mapping(&definition).map_err(KeyHookError::Content)?;
    let settings = match api {
        Api::V2 => site::extract(&mut mapping, key, target).map_err(to_site_error)?,
        Api::V3 => None,
    };
    let mut hook = from_node_in(&mapping, api).map_err(KeyHookError::Content)?;

    // Require the hook to watch the keyspace that stores its definition. Otherwise, the definition and the watched keys
    // could not be updated in a single change.
    if let Some(node) = mapping.get("api")
        && hook.api != api
    {
        return Err(KeyHookError::OtherApi {
            line: node.position.line,
            expected: api,
        });
    }

    // Reject templates that name a local `source` file. A hook in a pull request could otherwise
    // read the CI machine's files when CI renders it.
    if let Some(node) = list_template_nodes(&mapping).find_map(|template| template.get("source")) {
        return Err(KeyHookError::LocalSource(node.position.line));
    }

    if settings.is_some() {
        // A site has its own rules for the scripts that it generates.
        hook.scripts.clear();
    }
    hook.site = settings;
    hook.source = Some(KeySource {
        api,
        key: key.to_owned(),
        text: text.to_owned(),
        target: target.map(String::from),
    });
    Ok(hook)
}

fn to_site_error(error: Expected) -> KeyHookError {
    let key = error.below.as_deref().unwrap_or("site").to_owned();
    KeyHookError::Content(vec![to_problem(key, error)])
}

impl KeySource {
    pub fn parse(&self) -> Result<Hook, KeyHookError> {
        parse_for_target(
            self.api,
            &self.key,
            self.text.as_bytes(),
            self.target.as_deref(),
        )
    }

    /// Returns the key that stores the definition, for display. A v3 key gets the prefix `v3:`.
    pub fn label(&self) -> String {
        self.api.label(&self.key)
    }
}

/// Describes `problems` on one line. Omits the invalid values, because they may be secret and the cluster logs this text.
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
