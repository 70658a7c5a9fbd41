//! Keeps the last non-blank line of a health check's output, so that the status can show why the
//! check failed.

use oxetcd_base::yaml::report::escape_controls;

/// The length at which a line is cut, in bytes.
const LINE_BYTES_MAX: usize = 200;

/// The last non-blank line of a stream.
#[derive(Debug, Default)]
pub(crate) struct LastLine {
    /// The line's first bytes: up to [`LINE_BYTES_MAX`], plus one more to detect that the line is
    /// too long.
    bytes: Vec<u8>,
    has_ended: bool,
}

impl LastLine {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            if matches!(byte, b'\n' | b'\r') {
                self.has_ended = true;
            } else if byte.is_ascii_whitespace() && (self.has_ended || self.bytes.is_empty()) {
                // Skip leading whitespace, so that a blank line does not overwrite the stored line.
            } else if std::mem::take(&mut self.has_ended) {
                self.bytes.clear();
                self.bytes.push(byte);
            } else if self.bytes.len() <= LINE_BYTES_MAX {
                self.bytes.push(byte);
            }
        }
    }

    /// Returns the last non-blank line of the output, with its control characters escaped. Returns
    /// `None` if there is no such line.
    pub(crate) fn to_text(&self) -> Option<String> {
        let (shown, rest) = self.bytes.split_at(self.bytes.len().min(LINE_BYTES_MAX));
        let text = escape_controls(String::from_utf8_lossy(shown).trim_end());
        match rest {
            [] if text.is_empty() => None,
            [] => Some(text),
            // Trim replacement characters, because the truncation may have split a UTF-8 sequence.
            _ => Some(format!("{}...", text.trim_end_matches('\u{fffd}'))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_short_printable_text() {
        let long = format!("a{}", "ü".repeat(5000));
        let cut = format!("a{}...", "ü".repeat(99));
        for (output, expected) in [
            (&b""[..], None),
            (b" \n\t\n", None),
            (b"disk full", Some("disk full")),
            (b"checking\r\n  disk full \r\n \r\n", Some("disk full")),
            (b"10%\r99%\r", Some("99%")),
            (b"\x1b[31mred\0\xff\n", Some("\\u{1b}[31mred\\u{0}\u{fffd}")),
            (long.as_bytes(), Some(&cut)),
        ] {
            for size in [1, 4096] {
                let mut line = LastLine::default();
                output.chunks(size).for_each(|part| line.push(part));
                assert_eq!(line.to_text().as_deref(), expected);
            }
        }
    }
}
