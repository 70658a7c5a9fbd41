//! The escaping of control characters and of bytes that are no text.

use std::borrow::Cow;

use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// Escapes control characters other than line breaks and tabs as `\x1b`, since a value could otherwise
/// change what the terminal shows, or what is typed into it.
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    let is_escaped = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
    if !text.contains(is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_escaped(c) {
            escaped.push_str(&format!("\\x{:02x}", u32::from(c)))
        } else {
            escaped.push(c)
        }
    }
    Cow::Owned(escaped)
}

/// Writes each byte as `\xNN`.
pub fn escape_bytes(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect()
}

/// Quotes bytes as Go's `%q` does.
pub fn quote_go(bytes: &[u8]) -> String {
    let mut quoted = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            let code = u32::from(c);
            match c {
                '"' | '\\' => quoted.extend(['\\', c]),
                '\x07'..='\r' => quoted.extend(['\\', char::from(b"abtnvfr"[code as usize - 7])]),
                ' '..='~' => quoted.push(c),
                _ if c.is_ascii() => quoted += &format!("\\x{code:02x}"),
                _ if is_printable(c) => quoted.push(c),
                ..='\u{ffff}' => quoted += &format!("\\u{code:04x}"),
                _ => quoted += &format!("\\U{code:08x}"),
            }
        }
        quoted += &escape_bytes(chunk.invalid());
    }
    quoted + "\""
}

/// Returns whether Go's `%q` and Python's `repr` count `letter` as printable, and so need no code for it.
pub fn is_printable(letter: char) -> bool {
    let group = letter.general_category_group();
    letter == ' '
        || !matches!(
            group,
            GeneralCategoryGroup::Other | GeneralCategoryGroup::Separator
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_characters_are_those_of_python() {
        assert!(
            " ~ü\u{301}\u{115f}\u{fe0f}\u{fffd}😀"
                .chars()
                .all(is_printable)
        );
        assert!(
            !"\n\x7f\u{a0}\u{ad}\u{200b}\u{2028}\u{e000}\u{e0001}"
                .chars()
                .any(is_printable)
        );
    }
}
