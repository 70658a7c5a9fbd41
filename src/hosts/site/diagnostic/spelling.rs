//! Decides whether a name is a typing error. The rule is stricter than that for suggestions, because it refuses sites.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// The length from which one edit rarely gives another word.
const LETTERS_MIN: usize = 5;

const ABBREVIATION_LETTERS_MAX: usize = 3;

/// The number of leading letters by which [`KnownNames`] finds a name. It bounds the cost of a very long name.
const INDEXED_LETTERS_MAX: usize = 64;

/// A set of names that finds the intended ones for a misspelling, without a comparison with each.
pub(crate) struct KnownNames<'a> {
    names: &'a BTreeSet<&'a str>,
    /// The names that have each result of [`list_variants`]. It is built by the first search.
    by_variant: OnceCell<BTreeMap<String, Vec<&'a str>>>,
}

impl<'a> KnownNames<'a> {
    pub(crate) fn new(names: &'a BTreeSet<&'a str>) -> Self {
        Self {
            names,
            by_variant: OnceCell::new(),
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// Returns the names of which `written` is a misspelling.
    pub(crate) fn find_meant(&self, written: &str) -> BTreeSet<&'a str> {
        let by_variant = self.by_variant.get_or_init(|| {
            let mut index: BTreeMap<String, Vec<&str>> = BTreeMap::new();
            for name in self.names {
                for variant in list_variants(name) {
                    index.entry(variant).or_default().push(name);
                }
            }
            index
        });

        let variants = list_variants(written);
        let candidates = variants.filter_map(|variant| by_variant.get(&variant));
        candidates
            .flatten()
            .copied()
            .filter(|meant| is_misspelling(written, meant))
            .collect()
    }
}

/// Lists a normalized name, and that name without each of its letters. Two names share one of these variants if they
/// differ in one letter, or in the order of two adjacent letters.
fn list_variants(name: &str) -> impl Iterator<Item = String> {
    let letters = Vec::from_iter(normalize(name).chars());
    (0..=letters.len().min(INDEXED_LETTERS_MAX)).map(move |omitted| {
        let following = letters.iter().skip(omitted + 1);
        let kept = letters[..omitted].iter().chain(following);
        kept.take(INDEXED_LETTERS_MAX).collect()
    })
}

fn normalize(name: &str) -> String {
    name.to_lowercase().replace(['-', '_'], "")
}

/// Returns whether `written` differs from `meant` only in case and separators, or also in one letter.
pub(crate) fn is_misspelling(written: &str, meant: &str) -> bool {
    if written == meant || written.len().abs_diff(meant.len()) > 2 {
        return false;
    }

    // Names such as `server1` and `server2`, or `zone_a` and `zone_b`, belong to a series.
    let has_same_digits = written
        .matches(char::is_numeric)
        .eq(meant.matches(char::is_numeric));
    let has_single_letter = written.split('_').any(|word| word.len() == 1);
    if !has_same_digits || has_single_letter {
        return false;
    }

    let mut words = written.split('_').zip(meant.split('_'));
    if words.any(|(left, right)| is_other_abbreviation(left, right)) {
        return false;
    }

    let [written, meant] = [written, meant].map(normalize);
    written == meant || (meant.len() >= LETTERS_MIN && strsim::osa_distance(&written, &meant) == 1)
}

/// Returns whether two words differ as `ssh` and `ssl` do, or `http` and `https`.
fn is_other_abbreviation(left: &str, right: &str) -> bool {
    let is_short = left.len().max(right.len()) <= ABBREVIATION_LETTERS_MAX;
    let has_other_letter = strsim::levenshtein(&left.to_lowercase(), &right.to_lowercase()) == 1;
    let is_protocol = |word: &str| {
        matches!(
            word.trim_end_matches('s'),
            "amqp" | "ftp" | "http" | "imap" | "ldap" | "smtp"
        )
    };
    has_other_letter && (is_short || (is_protocol(left) && is_protocol(right)))
}

/// Counts the occurrences of `name` in `text` that are not part of a longer name.
pub(crate) fn count_mentions(text: &str, name: &str) -> usize {
    text.match_indices(name)
        .filter(|(start, _)| is_mention_at(text, *start, name))
        .count()
}

/// Returns whether `text` has `name` at the offset `start`, and not as part of a longer name.
pub(crate) fn is_mention_at(text: &str, start: usize, name: &str) -> bool {
    let Some((before, rest)) = text.split_at_checked(start) else {
        return false;
    };
    let Some(after) = rest.strip_prefix(name) else {
        return false;
    };
    !before.ends_with(is_name_letter) && !after.starts_with(is_name_letter)
}

pub(crate) fn is_name_letter(letter: char) -> bool {
    letter.is_alphanumeric() || matches!(letter, '_' | '-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_finds_an_edit_at_each_place_of_a_name() {
        let long = "abcdefghij".repeat(7);
        let names = BTreeSet::from(["workers", "timeout", long.as_str()]);
        let known = KnownNames::new(&names);

        for &name in &names {
            for at in 0..name.len() {
                let (before, rest) = name.split_at(at);
                let (letter, after) = rest.split_at(1);
                let mut edits = vec![
                    format!("{before}{after}"),
                    format!("{before}z{rest}"),
                    format!("{before}z{after}"),
                    format!("{before}{}{after}", letter.to_uppercase()),
                ];
                if let Some((next, after)) = after.split_at_checked(1) {
                    edits.push(format!("{before}{next}{letter}{after}"));
                }

                for written in edits {
                    assert_eq!(known.find_meant(&written), [name].into(), "{written}");
                }
            }
        }
        for written in ["workers", "orkersz", "workers2", ""] {
            assert_eq!(known.find_meant(written), [].into(), "{written}");
        }
    }
}
