//! Reads YAML or JSON of which no part may be ignored or misread.

use std::cell::RefCell;

use serde::de::IgnoredAny;

use super::anchors::find_syntax_error;
use super::invisible::{AFTER_COLON, find_cause};
use super::node::Node;
use super::read::{ScalarTags, Tags, Unreadable, read_within};

/// Maximum number of nodes of a document with its aliases expanded.
const NODES_MAX: usize = 400_000;

/// Returns the nodes and tags of the only document of `text`.
///
/// # Errors
///
/// The text is not valid, exceeds a limit, or has a second document.
pub fn read_strictly(text: &str) -> Result<(Node, ScalarTags), Unreadable> {
    read_document(text, false)
}

/// Does the same as [`read_strictly`], and also accepts Ansible's `!unsafe` on a list or a mapping.
pub fn read_with_unsafe(text: &str) -> Result<(Node, ScalarTags), Unreadable> {
    read_document(text, true)
}

fn read_document(text: &str, allows_unsafe: bool) -> Result<(Node, ScalarTags), Unreadable> {
    let converted = from_json(text);
    let text = converted.as_deref().unwrap_or(text);
    let tags = Tags {
        scalars: RefCell::default(),
        allows_unsafe,
    };
    let (root, has_more) =
        read_within(text, NODES_MAX, Some(&tags)).map_err(|error| explain(text, error))?;

    if root.scalar().is_some()
        && let Some(slip) = find_slip(text, root.position.line)
    {
        return Err(slip);
    }
    if has_more {
        let is_marker = |line: &str| line.starts_with("---") || line.starts_with("...");
        let line = find_last_line(text, is_marker)
            .or_else(|| find_syntax_error(text.as_bytes()).map(|at| at.line()));
        let cause = "more follows the end of the document; a file has only one";
        return Err(Unreadable::at_line(
            line.unwrap_or(text.lines().count()),
            cause,
        ));
    }
    Ok((root, tags.scalars.into_inner()))
}

/// Fails unless a text is JSON. YAML would take a comment, or the entry after a missing comma, for a part of a value.
pub fn check_json(text: &str) -> Result<(), Unreadable> {
    let Err(error) = serde_json::from_str::<IgnoredAny>(text) else {
        return Ok(());
    };
    let cause = format!(
        "not valid JSON: {error}; JSON has text in double quotes, commas only between items, and no comments"
    );
    let slip = find_slip(text, error.line());
    Err(slip.unwrap_or_else(|| Unreadable::at_line(error.line(), cause)))
}

/// Returns whether YAML refuses a character, or takes it for a line break, unless it is escaped.
pub fn needs_escape(letter: char) -> bool {
    letter.is_control() && !matches!(letter, '\n' | '\t')
        || matches!(
            letter,
            '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
        )
}

/// Converts valid JSON to YAML with the same lines. YAML 1.1 has no surrogate pairs, and has more line breaks.
fn from_json(text: &str) -> Option<String> {
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let mut yaml = String::with_capacity(text.len());
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => match split_surrogate_pair(letters.as_str()) {
                Some((decoded, rest)) => {
                    yaml.push(decoded);
                    letters = rest.chars();
                }
                None => yaml.extend([letter, letters.next()?]),
            },
            '\t' | '\r' => yaml.push(' '),
            _ if needs_escape(letter) => yaml += &format!("\\u{:04x}", u32::from(letter)),
            _ => yaml.push(letter),
        }
    }
    Some(yaml)
}

/// Decodes a pair such as `ud83d\ude00` at the start of a text.
fn split_surrogate_pair(text: &str) -> Option<(char, &str)> {
    let (high, rest) = text.strip_prefix('u')?.split_at_checked(4)?;
    let (low, rest) = rest.strip_prefix("\\u")?.split_at_checked(4)?;
    let [high, low] = [high, low].map(|digits| u16::from_str_radix(digits, 16).ok());
    let decoded = char::decode_utf16([high?, low?]).next()?.ok()?;
    (decoded.len_utf16() == 2).then_some((decoded, rest))
}

/// Replaces the parser's message if the cause is a common one that it does not name.
pub fn explain(text: &str, mut error: Unreadable) -> Unreadable {
    if let Some(slip) = find_slip(text, error.position.line) {
        return slip;
    }
    // The library has neither a type nor a position for this error.
    if error.cause == "repetition limit exceeded" {
        let line = find_last_line(text, |line| line.contains('*'));
        return Unreadable::at_line(
            line.unwrap_or(1),
            "the aliases expand beyond the limit of 100 aliases for each node of the file",
        );
    }

    if let Some(cause) = find_cause(text, error.position) {
        return Unreadable::at_line(cause.line, cause.message);
    }

    if error.is_from_parser {
        error.cause.insert_str(0, "not valid YAML or JSON: ");
        let line = text.lines().nth(error.position.line.saturating_sub(1));
        let line = line.unwrap_or_default();
        let found = line.chars().nth(error.position.column.saturating_sub(1));
        if let Some(sign @ ('@' | '%' | '`' | '*')) = found {
            error.cause += &format!("; put a value that begins with {sign} in quotes");
        } else if error.cause.contains("unexpected ':'")
            || found == Some(':') && error.cause.contains("flow")
        {
            error.cause += "; put a value that begins or ends with : in quotes";
        }
    }
    error
}

/// Finds a leftover of another format in the line of an error, or shortly above it.
pub fn find_slip(text: &str, last: usize) -> Option<Unreadable> {
    let mut near = (1..=last).zip(text.lines()).skip(last.saturating_sub(3));
    near.find_map(|(number, line)| {
        let cause = match line.trim_start() {
            _ if line.starts_with("<<<<<<< ") => "a merge conflict is not resolved",
            _ if line.starts_with("```") => "remove the code fence of Markdown",
            line if line.starts_with("//") => {
                "JSON has no comments, and those of YAML begin with #"
            }
            line if line.contains(":\u{a0}") => AFTER_COLON,
            _ => return None,
        };
        Some(Unreadable::at_line(number, cause))
    })
}

fn find_last_line(text: &str, is_wanted: fn(&str) -> bool) -> Option<usize> {
    let found = (1..).zip(text.lines()).filter(|(_, line)| is_wanted(line));
    found.last().map(|(number, _)| number)
}
