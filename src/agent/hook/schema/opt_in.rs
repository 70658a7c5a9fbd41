//! The file with which a host opts in to hooks from keys.

use std::path::Path;

use super::directory::read_safe_text;
use super::field::{self, Expected, Reader};
use super::file::read_mapping;
use super::key_hook::describe_problems;
use crate::agent::hook::subject::{Api, is_clean};
use crate::fleet::hook_keys::{HookPrefixes, SOURCE_NAME};

/// The name of the file in the directory of the hooks.
pub(crate) const OPT_IN_FILE: &str = SOURCE_NAME;

/// The content of the file, for messages.
const EXAMPLE: &str = "`prefixes: [/hooks/all, /hooks/web]`";

/// Parses the file.
pub(crate) fn parse_opt_in(text: &str) -> Result<HookPrefixes, String> {
    let mapping = read_mapping(text)
        .map_err(|problems| format!("{}; write {EXAMPLE}", describe_problems(&problems)))?;
    if let Some(key) = mapping.other_keys(&["api", "prefixes"]).next() {
        return Err(format!(
            "line {}: unknown key `{}`; expected `prefixes` or `api`",
            key.position.line,
            field::name_of(key)
        ));
    }

    let describe = |error: Expected| {
        format!(
            "line {}: expected {}, found {}",
            error.line, error.what, error.found
        )
    };
    let api = mapping.get("api").map(field::api).transpose();
    let api = api.map_err(describe)?.unwrap_or_default();
    let read_prefix: Reader<String> = match api {
        Api::V2 => field::key,
        Api::V3 => field::v3_key,
    };

    let Some(list) = mapping.get("prefixes") else {
        return Err(format!(
            "required key `prefixes` is missing; write {EXAMPLE}"
        ));
    };
    let prefixes = field::keys(list, read_prefix, true).map_err(describe)?;

    let is_unusable = |prefix: &&String| {
        let has_stray_character = prefix.contains(['$', '{', '*', ',', ' ']);
        has_stray_character || !is_clean(prefix)
    };
    if let Some(prefix) = prefixes.iter().find(is_unusable) {
        return Err(format!(
            "line {}: expected a prefix below /, without a pattern or a placeholder, found {prefix:?}",
            list.position.line
        ));
    }
    Ok(HookPrefixes { api, prefixes })
}

/// Reads the file from a directory of hooks. Returns none if the host has not opted in.
pub(crate) fn read_opt_in(directory: &Path) -> Result<Option<HookPrefixes>, String> {
    let path = directory.join(OPT_IN_FILE);
    if !path.try_exists().unwrap_or(true) {
        return Ok(None);
    }

    let namesake = path.with_extension("yaml");
    if namesake.exists() {
        return Err(format!(
            "{}: error: the name {SOURCE_NAME} is reserved; rename this hook",
            namesake.display()
        ));
    }

    let text = read_safe_text(&path).map_err(|error| error.to_string())?;
    match parse_opt_in(&text) {
        Ok(prefixes) => Ok(Some(prefixes)),
        Err(error) => Err(format!("{}: error: {error}", path.display())),
    }
}

/// Returns whether a key is below a prefix.
pub(in crate::agent::hook) fn is_below(key: &str, prefix: &str) -> bool {
    key.strip_prefix(prefix)
        .is_some_and(|rest| rest.starts_with('/'))
}
