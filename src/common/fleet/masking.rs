//! Masks a site's secrets in the output of commands, also where a template or a program has quoted them.
//!
//! Shells, JSON, YAML, HTML and URLs all leave ASCII letters and digits alone, and escape other
//! characters one by one. So a secret is matched character by character, each in any of its spellings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::Value;

const MASK: &str = "***";

/// The length of the shortest text that is masked. Shorter texts also occur by chance.
const MASKED_BYTES_MIN: usize = 4;

/// The most quotes and backslashes before an escaped character. An apostrophe has seven once it is
/// quoted for a shell and then for JSON.
const ESCAPES_MAX: usize = 12;

/// The characters at which a secret is split. No masked text spans one, so output may be cut there.
pub const LINE_BREAKS: [char; 2] = ['\n', '\r'];

/// The texts that must not be shown.
#[derive(Clone, Default)]
pub struct Secrets {
    lines: BTreeSet<String>,
    /// The spellings of each character of `lines` that may be escaped.
    spellings: BTreeMap<char, Vec<String>>,
    /// The keys from which the texts come, as far as [`Self::add_key`] has named them.
    keys: BTreeSet<String>,
}

impl Secrets {
    /// Adds each text and integer in `json`, the value of a secret's key.
    pub fn add_stored(&mut self, json: &[u8]) {
        let mut values = Vec::from_iter(serde_json::from_slice::<Value>(json).ok());

        while let Some(value) = values.pop() {
            if let Some(text) = value["text"].as_str().or(value["integer"].as_str()) {
                self.add_text(text);
            } else if let Some(items) = value["list"].as_array() {
                values.extend_from_slice(items);
            } else if let Some(pairs) = value["map"].as_array() {
                values.extend(pairs.iter().map(|pair| pair[1].clone()));
            }
        }
    }

    /// Adds all secrets of `other`.
    pub fn merge(&mut self, other: &Self) {
        for line in &other.lines {
            self.add_text(line);
        }
        self.keys.extend(other.keys.iter().cloned());
    }

    /// Records that the value of `key` is among the secrets.
    pub fn add_key(&mut self, key: &str) {
        self.keys.insert(key.to_owned());
    }

    pub fn list_keys(&self) -> Vec<String> {
        self.keys.iter().cloned().collect()
    }

    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Returns `text` with `***` in place of each secret. Mask a text before you shorten it, because
    /// a part of a secret is not recognized.
    pub fn mask(&self, text: &str) -> String {
        let mut masked = String::with_capacity(text.len());
        let mut hidden_until = 0;

        // Also search within a match, because two secrets may overlap.
        for (start, letter) in text.char_indices() {
            let rest = &text.as_bytes()[start..];
            let lengths = self
                .lines
                .iter()
                .filter_map(|line| self.measure_match(line, rest));

            match lengths.max() {
                Some(length) => {
                    if start >= hidden_until {
                        masked.push_str(MASK);
                    }
                    hidden_until = hidden_until.max(start + length);
                }
                None if start >= hidden_until => masked.push(letter),
                None => {}
            }
        }
        masked
    }

    /// Adds each line of `text`.
    pub fn add_text(&mut self, text: &str) {
        for line in text.split(LINE_BREAKS).map(str::trim) {
            if line.len() < MASKED_BYTES_MIN || !self.lines.insert(line.to_owned()) {
                continue;
            }
            for letter in line
                .chars()
                .filter(|letter| !letter.is_ascii_alphanumeric())
            {
                self.spellings
                    .entry(letter)
                    .or_insert_with(|| list_spellings(letter));
            }
        }
    }

    /// Returns the length of the longest spelling of `secret` with which `text` begins.
    fn measure_match(&self, secret: &str, text: &[u8]) -> Option<usize> {
        // Most positions fail here, before anything is allocated.
        let first = secret.as_bytes().first()?;
        if first.is_ascii_alphanumeric() && text.first() != Some(first) {
            return None;
        }

        // Follow all readings at once, because a backslash may be an escape or a part of the secret.
        let mut ends = BTreeSet::from([0]);
        for letter in secret.chars() {
            let mut next = BTreeSet::new();
            for end in ends {
                let lengths = self.measure_spellings(letter, &text[end..]);
                next.extend(lengths.into_iter().map(|length| end + length));
            }
            if next.is_empty() {
                return None;
            }
            ends = next;
        }
        ends.pop_last()
    }

    /// Returns the length of each spelling of `letter` with which `text` begins.
    fn measure_spellings(&self, letter: char, text: &[u8]) -> Vec<usize> {
        let Some(spellings) = self.spellings.get(&letter) else {
            let is_same = text.first().is_some_and(|byte| char::from(*byte) == letter);
            return if is_same { vec![1] } else { Vec::new() };
        };

        let escapes = text.iter().take(ESCAPES_MAX);
        let escapes = escapes.take_while(|byte| b"\\'\"".contains(byte)).count();

        let mut lengths = Vec::new();
        for skipped in 0..=escapes {
            for spelling in spellings {
                let end = skipped + spelling.len();
                let found = text.get(skipped..end).unwrap_or_default();
                // Ignore the case, in which the hexadecimal digits of encoders differ.
                if found.eq_ignore_ascii_case(spelling.as_bytes()) {
                    lengths.push(end);
                }
            }
        }
        lengths
    }
}

/// Omits the secrets, so that they cannot reach a log.
impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}

fn list_spellings(letter: char) -> Vec<String> {
    let plain = letter.to_string();
    let code = u32::from(letter);
    let encode_bytes =
        |mark: &str| String::from_iter(plain.bytes().map(|byte| format!("{mark}{byte:02x}")));
    let mut units = [0; 2];
    let units = letter.encode_utf16(&mut units).iter();

    let mut spellings = vec![
        encode_bytes("%"),
        encode_bytes("\\x"),
        units.map(|unit| format!("\\u{unit:04x}")).collect(),
        format!("&#{code};"),
        format!("&#x{code:x};"),
        plain,
    ];

    let special = match letter {
        ' ' => Some("+"),
        '\t' => Some("\\t"),
        '%' => Some("%%"),
        '$' => Some("$$"),
        '&' => Some("&amp;"),
        '<' => Some("&lt;"),
        '>' => Some("&gt;"),
        '"' => Some("&quot;"),
        _ => None,
    };
    spellings.extend(special.map(str::to_owned));
    spellings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mask(secrets: &[&str], text: &str) -> String {
        let mut known = Secrets::default();
        secrets.iter().for_each(|secret| known.add_text(secret));
        known.mask(text)
    }

    #[test]
    fn a_secret_is_masked_in_each_form() {
        let secret = "it's \"a/b\\c\" 5%\u{e9}\u{1f511}z";
        for form in [
            secret,
            // Python's shlex.quote, and a shell's trace.
            "it'\"'\"'s \"a/b\\c\" 5%\u{e9}\u{1f511}z",
            "it'\\''s \"a/b\\c\" 5%\u{e9}\u{1f511}z",
            // SQL and YAML, and a unit file.
            "it''s \"a/b\\c\" 5%\u{e9}\u{1f511}z",
            "it's \\\"a/b\\\\c\\\" 5%%\u{e9}\u{1f511}z",
            // JSON, also of the shell's form.
            r#"it's \"a\/b\\c\" 5%\u00e9\ud83d\udd11z"#,
            r#"it'\"'\"'s \"a/b\\c\" 5%\u00E9\uD83D\uDD11z"#,
            // A URL's path, and its query.
            "it%27s%20%22a/b%5Cc%22%205%25%C3%A9%F0%9F%94%91z",
            "it%27s+%22a%2fb%5cc%22+5%25%c3%a9%f0%9f%94%91z",
            "it&#39;s &quot;a/b\\c&#34; 5%\u{e9}\u{1f511}z",
        ] {
            assert_eq!(
                mask(&[secret], &format!("key={form};")),
                "key=***;",
                "{form}"
            );
        }
    }

    #[test]
    fn other_text_stays() {
        assert_eq!(
            mask(&["pass-word", "abc"], "password PASS-WORD abc"),
            "password PASS-WORD abc"
        );
    }

    #[test]
    fn overlapping_secrets_leave_no_part() {
        assert_eq!(mask(&["abcdef", "efghij"], "<abcdefghij>"), "<***>");
    }

    #[test]
    fn each_line_of_each_item_is_masked_but_no_name() {
        let mut secrets = Secrets::default();
        secrets.add_stored(
            br#"{"map":[[{"text":"user"},{"list":[{"text":"line one\n line two"},{"integer":"12345"}]}]]}"#,
        );
        assert_eq!(
            secrets.mask(r"user: line one\n line two, 12345"),
            r"user: ***\n ***, ***"
        );
    }
}
