//! Suggestions for misspelled names.

/// Words that names of options have only in their short form.
const SHORT_FORMS: [(&str, &str); 3] = [
    ("address", "addr"),
    ("certificate", "cert"),
    ("directory", "dir"),
];

/// The known name most similar to `given`, if it is similar enough to be a typing error: one edit, and one more for
/// every six characters. A word in its long form, such as `address`, counts as its short form.
pub fn nearest<'a>(given: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let shortened = shorten(given);
    let distance_max = |name: &str| 1 + name.chars().count() / 6;
    let distance = |name: &str| {
        let of = |given: &str| {
            if given.len().abs_diff(name.len()) > 4 + distance_max(given) {
                return None;
            }
            let distance = strsim::damerau_levenshtein(given, name);
            (distance <= distance_max(given)).then_some(distance)
        };
        of(given).into_iter().chain(of(&shortened)).min()
    };
    known
        .into_iter()
        .filter_map(|name| Some((distance(name)?, name)))
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

/// The name with each word in its short form, even if that word is misspelled.
fn shorten(name: &str) -> String {
    let words = name.split_inclusive(['_', '-', '.']).map(|word| {
        let bare = word.trim_end_matches(['_', '-', '.']);
        let end = &word[bare.len()..];
        let lower = bare.to_ascii_lowercase();
        let is_long = |(long, _): &&(&str, &str)| {
            lower.chars().count().abs_diff(long.len()) <= 2
                && strsim::damerau_levenshtein(&lower, long) <= 2
        };
        match SHORT_FORMS.iter().find(is_long) {
            Some((_, short)) if bare == lower => format!("{short}{end}"),
            Some((_, short)) => format!("{}{end}", short.to_ascii_uppercase()),
            None => String::from(word),
        }
    });
    words.collect()
}

#[cfg(test)]
mod tests {
    use super::nearest;

    #[test]
    fn a_typing_error_is_matched_and_another_word_is_not() {
        let known = [
            "snapshot",
            "snapshot_count",
            "name",
            "data_dir",
            "peer_addr",
            "cors",
        ];
        for (given, expected) in [
            ("snapshot_cuont", Some("snapshot_count")),
            ("data-dir", Some("data_dir")),
            ("data_directory", Some("data_dir")),
            ("nmae", Some("name")),
            ("peer_adress", Some("peer_addr")),
            ("peer_address", Some("peer_addr")),
            ("initial_cluster", None),
            ("port", None),
            ("", None),
        ] {
            assert_eq!(nearest(given, known), expected, "{given}");
        }
        assert_eq!(nearest("PEER_ADRESS", ["PEER_ADDR"]), Some("PEER_ADDR"));
    }
}
