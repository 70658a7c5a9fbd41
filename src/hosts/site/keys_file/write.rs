//! Formats keys as a keys file. The YAML library's emitter is not used, because it quotes every number and lacks `!!binary`.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file::excerpt;
use oxetcd_base::yaml::scalar::is_null;
use oxetcd_base::yaml::strict::needs_escape;

use super::parse::{is_valid_key, parse};
use super::{KeysFileError, SIZE_MAX};

/// The maximum number of levels of a key below the prefix. The YAML reader refuses deeper nesting.
const LEVELS_MAX: usize = 128;

/// The reason why keys cannot be exported as a keys file that `apply` would restore exactly.
#[derive(Debug, thiserror::Error)]
pub enum UnwritableKeys {
    #[error("a keys file cannot hold the key {0:?}")]
    Key(String),
    #[error("the key {0:?} exceeds the limit of {LEVELS_MAX} levels")]
    TooDeep(String),
    #[error("the file would exceed the limit of {} MiB", SIZE_MAX >> 20)]
    TooLarge,
    #[error("apply would refuse the file: {0}")]
    Refused(#[from] KeysFileError),
}

/// Formats a keys file that owns `prefix` and contains exactly `keys`. All keys must be below `prefix`.
///
/// # Errors
///
/// Fails if the resulting file could not be read back, or would yield different keys or values.
pub fn format_keys_file(
    api: Api,
    prefix: &str,
    keys: &BTreeMap<Vec<u8>, Vec<u8>>,
) -> Result<String, UnwritableKeys> {
    let mut text = format!("api: {}\nkeys:\n  {}:", api.name(), format_line(prefix));
    text += if keys.is_empty() { " {}\n" } else { "\n" };

    let unwritable = |key| UnwritableKeys::Key(excerpt(&String::from_utf8_lossy(key)));
    let mut previous_parents = Vec::new();
    for (key, value) in keys {
        let path = str::from_utf8(key).ok().filter(|key| is_valid_key(key));
        let path = path.ok_or_else(|| unwritable(key))?;

        // Check this first, because the indentation grows with the square of the depth.
        if path[prefix.len()..].matches('/').count() > LEVELS_MAX {
            return Err(UnwritableKeys::TooDeep(excerpt(path)));
        }
        if (text.len() + key.len() + value.len()) as u64 > SIZE_MAX {
            return Err(UnwritableKeys::TooLarge);
        }

        let mut parents = Vec::new();
        let mut start = prefix.len() + 1;
        for (end, _) in path.match_indices('/') {
            // Nest only below a parent that has no value, because a YAML entry cannot hold both a
            // value and children. In v3, `/a` and `/a/b` can both have values.
            if end > start && !keys.contains_key(&key[..end]) {
                parents.push(&path[start..end]);
                start = end + 1;
            }
        }

        let indent = |depth: usize| "  ".repeat(depth + 2);
        let shared = parents
            .iter()
            .zip(&previous_parents)
            .take_while(|(new, old)| new == old)
            .count();
        for (depth, name) in parents.iter().enumerate().skip(shared) {
            text += &format!("{}{}:\n", indent(depth), format_line(name));
        }

        let value = format_value(value, &indent(parents.len() + 1));
        text += &format!(
            "{}{}: {value}\n",
            indent(parents.len()),
            format_line(&path[start..])
        );
        if text.len() as u64 > SIZE_MAX {
            return Err(UnwritableKeys::TooLarge);
        }
        previous_parents = parents;
    }

    // Parse the result again, to guarantee that `apply` restores exactly these keys and values.
    let mut read_back = parse(&text, None)?.keys.into_iter();
    for (key, value) in keys {
        let is_preserved = read_back
            .next()
            .is_some_and(|(name, read)| name.as_bytes() == key && read.value == *value);
        if !is_preserved {
            return Err(unwritable(key));
        }
    }
    Ok(text)
}

/// Formats a value as YAML. Uses `!!binary` for invalid UTF-8, and a block scalar for multi-line text where that is lossless.
fn format_value(value: &[u8], indent: &str) -> String {
    let Ok(text) = str::from_utf8(value) else {
        return format!("!!binary {}", BASE64_STANDARD.encode(value));
    };

    let (head, body) = text
        .strip_suffix('\n')
        .map_or(("|-", text), |body| ("|", body));
    let indentation = body.matches('\n').count() * indent.len();
    if indentation == 0
        || indentation as u64 > SIZE_MAX
        || body.trim() != body
        || body.contains(needs_escape)
    {
        return format_line(text);
    }

    let lines = body
        .split('\n')
        .flat_map(|line| ["\n", if line.is_empty() { "" } else { indent }, line]);
    [head].into_iter().chain(lines).collect()
}

/// Formats a YAML scalar on one line, with the simplest quoting that is known to preserve the text.
fn format_line(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_alphanumeric() || "/_.".contains(c))
        && text
            .chars()
            .all(|c| c.is_alphanumeric() || " /_.-+=:@,%".contains(c))
        && !text.contains(": ")
        && !text.ends_with([' ', ':'])
        && !is_null(text);
    if is_plain {
        return text.to_owned();
    }

    if !text.contains(|c| needs_escape(c) || "'\n\t".contains(c)) {
        return format!("'{text}'");
    }

    let mut quoted = String::from('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' | '\n' | '\r' | '\t' => quoted.extend(letter.escape_default()),
            _ if needs_escape(letter) => quoted += &format!("\\u{:04x}", u32::from(letter)),
            _ => quoted.push(letter),
        }
    }
    quoted + "\""
}
