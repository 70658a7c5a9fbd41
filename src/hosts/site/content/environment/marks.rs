//! Finds a secret that the reader of an environment file would alter.
//!
//! The template is rendered once more, with marks around each secret. The marks show where the secret has gone, through
//! whatever variables and filters, and whether `quote` or `to_json` has encoded it. Some filters destroy the marks.
//! The result of `urlencode` or `b64encode` needs no quotes. For `split` or `b64decode`, `tags` checks the result.

use std::ops::Range;

use oxetcd_base::util::environment_file::{Reading, State};

use super::readers::Reader;

// The marks are noncharacters, which systemd accepts in no environment file.
pub(super) const OPEN: char = '\u{fdd0}';
pub(super) const BODY: char = '\u{fdd1}';
pub(super) const CLOSE: char = '\u{fdd2}';

// The marks outside a secret's leading and trailing blanks are white space too, so that `trim` removes them.
const LEADING_EDGE: char = '\u{1680}';
const TRAILING_EDGE: char = '\u{2006}';

/// An apostrophe as `quote` writes it. Each opening mark has an apostrophe, which so reveals that filter.
pub(crate) const QUOTED_APOSTROPHE: &str = r#"'"'"'"#;

/// The texts that have been marked, each with the name of its secret.
#[derive(Default)]
pub(crate) struct Marks(Vec<(String, String)>);

/// A secret that does not arrive as it is.
pub(crate) struct Alteration<'m> {
    /// The name of the secret, or the tag that has printed it.
    pub(crate) origin: &'m str,
    /// The rendered line, up to the secret.
    pub(crate) line_start: String,
    /// The remedy, in which `SECRET` stands for the secret's name.
    pub(crate) remedy: &'static str,
}

/// One occurrence of a marked text in a file.
pub(super) struct Span {
    /// The position in [`Marks`], or among the tags.
    pub(super) number: usize,
    /// The text without its leading and trailing blanks.
    pub(super) body: Range<usize>,
    /// The text with those blanks, as far as the template prints them.
    pub(super) whole: Range<usize>,
    pub(super) is_quoted: bool,
    pub(super) is_json: bool,
}

impl Marks {
    /// Returns `text` with marks, unless it is safe in every place.
    pub(crate) fn add(&mut self, secret: &str, text: &str) -> String {
        // These are the characters that `quote` leaves alone. Marks would make it add quotes.
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_@%+=:,./-".contains(&byte);
        if !text.is_empty() && text.bytes().all(is_plain) {
            return text.to_owned();
        }

        let (leading, rest) = text.split_at(text.len() - text.trim_ascii_start().len());
        let (body, trailing) = rest.split_at(rest.trim_ascii_end().len());
        let mut marked = format!(
            "{leading}{OPEN}'{}{BODY}{body}{CLOSE}{trailing}",
            self.0.len()
        );
        if !leading.is_empty() {
            marked.insert(0, LEADING_EDGE);
        }
        if !trailing.is_empty() {
            marked.push(TRAILING_EDGE);
        }

        self.0.push((secret.to_owned(), body.to_owned()));
        marked
    }

    /// Returns the first alteration in a file, which has been rendered as `marked` and as `real`.
    /// An open quote would make all later secrets look altered too.
    pub(crate) fn find_alteration(
        &self,
        reader: Reader,
        marked: &str,
        real: &str,
    ) -> Option<Alteration<'_>> {
        let (text, spans) = remove_marks(marked, self.0.len());
        let reading = Reading::new(&text);

        spans.iter().find_map(|span| {
            let (secret, body) = &self.0[span.number];
            span.find_alteration(reader, &text, &reading, secret, body, real)
        })
    }

    /// Returns whether `value` has the whole text of a marked secret.
    pub(super) fn has_text_in(&self, value: &[u8]) -> bool {
        let value = String::from_utf8_lossy(value);
        self.0
            .iter()
            .any(|(_, body)| !body.is_empty() && value.contains(body.as_str()))
    }
}

/// Returns the text without marks, and the places that they have enclosed. The valid numbers are below `count`.
pub(super) fn remove_marks(marked: &str, count: usize) -> (String, Vec<Span>) {
    let mut text = String::new();
    let mut spans: Vec<Span> = Vec::new();
    let mut open = None;
    let mut leading_edge = None;

    let mut rest = marked;
    while let Some((letter, is_json, after)) = split_letter(rest) {
        rest = after;
        let here = text.len();

        if letter == OPEN {
            let (label, after) = split_label(rest);
            rest = after;
            let digits = label.trim_start_matches(|sign: char| !sign.is_ascii_digit());
            let start = leading_edge.take().unwrap_or(here);
            open = digits.parse().ok().map(|number| Span {
                number,
                body: here..here,
                whole: start..here,
                is_quoted: label.starts_with(QUOTED_APOSTROPHE),
                is_json,
            });
        } else if letter == CLOSE {
            if let Some(mut span) = open.take().filter(|span| span.number < count) {
                (span.body.end, span.whole.end) = (here, here);
                spans.push(span);
            }
        } else if letter == LEADING_EDGE && open.is_none() {
            leading_edge = Some(here);
        } else if letter == TRAILING_EDGE
            && open.is_none()
            && let Some(span) = spans.last_mut()
        {
            span.whole.end = here;
        } else {
            text.push(letter);
        }
    }
    (text, spans)
}

impl Span {
    /// Returns the alteration if `reader` does not get `body` from this part of `text`.
    pub(super) fn find_alteration<'m>(
        &self,
        reader: Reader,
        text: &str,
        reading: &Reading<'_>,
        origin: &'m str,
        body: &str,
        real: &str,
    ) -> Option<Alteration<'m>> {
        let line_start = text[..self.whole.start].rsplit('\n').next()?;
        let remedy = match reader {
            Reader::Systemd | Reader::Guessed => {
                self.check_for_systemd(text, reading, body, line_start)
            }
            Reader::Podman => self.check_for_podman(text, line_start),
        }?;

        // The marks can change what a filter does, so require the passage in the real file too.
        // Include all following white space, or a blank line could stand in for the secret's own line break.
        let mut after = text[self.whole.end..].trim_ascii_start().chars();
        after.next();
        let passage = &text[self.whole.start..text.len() - after.as_str().len()];
        real.contains(passage).then(|| Alteration {
            origin,
            line_start: line_start.to_owned(),
            remedy,
        })
    }

    /// Returns the remedy if systemd alters the secret, whose text without outer blanks is `body`.
    fn check_for_systemd(
        &self,
        text: &str,
        reading: &Reading<'_>,
        body: &str,
        line_start: &str,
    ) -> Option<&'static str> {
        let state = reading.states[self.whole.start];
        if matches!(state, State::BeforeName | State::Name | State::Comment) {
            // The secret is no value, but has whole assignments.
            return None;
        }

        // A unit that expands `$OPTIONS` splits it into words, and removes the quotes then.
        let (_, value_start) = line_start.split_once('=').unwrap_or_default();
        let has_options = value_start.trim_start_matches('"').starts_with('-');
        if self.is_quoted && state == State::SingleQuoted {
            return None;
        }
        if self.is_quoted && !has_options {
            return Some(
                "systemd removes quotes only around the whole value; apply `quote` to all of it, as in NAME={{ ('user:' ~ SECRET) | quote }}",
            );
        }

        // A template may change a secret on purpose, but systemd does not decode the escapes of JSON.
        let relies_on_json = self.is_json && state == State::DoubleQuoted;
        let is_verbatim = |range: Range<usize>| {
            let written = &text[range.clone()];
            let has_json_escape = relies_on_json && written.contains('\\');
            reading.deliver(range) == written.as_bytes() && !has_json_escape
        };
        let keeps = |blanks: Range<usize>| blanks.is_empty() || is_verbatim(blanks);

        let has_body =
            reading.deliver(self.body.clone()) == body.as_bytes() || is_verbatim(self.body.clone());
        if !has_body {
            return Some("write NAME={{ SECRET | quote }}, without other quotes");
        }
        if !keeps(self.whole.start..self.body.start) || !keeps(self.body.end..self.whole.end) {
            return Some(
                "it begins or ends with white space; write NAME={{ SECRET | quote }} to keep that, or NAME={{ SECRET | trim | quote }}",
            );
        }
        None
    }

    fn check_for_podman(&self, text: &str, line_start: &str) -> Option<&'static str> {
        let (_, value_start) = line_start.split_once('=')?;
        let whole = &text[self.whole.clone()];

        if whole.contains('\n') || whole.ends_with('\r') {
            Some(
                "a value cannot have a line break; remove a final one with `trim`, or mount the secret as a file",
            )
        } else if self.is_quoted && value_start.starts_with('\'') {
            Some("quotes become part of the value; write NAME={{ SECRET }}")
        } else {
            None
        }
    }
}

/// Splits off the first character. If it is a mark that `to_json` has escaped, it is decoded, and the flag is true.
fn split_letter(text: &str) -> Option<(char, bool, &str)> {
    if let Some(escape) = text.strip_prefix("\\u") {
        for mark in [OPEN, BODY, CLOSE, LEADING_EDGE, TRAILING_EDGE] {
            if let Some(rest) = escape.strip_prefix(&format!("{:04x}", u32::from(mark))) {
                return Some((mark, true, rest));
            }
        }
    }
    let mut letters = text.chars();
    Some((letters.next()?, false, letters.as_str()))
}

/// Splits the text after an opening mark into that mark's label and the rest.
fn split_label(text: &str) -> (&str, &str) {
    let mut rest = text;
    while let Some((letter, _, after)) = split_letter(rest) {
        if letter == BODY {
            return (&text[..text.len() - rest.len()], after);
        }
        rest = after;
    }
    ("", text)
}

#[cfg(test)]
mod tests {
    use super::{Marks, Reader};

    #[test]
    fn a_line_break_that_only_the_marks_have_kept_is_no_alteration() {
        let mut marks = Marks::default();
        let marked = format!("A={}\n\n#\n", marks.add("key", "word\n"));
        let is_altered = |real| {
            marks
                .find_alteration(Reader::Systemd, &marked, real)
                .is_some()
        };

        assert!(is_altered("A=word\n\n\n#\n"));
        assert!(!is_altered("A=word\n\n#\n"));
    }
}
