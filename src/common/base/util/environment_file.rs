//! The files of `EnvironmentFile=`, read as systemd reads them: see systemd.exec(5). Pure.
//!
//! A comment is never continued, as in systemd 254 and later.

use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    BeforeName,
    Comment,
    Name,
    /// After the `=` or a closing quote. Only here does a quote open, and blanks are skipped.
    BeforeValue,
    Unquoted,
    UnquotedEscape,
    SingleQuoted,
    DoubleQuoted,
    DoubleQuotedEscape,
}

/// systemd's reading of a file, byte by byte.
pub struct Reading<'a> {
    text: &'a str,
    /// The state before each byte, and at the end.
    pub states: Vec<State>,
    /// Whether each byte becomes part of a value.
    is_kept: Vec<bool>,
}

/// Returns the variables of a file, of which a later one overrides an earlier one.
pub fn parse(text: &str) -> BTreeMap<String, String> {
    assignments(text)
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// Returns the names and values of a file, in its order.
pub fn assignments(text: &str) -> impl Iterator<Item = (&str, String)> {
    let reading = Reading::new(text);
    let lines = reading.list_logical_lines().into_iter();
    lines.filter_map(move |line| reading.find_assignment(line))
}

/// Returns the lines of a file as they are written. One includes the lines that continue it.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = Reading::new(text).list_logical_lines().into_iter();
    lines.map(|line| text[line].trim_end_matches(['\r', '\n']))
}

/// Like [`lines`], for `/etc/environment`. Its main reader is PAM, for which an unclosed quote ends with its line.
pub fn pam_lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for line in text.lines() {
        match lines.last_mut() {
            Some(last) if last.ends_with('\\') && !is_comment(last) => last.extend(["\n", line]),
            _ => lines.push(line.to_owned()),
        }
    }
    lines
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with(['#', ';'])
}

impl<'a> Reading<'a> {
    pub fn new(text: &'a str) -> Self {
        let mut reading = Self {
            text,
            states: Vec::with_capacity(text.len() + 1),
            is_kept: vec![false; text.len()],
        };

        let mut state = State::BeforeName;
        for at in 0..text.len() {
            reading.states.push(state);
            (state, reading.is_kept[at]) = reading.step(state, at);
        }

        reading.states.push(state);
        if state == State::Unquoted {
            reading.trim_blanks(text.len());
        }
        reading
    }

    /// Returns what reaches a process of the bytes in `range`.
    pub fn deliver(&self, range: Range<usize>) -> Vec<u8> {
        let kept = range.filter(|at| self.is_kept[*at]);
        kept.map(|at| self.text.as_bytes()[at]).collect()
    }

    /// Returns each physical line, with the state before each of its bytes.
    pub fn list_lines(&self) -> impl Iterator<Item = (&'a str, &[State])> {
        let mut end = 0;
        self.text.split_inclusive('\n').map(move |line| {
            end += line.len();
            (line, &self.states[end - line.len()..end])
        })
    }

    /// Returns the range of each logical line, with its line break.
    fn list_logical_lines(&self) -> Vec<Range<usize>> {
        let mut ranges = Vec::new();
        let mut start = 0;

        for (at, _) in self.text.match_indices(['\n', '\r']) {
            if self.states[at + 1] == State::BeforeName && !self.text[at..].starts_with("\r\n") {
                ranges.push(start..at + 1);
                start = at + 1;
            }
        }

        if start < self.text.len() {
            ranges.push(start..self.text.len());
        }
        ranges
    }

    /// Returns the name and the value that a logical line assigns.
    fn find_assignment(&self, line: Range<usize>) -> Option<(&'a str, String)> {
        let begins_value = |at: &usize| self.states[at + 1] == State::BeforeValue;
        let equals_sign = line.clone().find(begins_value)?;

        let name = self.text[line.start..equals_sign].trim();
        Some((name, String::from_utf8(self.deliver(line)).ok()?))
    }

    /// Returns the next state, and whether the byte is kept.
    fn step(&mut self, state: State, at: usize) -> (State, bool) {
        use State::{
            BeforeName, BeforeValue, Comment, DoubleQuoted, DoubleQuotedEscape, Name, SingleQuoted,
            Unquoted, UnquotedEscape,
        };

        match (state, self.text.as_bytes()[at]) {
            (Unquoted, b'\n' | b'\r') => {
                self.trim_blanks(at);
                (BeforeName, false)
            }
            (BeforeName | Comment | Name | BeforeValue, b'\n' | b'\r') => (BeforeName, false),
            (BeforeName | BeforeValue, b' ' | b'\t') => (state, false),
            (BeforeName, b'#' | b';') | (Comment, _) => (Comment, false),
            (Name, b'=') | (SingleQuoted, b'\'') | (DoubleQuoted, b'"') => (BeforeValue, false),
            (BeforeName | Name, _) => (Name, false),

            (BeforeValue, b'\'') => (SingleQuoted, false),
            (BeforeValue, b'"') | (DoubleQuotedEscape, b'\n') => (DoubleQuoted, false),
            (BeforeValue | Unquoted, b'\\') => (UnquotedEscape, false),
            (UnquotedEscape, b'\n' | b'\r') => (Unquoted, false),
            (BeforeValue | Unquoted | UnquotedEscape, _) => (Unquoted, true),

            (SingleQuoted, _) => (SingleQuoted, true),
            (DoubleQuoted, b'\\') => (DoubleQuotedEscape, false),
            (DoubleQuoted, _) | (DoubleQuotedEscape, b'"' | b'\\' | b'`' | b'$') => {
                (DoubleQuoted, true)
            }
            (DoubleQuotedEscape, _) => {
                // The backslash stays before a character that needs no escape.
                self.is_kept[at - 1] = true;
                (DoubleQuoted, true)
            }
        }
    }

    /// Drops the unescaped blanks at the end of an unquoted value.
    fn trim_blanks(&mut self, end: usize) {
        for at in (0..end).rev() {
            if self.states[at] != State::Unquoted || !b" \t".contains(&self.text.as_bytes()[at]) {
                break;
            }
            self.is_kept[at] = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_those_of_systemd() {
        for (text, value) in [
            ("A=0\n A = 1 \r\n;A=2\n # B=3\nno\n", "1"),
            ("A=a,\\\n  B=b\n", "a,  B=b"),
            ("A=\"a\\\nb\\$\\n\nB=c\"", "ab$\\n\nB=c"),
            ("A='a\\\nb' \"c\" d'e' ; f", "a\\\nbcd'e' ; f"),
            ("A=a\\\\\nb", "a\\"),
        ] {
            assert_eq!(parse(text), [("A".into(), value.into())].into(), "{text}");
        }
        assert!(lines("A=a\\\nb\r\n\n; c").eq(["A=a\\\nb", "", "; c"]));
    }
}
