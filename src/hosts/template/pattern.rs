//! Glob patterns for keys. This module does no I/O.

use std::iter::Peekable;
use std::ops::RangeInclusive;
use std::str::Chars;

/// A pattern whose wildcards match within one component of a key.
pub(crate) struct Pattern(Vec<Term>);

#[derive(PartialEq)]
enum Term {
    Letter(char),
    AnyLetter,
    AnyText,
    Class {
        is_negated: bool,
        ranges: Vec<RangeInclusive<char>>,
    },
}

impl From<char> for Term {
    fn from(letter: char) -> Self {
        match letter {
            '*' => Self::AnyText,
            '?' => Self::AnyLetter,
            _ => Self::Letter(letter),
        }
    }
}

impl Term {
    fn matches(&self, letter: char) -> bool {
        match self {
            Self::Letter(expected) => *expected == letter,
            Self::AnyLetter | Self::AnyText => true,
            Self::Class { is_negated, ranges } => {
                ranges.iter().any(|range| range.contains(&letter)) != *is_negated
            }
        }
    }
}

impl Pattern {
    /// Parses a pattern with `*` and `?`.
    pub(crate) fn new(text: &str) -> Self {
        Self(text.chars().map(Term::from).collect())
    }

    /// Parses a pattern in the syntax of Go's `path.Match`: `*`, `?`, `[a-z]`, `[^a-z]` and `\`
    /// escapes. Returns `None` if the pattern is malformed.
    pub(crate) fn with_classes(text: &str) -> Option<Self> {
        let mut letters = text.chars().peekable();
        let mut terms = Vec::new();
        while let Some(letter) = letters.next() {
            terms.push(match letter {
                '\\' => Term::Letter(letters.next()?),
                '[' => parse_class(&mut letters)?,
                _ => Term::from(letter),
            });
        }
        Some(Self(terms))
    }

    /// Prefixes the pattern with `directory`, which is matched literally.
    pub(crate) fn below(self, directory: &str) -> Self {
        Self(directory.chars().map(Term::Letter).chain(self.0).collect())
    }

    /// Returns the text before the first wildcard.
    pub(crate) fn prefix(&self) -> String {
        let fixed = self.0.iter().map_while(|term| {
            let Term::Letter(letter) = term else {
                return None;
            };
            Some(letter)
        });
        fixed.collect()
    }

    /// Returns how many path components a matching key has.
    pub(crate) fn depth(&self) -> usize {
        self.components().count() - 1
    }

    /// Returns whether a key matches. The key must have [`Pattern::depth`] components.
    pub(crate) fn matches(&self, key: &str) -> bool {
        self.components()
            .zip(key.split('/'))
            .all(|(terms, part)| is_match(terms, part))
    }

    fn components(&self) -> impl Iterator<Item = &[Term]> {
        self.0.split(|term| *term == Term::Letter('/'))
    }
}

fn parse_class(letters: &mut Peekable<Chars<'_>>) -> Option<Term> {
    let bound = |letters: &mut Peekable<Chars<'_>>| match letters.next()? {
        '-' | ']' => None,
        '\\' => letters.next(),
        letter => Some(letter),
    };

    let is_negated = letters.next_if_eq(&'^').is_some();
    let mut ranges = Vec::new();
    while ranges.is_empty() || letters.next_if_eq(&']').is_none() {
        let low = bound(letters)?;
        let high = if letters.next_if_eq(&'-').is_some() {
            bound(letters)?
        } else {
            low
        };
        ranges.push(low..=high);
    }
    Some(Term::Class { is_negated, ranges })
}

fn is_match(mut terms: &[Term], mut text: &str) -> bool {
    // The position to backtrack to after a mismatch. Resuming there makes the last `*` match one
    // more character.
    let mut retry = None;
    while let Some(letter) = text.chars().next() {
        let after = &text[letter.len_utf8()..];
        match (terms, retry) {
            ([Term::AnyText, rest @ ..], _) => {
                retry = Some((terms, after));
                terms = rest;
            }
            ([term, rest @ ..], _) if term.matches(letter) => {
                terms = rest;
                text = after;
            }
            (_, Some(retry)) => (terms, text) = retry,
            (_, None) => return false,
        }
    }

    terms.iter().all(|term| *term == Term::AnyText)
}
