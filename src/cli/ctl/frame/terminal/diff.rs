//! Differences of keys as text. A CI log interprets escape sequences too, so they are escaped for any output.

use std::time::Duration;

use similar::TextDiff;

use oxetcd_base::util::escape::escape_bytes;
use oxetcd_base::util::plural::counted;
use oxetcd_fleet::report::is_control;

/// The time after which a longer diff is good enough: finding the shortest one takes quadratic time.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// The visibility of values in a diff.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiffValues {
    Shown,
    Hidden,
}

/// Formats the change of one key: a line, followed by a unified diff if a value has several lines.
pub(crate) fn format_key_diff(
    key: &[u8],
    before: Option<&[u8]>,
    after: Option<&[u8]>,
    values: DiffValues,
) -> String {
    let sign = match (before, after) {
        (None, _) => '+',
        (Some(_), None) => '-',
        (Some(_), Some(_)) => '~',
    };
    let head = format!("{sign} {}", to_safe_line(key));
    if values == DiffValues::Hidden {
        return head + "\n";
    }
    if before == after {
        return head + "   (same value, other expiry)\n";
    }
    let texts = [before, after].map(|value| str::from_utf8(value.unwrap_or_default()));
    if let [Ok(old), Ok(new)] = texts
        && (old.trim_end().contains('\n') || new.trim_end().contains('\n'))
    {
        let diff = TextDiff::configure()
            .timeout(DIFF_TIMEOUT)
            .diff_lines(old, new);
        return format!(
            "{head}\n{}",
            indent_safely(&diff.unified_diff().to_string())
        );
    }
    let shown: Vec<String> = before.into_iter().chain(after).map(format_value).collect();
    format!("{head}   {}\n", shown.join(" -> "))
}

/// Escapes and indents each line, so that none passes for the line of a key.
pub(crate) fn indent_safely(text: &str) -> String {
    let lines = text.split_terminator('\n');
    lines
        .map(|line| format!("    {}\n", to_safe_line(line.as_bytes())))
        .collect()
}

/// Escapes control characters other than tabs, bidirectional overrides, and bytes that are not UTF-8.
pub(crate) fn to_safe_line(bytes: &[u8]) -> String {
    let mut line = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match u8::try_from(letter) {
                _ if letter == '\t' || !is_control(letter) => line.push(letter),
                Ok(byte) => line += &escape_bytes(&[byte]),
                Err(_) => line.extend(letter.escape_unicode()),
            }
        }
        line += &escape_bytes(chunk.invalid());
    }
    line
}

/// Formats a value on one line, in quotes if it would be ambiguous or partly invisible without.
pub(crate) fn format_value(value: &[u8]) -> String {
    let Ok(text) = str::from_utf8(value) else {
        return format!("(binary, {})", counted(value.len(), "byte", "bytes"));
    };
    let is_invisible = |letter: char| !letter.is_ascii_graphic() && letter.escape_debug().len() > 1;
    let needs_quotes = text.is_empty()
        || text.trim() != text
        || text.starts_with(['"', '('])
        || text.contains("->")
        || text.contains(is_invisible);
    if needs_quotes {
        format!("{text:?}")
    } else {
        text.to_owned()
    }
}
