//! Finds the lines that belong to a multi-line TOML string. Such a line is neither a comment nor a variable.

/// The delimiters of strings, the longest first.
const QUOTES: [&str; 4] = ["\"\"\"", "'''", "\"", "'"];

/// A scanner that reads the TOML lines of a file in order.
#[derive(Default)]
pub(super) struct StringTracker {
    /// The delimiter of the string that has begun and not ended.
    open: Option<&'static str>,
}

impl StringTracker {
    /// Returns whether the next line begins inside a string.
    pub(super) fn is_in_string(&self) -> bool {
        self.open.is_some()
    }

    pub(super) fn read_line(&mut self, line: &str) {
        if !line.contains('"') && !line.contains('\'') {
            return;
        }

        let mut rest = line.as_bytes();
        while let Some(&first) = rest.first() {
            let length = match self.open {
                None if first == b'#' => break,
                None => {
                    self.open = QUOTES
                        .into_iter()
                        .find(|quote| rest.starts_with(quote.as_bytes()));
                    self.open.map_or(1, str::len)
                }
                Some(quote) if first == b'\\' && quote.starts_with('"') => 2,
                Some(quote) if rest.starts_with(quote.as_bytes()) => {
                    self.open = None;
                    // Skip all adjacent quotes, because the content may end with one or two.
                    rest.iter().take_while(|byte| **byte == first).count()
                }
                Some(_) => 1,
            };
            rest = rest.get(length..).unwrap_or_default();
        }

        // The parser reports a single-line string that lacks its closing quote.
        if self.open.is_some_and(|quote| quote.len() == 1) {
            self.open = None;
        }
    }
}
