//! Parses unit files and drop-ins as systemd does: see systemd.syntax(7). This module does no I/O.

use std::str::Chars;

use super::user_file::BOM;

/// A line that is neither empty nor a comment, joined with the lines that continue it.
pub struct Line {
    /// The number of its first physical line.
    pub number: usize,
    /// The section that the line opens or belongs to. It is empty without a valid header.
    pub section: String,
    pub text: String,
}

/// An assignment in a unit file.
pub struct Directive {
    pub line: usize,
    pub section: String,
    pub name: String,
    pub value: String,
}

/// A word of a command, or of a list such as `Environment=`.
pub struct Word<'a> {
    /// The word with its quotes and escapes.
    pub written: &'a str,
    /// The decoded word, or `None` if it has an invalid escape or an open quote.
    pub text: Option<String>,
    pub has_open_quote: bool,
}

impl Line {
    pub fn is_header(&self) -> bool {
        self.text.starts_with('[')
    }

    /// Returns whether the line is meant for another program, so that systemd skips it silently.
    pub fn is_extension(&self) -> bool {
        self.section.starts_with("X-") || self.text.starts_with("X-")
    }

    pub fn to_directive(&self) -> Option<Directive> {
        if self.is_header() || self.is_extension() {
            return None;
        }

        let (name, value) = self.text.split_once('=')?;
        Some(Directive {
            line: self.number,
            section: self.section.clone(),
            name: name.trim_ascii().to_owned(),
            value: value.trim_ascii().to_owned(),
        })
    }
}

/// Lists the assignments of all sections, except those for other programs.
pub fn list_directives(text: &str) -> Vec<Directive> {
    let lines = list_lines(text);
    lines.iter().filter_map(Line::to_directive).collect()
}

pub fn list_lines(text: &str) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut section = String::new();

    for (number, joined) in join_lines(text) {
        let text = joined.trim_ascii();
        if let Some(header) = text.strip_prefix('[') {
            section = String::from(header.strip_suffix(']').unwrap_or_default());
        }
        if !text.is_empty() {
            lines.push(Line {
                number,
                section: section.clone(),
                text: text.to_owned(),
            });
        }
    }
    lines
}

/// Drops comments, and joins continued lines. Each result has the number of its first line.
fn join_lines(text: &str) -> Vec<(usize, String)> {
    let mut joined = Vec::new();
    let mut pending = None;

    // systemd skips the byte order mark of UTF-8, and reads no other encoding.
    for (number, physical) in (1..).zip(text.trim_start_matches(BOM).lines()) {
        // systemd also ends a line at a lone CR. The numbers count only LF, as in other diagnostics.
        for line in physical.split('\r') {
            if line.trim_ascii_start().starts_with(['#', ';']) {
                continue;
            }
            let (_, whole) = pending.get_or_insert((number, String::new()));
            whole.push_str(line);

            let backslashes = line.len() - line.trim_end_matches('\\').len();
            if backslashes % 2 == 1 {
                whole.pop();
                whole.push(' ');
            } else {
                joined.extend(pending.take());
            }
        }
    }

    joined.extend(pending);
    joined
}

/// Splits a value at the white space outside quotes.
pub fn split_words(value: &str) -> Vec<Word<'_>> {
    let mut words = Vec::new();
    let mut rest = value.trim_ascii_start();
    while !rest.is_empty() {
        let word = read_word(rest);
        rest = rest[word.written.len()..].trim_ascii_start();
        words.push(word);
    }
    words
}

/// Returns the decoded words of a value, without the invalid ones.
pub fn decode_words(value: &str) -> Vec<String> {
    let words = split_words(value).into_iter();
    words.filter_map(|word| word.text).collect()
}

/// Reads the word with which `text` begins.
fn read_word(text: &str) -> Word<'_> {
    let mut letters = text.chars();
    let mut bytes = Vec::new();
    let mut quote = None;
    let mut has_valid_escapes = true;
    let mut length = 0;

    while let Some(letter) = letters.next() {
        match letter {
            '\\' => match unescape(&mut letters) {
                Some(decoded) => bytes.extend(decoded),
                None => has_valid_escapes = false,
            },
            _ if quote == Some(letter) => quote = None,
            '"' | '\'' if quote.is_none() => quote = Some(letter),
            _ if letter.is_ascii_whitespace() && quote.is_none() => break,
            _ => bytes.extend(letter.encode_utf8(&mut [0; 4]).bytes()),
        }
        length = text.len() - letters.as_str().len();
    }

    let is_valid = has_valid_escapes && quote.is_none();
    let decoded = String::from_utf8(bytes).ok();
    Word {
        written: &text[..length],
        text: if is_valid { decoded } else { None },
        has_open_quote: quote.is_some(),
    }
}

/// Decodes an escape after its backslash. Returns `None` if it is invalid.
fn unescape(letters: &mut Chars<'_>) -> Option<Vec<u8>> {
    let letter = letters.next()?;
    let code = match letter {
        'a' => 0x07,
        'b' => 0x08,
        't' => 0x09,
        'n' => 0x0a,
        'v' => 0x0b,
        'f' => 0x0c,
        'r' => 0x0d,
        's' => 0x20,
        '\\' | '"' | '\'' => u32::from(letter),
        '0'..='7' => letter.to_digit(8)? * 0o100 + read_number(letters, 2, 8)?,
        'x' => read_number(letters, 2, 16)?,
        'u' => read_number(letters, 4, 16)?,
        'U' => read_number(letters, 8, 16)?,
        _ => return None,
    };

    match letter {
        _ if code == 0 => None,
        'u' | 'U' => Some(char::from_u32(code)?.to_string().into_bytes()),
        _ => Some(vec![u8::try_from(code).ok()?]),
    }
}

/// Reads a number of `length` digits. Consumes nothing else, because a quote may follow too early.
fn read_number(letters: &mut Chars<'_>, length: usize, radix: u32) -> Option<u32> {
    let (digits, rest) = letters.as_str().split_at_checked(length)?;
    if !digits.chars().all(|digit| digit.is_digit(radix)) {
        return None;
    }

    *letters = rest.chars();
    u32::from_str_radix(digits, radix).ok()
}

/// Expands the specifiers of a text. Returns `None` if `specifier` does not know one of them.
pub fn expand(text: &str, specifier: impl Fn(char) -> Option<String>) -> Option<String> {
    let mut expanded = String::new();
    let mut letters = text.chars();

    while let Some(letter) = letters.next() {
        if letter != '%' {
            expanded.push(letter);
            continue;
        }
        match letters.next() {
            Some('%') | None => expanded.push('%'),
            Some(name) => expanded.push_str(&specifier(name)?),
        }
    }
    Some(expanded)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results are those that `SYSTEMD_LOG_LEVEL=debug systemd-analyze verify` prints in version 252.
    #[test]
    fn lines_are_read_as_by_systemd() {
        for (lines, expected) in [
            ("Environment=A=1\rEnvironment=B=2\r\n", "A=1 B=2"),
            ("Environment=C=1 \\\r\n D=2\n", "C=1 D=2"),
            ("Environment=F=1 \"G=open\n", "F=1"),
            (
                "Environment=H=a\\\\\nEnvironment=I=1 \\\n\nL=2",
                "H=a\\ I=1",
            ),
            ("Environment=M=a\u{a0}\n\u{a0}Environment=N=1", "M=a\u{a0}"),
            ("#x\rEnvironment=R=1\nEnvironment=S=1\\", "R=1 S=1"),
        ] {
            let mut variables = Vec::new();
            for directive in list_directives(&format!("\u{feff}[Service]\n{lines}")) {
                if directive.section == "Service" && directive.name == "Environment" {
                    variables.extend(decode_words(&directive.value));
                }
            }
            assert_eq!(variables.join(" "), expected, "{lines:?}");
        }
    }

    #[test]
    fn an_incomplete_escape_does_not_hide_the_closing_quote() {
        let words = split_words(r"sed 's/a/\1' b");
        assert!(
            words
                .iter()
                .map(|word| word.written)
                .eq(["sed", r"'s/a/\1'", "b"])
        );
        assert!(words.iter().all(|word| !word.has_open_quote));
    }
}
