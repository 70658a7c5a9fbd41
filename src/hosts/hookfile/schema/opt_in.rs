//! The `hooks-from` opt-in file, which names the key prefixes and the site from which a host loads hook definitions.

use std::io;
use std::path::{Path, PathBuf};

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::{Api, is_clean};
use oxetcd_base::yaml::node::Node;
use oxetcd_fleet::hook_keys::{HookPrefixes, SOURCE_NAME};

use super::directory::{HookError, read_safe_text};
use super::field::{self, Expected, Reader};
use super::file::{Problem, read_mapping};
use super::key_hook::{KeyHookError, describe_problems};

/// The name of the file, in the hook directory, that lists the key prefixes from which this host
/// loads hooks.
pub const OPT_IN_FILE: &str = SOURCE_NAME;

/// An example of a valid `hooks-from` file, for error messages.
const EXAMPLE: &str = "`prefixes: [/hooks/all, /hooks/web]`";

/// The content of the file. At least one field is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OptIn {
    pub prefixes: Option<HookPrefixes>,
    pub site: Option<String>,
}

/// A place in the cluster from which a host loads hooks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    Prefixes(HookPrefixes),
    Site(String),
}

impl OptIn {
    /// Lists the origins. A hook of a later one supersedes a hook of the same name.
    pub fn list_origins(self) -> impl Iterator<Item = Origin> {
        let prefixes = self.prefixes.map(Origin::Prefixes);
        prefixes.into_iter().chain(self.site.map(Origin::Site))
    }
}

impl Origin {
    pub fn to_prefixes(&self) -> HookPrefixes {
        match self {
            Self::Prefixes(prefixes) => prefixes.clone(),
            Self::Site(site) => HookPrefixes {
                api: Api::V2,
                prefixes: vec![layout::hooks_prefix(site)],
            },
        }
    }

    pub fn list_labels(&self) -> Vec<String> {
        let HookPrefixes { api, prefixes } = self.to_prefixes();
        prefixes.iter().map(|prefix| api.label(prefix)).collect()
    }
}

/// An error in the `hooks-from` opt-in file. Each `usize` field is a line number.
#[derive(Debug, thiserror::Error)]
pub enum OptInError {
    #[error("{}; write {example}", describe_problems(.0), example = EXAMPLE)]
    Syntax(Vec<Problem>),
    #[error("line {0}: unknown key `{1}`; expected `prefixes`, `api` or `site`")]
    UnknownKey(usize, String),
    #[error(
        "required key `prefixes` is missing; write {} or `site: NAME`",
        EXAMPLE
    )]
    NoPrefixes,
    #[error("line {0}: expected {1}, found {2}")]
    Value(usize, &'static str, String),
}

impl OptInError {
    /// Formats the error like `Display`, but omits the line number for `Self::Value`. Use this for
    /// generated YAML, whose line numbers mean nothing to the user.
    pub fn describe_without_line(&self) -> String {
        if let Self::Value(_, expected, found) = self {
            format!("expected {expected}, found {found}")
        } else {
            self.to_string()
        }
    }
}

/// An error in loading hooks whose definitions are stored in keys. For example, the `hooks-from`
/// file is invalid, or the local copy of the definitions is damaged.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("{0}")]
    File(HookError),
    #[error("{0}: error: {1}")]
    OptIn(PathBuf, OptInError),
    #[error("{0}: error: this name is reserved; rename the hook")]
    Namesake(PathBuf),
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, io::Error),
    #[error("cannot write {0}: {1}")]
    Write(PathBuf, io::Error),
    #[error(
        "{0} is damaged or of a later release; the hook service replaces it when it reaches the cluster"
    )]
    Format(PathBuf),
    #[error("{0}: error: {1}")]
    Hook(String, KeyHookError),
    #[error("not started without a verified connection")]
    Unverified,
}

/// Parses the `hooks-from` file.
pub fn parse_opt_in(text: &str) -> Result<OptIn, OptInError> {
    let mapping = read_mapping(text).map_err(OptInError::Syntax)?;
    if let Some(key) = mapping.other_keys(&["api", "prefixes", "site"]).next() {
        return Err(OptInError::UnknownKey(
            key.position.line,
            field::name_of(key),
        ));
    }

    let opt_in = OptIn {
        prefixes: read_prefixes(&mapping)?,
        site: mapping.get("site").map(read_site).transpose()?,
    };
    if opt_in == OptIn::default() {
        return Err(OptInError::NoPrefixes);
    }
    Ok(opt_in)
}

fn read_site(node: &Node) -> Result<String, OptInError> {
    match node.scalar() {
        Some(name) if layout::is_valid_name(name) => Ok(name.to_owned()),
        found => Err(OptInError::Value(
            node.position.line,
            "the `name` of one site, such as production",
            found.map_or_else(|| String::from("no text"), |name| format!("{name:?}")),
        )),
    }
}

fn read_prefixes(mapping: &Node) -> Result<Option<HookPrefixes>, OptInError> {
    let describe = |error: Expected| OptInError::Value(error.line, error.what, error.found);
    let api = mapping.get("api").map(field::api).transpose();
    let api = api.map_err(describe)?.unwrap_or_default();
    let read_prefix: Reader<String> = match api {
        Api::V2 => field::key,
        Api::V3 => field::v3_key,
    };

    let Some(list) = mapping.get("prefixes") else {
        return Ok(None);
    };
    let prefixes = field::keys(list, read_prefix, true).map_err(describe)?;

    let is_unusable = |prefix: &&String| {
        let has_stray_character = prefix.contains(['$', '{', '*', ',', ' ']);
        has_stray_character || !is_clean(prefix)
    };
    if let Some(prefix) = prefixes.iter().find(is_unusable) {
        return Err(OptInError::Value(
            list.position.line,
            "a prefix below /, without a pattern or a placeholder",
            format!("{prefix:?}"),
        ));
    }
    Ok(Some(HookPrefixes { api, prefixes }))
}

/// Reads the `hooks-from` opt-in file in the hook `directory`. Returns `None` if the host has not opted in.
pub fn read_opt_in(directory: &Path) -> Result<Option<OptIn>, SourceError> {
    let path = directory.join(OPT_IN_FILE);
    if !path.try_exists().unwrap_or(true) {
        return Ok(None);
    }

    let namesake = path.with_extension("yaml");
    if namesake.exists() {
        return Err(SourceError::Namesake(namesake));
    }

    let text = read_safe_text(&path).map_err(SourceError::File)?;
    match parse_opt_in(&text) {
        Ok(opt_in) => Ok(Some(opt_in)),
        Err(error) => Err(SourceError::OptIn(path, error)),
    }
}

pub fn is_below(key: &str, prefix: &str) -> bool {
    key.strip_prefix(prefix)
        .is_some_and(|rest| rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_needs_no_prefixes() {
        for (text, expected) in [
            ("site: shop", Some("/sites/shop/hooks")),
            (
                "{site: shop, api: v3, prefixes: [/a]}",
                Some("v3:/a /sites/shop/hooks"),
            ),
            ("site: ../shop", None),
            ("site: [a, b]", None),
            ("api: v2", None),
        ] {
            let labels = parse_opt_in(text).ok().map(|opt_in| {
                let labels = opt_in
                    .list_origins()
                    .flat_map(|origin| origin.list_labels());
                Vec::from_iter(labels).join(" ")
            });
            assert_eq!(labels.as_deref(), expected, "{text}");
        }
    }
}
