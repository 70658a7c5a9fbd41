//! Messages on stderr.
//!
//! `eprintln!` panics if stderr is closed or full. A command must not stop halfway for that: there is merely nobody to
//! tell.

use std::fmt::Display;
use std::io::Write;

use oxetcd_base::util::escape::escape_controls;

use super::client_name::adapt_message;

/// Prints a line. Escapes its control characters, because a message may quote a key or a name.
pub fn line(text: impl Display) {
    print(format_args!("{}\n", escape_controls(&text.to_string())));
}

/// Prints text as it is, without a line break at its end.
pub fn print(text: impl Display) {
    // See above.
    let _ = std::io::stderr().write_all(adapt_message(&text.to_string()).as_bytes());
}
