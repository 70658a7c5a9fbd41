//! The escaping of text that may be printed on a terminal.

use std::borrow::Cow;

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
