//! Lines of the form `NAME=value`. A line that a shell would read differently is an error.

use oxetcd_base::util::user_file::{BOM, strip_comment};

use super::toml_strings::StringTracker;

/// Joins continued assignments and drops `;` comments, as systemd does. The other lines keep their numbers.
pub(super) fn join_lines(text: &str) -> String {
    let mut joined = String::with_capacity(text.len());
    let mut lines = text.lines().peekable();
    let mut strings = StringTracker::default();
    while let Some(mut line) = lines.next() {
        if strings.is_in_string() {
            strings.read_line(line);
            joined.extend([line, "\n"]);
            continue;
        }

        let mut count = 1;
        // With CR as its line end, a whole file would be one comment; it stays, and is refused.
        if line.trim_start().starts_with(';') && !line.contains('\r') {
            line = "";
        } else if let Some((_, value)) = parse(line).and(line.split_once('=')) {
            let is_quoted = value.trim_start().starts_with('"');
            let mut part = if is_quoted {
                &value.trim_start()[1..]
            } else {
                value
            };
            while is_continued(part, is_quoted, lines.peek().copied().unwrap_or_default()) {
                joined.push_str(&line[..line.len() - 1]);
                line = lines.next().unwrap_or_default();
                (part, count) = (line, count + 1);
            }
        }
        strings.read_line(line);
        joined.extend([line, &"\n".repeat(count)]);
    }
    if !text.ends_with('\n') {
        joined.pop();
    }
    joined
}

/// Returns whether a part of a value goes on in the line `next`. systemd would also append a comment or another variable,
/// which nobody means: that backslash stays, and is refused.
fn is_continued(part: &str, is_quoted: bool, next: &str) -> bool {
    let is_open =
        !part.contains('"') && (is_quoted || !part.contains('\'') && strip_comment(part) == part);
    let is_separate = next.trim_start().starts_with(['#', ';'])
        || parse(next).is_some_and(|(name, _)| name.starts_with("ETCD_"));
    part.ends_with('\\') && is_open && !is_separate
}

/// Splits an assignment into its name and either its value or a description of the problem. Returns `None` for other
/// lines.
pub(crate) fn parse(line: &str) -> Option<(&str, Result<&str, &'static str>)> {
    // A file that was appended to another keeps its byte order mark.
    let line = line.trim_start_matches(BOM).trim();
    let line = match line.split_once(char::is_whitespace) {
        Some(("export", rest)) => rest,
        _ => line,
    };
    let (name, value) = line.split_once('=')?;
    let name = name.trim();
    is_name(name).then(|| (name, parse_value(value)))
}

fn is_name(text: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_';
    !text.is_empty() && text.bytes().all(is_part)
}

fn parse_value(text: &str) -> Result<&str, &'static str> {
    if let Some(rest) = text.trim_start().strip_prefix('\'') {
        return parse_quoted(rest, '\'');
    }
    let value = match text.trim_start().strip_prefix('"') {
        Some(rest) => parse_quoted(rest, '"')?,
        None => parse_unquoted(text)?,
    };
    let is_expanded =
        |after: &str| after.starts_with(|c: char| c.is_alphanumeric() || "_({".contains(c));
    if value.contains('`') || value.split('$').skip(1).any(is_expanded) {
        return Err(
            "variables and commands are not expanded; write the value itself, in single quotes if it has $ or `",
        );
    }
    if value.contains('\\') {
        return Err(
            "a backslash must end the line, and the next line must continue the value; put a value with \\ in single quotes",
        );
    }
    Ok(value)
}

/// Parses what follows an opening quote.
fn parse_quoted(text: &str, quote: char) -> Result<&str, &'static str> {
    let (value, rest) = text
        .split_once(quote)
        .ok_or("the closing quote is missing on this line")?;
    if matches!(strip_comment(rest).trim(), "" | ";") {
        Ok(value)
    } else {
        Err(
            "text follows the closing quote; write one variable per line, with the whole value in one pair of quotes",
        )
    }
}

fn parse_unquoted(text: &str) -> Result<&str, &'static str> {
    let value = strip_comment(text).trim();
    let is_assignment = |word: &str| word.split_once('=').is_some_and(|(name, _)| is_name(name));
    let mut later_words = strip_comment(text).split(char::is_whitespace).skip(1);
    if later_words.any(is_assignment) {
        return Err("another variable follows the value; write one variable per line");
    }
    if text.starts_with(['#', '~']) || value.contains([';', '"', '\'', '“', '”', '‘', '’'])
    {
        return Err(
            "the value starts with # or ~, or has a quote or a semicolon; put the whole value in plain quotes",
        );
    }
    Ok(value)
}
