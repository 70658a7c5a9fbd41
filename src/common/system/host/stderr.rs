//! Messages on stderr.
//!
//! `eprintln!` panics if stderr is closed or full. A command must not stop halfway for that: there is merely nobody to
//! tell.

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
