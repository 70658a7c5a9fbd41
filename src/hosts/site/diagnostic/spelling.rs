//! Decides whether a name is a typing error. The rule is stricter than that for suggestions, because it refuses sites.

/// The length from which one edit rarely gives another word.
const LETTERS_MIN: usize = 5;

const ABBREVIATION_LETTERS_MAX: usize = 3;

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

    let [written, meant] = [written, meant].map(|name| name.to_lowercase().replace(['-', '_'], ""));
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
    let is_letter = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '-');
    let is_whole = |start: usize| {
        !text[..start].ends_with(is_letter) && !text[start + name.len()..].starts_with(is_letter)
    };
    text.match_indices(name)
        .filter(|(start, _)| is_whole(*start))
        .count()
}
