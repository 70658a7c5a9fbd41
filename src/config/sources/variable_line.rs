//! Lines of the form `NAME=value`. A line that a shell would read differently is an error.

use crate::user_file::{BOM, strip_comment};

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
            "escapes and continued lines are not supported; write the value on one line, in single quotes if it has \\",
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
