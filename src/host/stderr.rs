//! Messages on stderr.
//!
//! `eprintln!` panics if stderr is closed or full. A command must not stop halfway for that: there is merely nobody to
//! tell.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::Write;

/// Print a line.
pub fn line(text: impl Display) {
    // See above.
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Print text without a line break at its end.
pub fn print(text: impl Display) {
    // See above.
    let _ = write!(std::io::stderr(), "{text}");
}

/// The text for a terminal: control characters other than line breaks and tabs as `\x1b`, since a value could otherwise
/// change what the terminal shows, or what is typed into it.
pub(crate) fn escape_controls(text: &str) -> Cow<'_, str> {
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
