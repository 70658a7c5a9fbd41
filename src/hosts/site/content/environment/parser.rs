//! Follows systemd's reading of an `EnvironmentFile`, byte by byte.
//!
//! Versions 252 and 257 agree, except that 252 continues a comment after a backslash.

use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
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

pub(super) struct Reading<'a> {
    bytes: &'a [u8],
    /// The state before each byte, and at the end.
    pub(super) states: Vec<State>,
    /// Whether each byte becomes part of a value.
    is_kept: Vec<bool>,
}

impl<'a> Reading<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let bytes = text.as_bytes();
        let mut reading = Self {
            bytes,
            states: Vec::with_capacity(bytes.len() + 1),
            is_kept: vec![false; bytes.len()],
        };

        let mut state = State::BeforeName;
        for at in 0..bytes.len() {
            reading.states.push(state);
            (state, reading.is_kept[at]) = reading.step(state, at);
        }

        reading.states.push(state);
        if state == State::Unquoted {
            reading.trim_blanks(bytes.len());
        }
        reading
    }

    /// Returns what reaches a process of the bytes in `range`.
    pub(super) fn deliver(&self, range: Range<usize>) -> Vec<u8> {
        let kept = range.filter(|at| self.is_kept[*at]);
        kept.map(|at| self.bytes[at]).collect()
    }

    /// Returns the next state, and whether the byte is kept.
    fn step(&mut self, state: State, at: usize) -> (State, bool) {
        use State::{
            BeforeName, BeforeValue, Comment, DoubleQuoted, DoubleQuotedEscape, Name, SingleQuoted,
            Unquoted, UnquotedEscape,
        };

        match (state, self.bytes[at]) {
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
            if self.states[at] != State::Unquoted || !b" \t".contains(&self.bytes[at]) {
                break;
            }
            self.is_kept[at] = false;
        }
    }
}
