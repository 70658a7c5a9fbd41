//! Decides whether a name is a typing error. The rule is stricter than that for suggestions, because it refuses sites.

/// The length from which one edit rarely gives another word.
const LETTERS_MIN: usize = 5;

/// Returns whether `written` differs from `meant` only in case and separators, or also in one letter.
pub(super) fn is_misspelling(written: &str, meant: &str) -> bool {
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

    let [written, meant] = [written, meant].map(|name| name.to_lowercase().replace(['-', '_'], ""));
    written == meant || (meant.len() >= LETTERS_MIN && strsim::osa_distance(&written, &meant) == 1)
}

/// Counts the occurrences of `name` in `text` that are not part of a longer name.
pub(super) fn count_mentions(text: &str, name: &str) -> usize {
    let is_letter = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '-');
    let is_whole = |start: usize| {
        !text[..start].ends_with(is_letter) && !text[start + name.len()..].starts_with(is_letter)
    };
    text.match_indices(name)
        .filter(|(start, _)| is_whole(*start))
        .count()
}
