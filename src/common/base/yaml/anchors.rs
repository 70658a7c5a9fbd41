//! Anchors that are defined more than once. YAML resolves an alias to the latest definition, but the library numbers
//! anchors by the count of distinct names, and so resolves it to whichever anchor follows that definition.

use std::borrow::Cow;
use std::collections::HashMap;

use serde::de::IgnoredAny;

/// The number of bytes that may be parsed in order to find the anchors and aliases of one text.
pub(super) const PROBED_BYTES_MAX: usize = 32 << 20;

/// Gives each later definition of an anchor, and its aliases, a name of its own. Lines keep their numbers.
///
/// # Errors
///
/// The line at which more than `budget` bytes have been parsed.
pub(super) fn rename_redefined(text: &str, mut budget: usize) -> Result<Cow<'_, str>, usize> {
    let mut counts: HashMap<&str, [usize; 2]> = HashMap::new();
    for (at, sign) in text.match_indices(['&', '*']) {
        counts.entry(read_name(text, at)).or_default()[usize::from(sign == "*")] += 1;
    }
    // Only the parser can tell an anchor or an alias from text. It stops at an `@` in their place, but not at one in text.
    let mut probe = text.as_bytes().to_vec();
    for (at, _) in text.match_indices(['&', '*']) {
        let name = read_name(text, at);
        let [anchors, aliases] = counts[name];
        if !name.is_empty() && anchors > 1 && aliases > 0 {
            probe[at] = b'@';
        }
    }
    if probe == text.as_bytes() {
        return Ok(Cow::Borrowed(text));
    }
    let (mut renamed, mut copied) = (String::new(), 0);
    let mut latest: HashMap<&str, String> = HashMap::new();
    while let Some(stop) = find_syntax_error(&probe)
        && probe.get(stop.index()) != text.as_bytes().get(stop.index())
    {
        let at = stop.index();
        budget = budget.checked_sub(at).ok_or(stop.line())?;
        probe[at] = text.as_bytes()[at];
        let name = read_name(text, at);
        if probe[at] == b'&' {
            let mut unique = name.to_owned();
            while latest.contains_key(name) && counts.contains_key(unique.as_str()) {
                unique += &format!("-{at}");
            }
            latest.insert(name, unique);
        }
        renamed += &text[copied..=at];
        renamed += latest.get(name).map_or(name, String::as_str);
        copied = at + 1 + name.len();
    }
    Ok(Cow::Owned(renamed + &text[copied..]))
}

/// Returns the name after the `&` or `*` at an offset.
fn read_name(text: &str, at: usize) -> &str {
    let ends_name = |letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter);
    text[at + 1..].split(ends_name).next().unwrap_or_default()
}

/// Returns the place at which the parser stops.
pub(super) fn find_syntax_error(text: &[u8]) -> Option<serde_yaml::Location> {
    serde_yaml::from_slice::<IgnoredAny>(text).err()?.location()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_has_the_latest_definition_and_text_stays() {
        let parse = |text: &str| serde_yaml::from_str::<serde_yaml::Value>(text).expect(text);
        for (text, expected) in [
            (
                "[&a 1, *a, &a 2, *a, &a 3, *a, &b 4]",
                "[1, 1, 2, 2, 3, 3, 4]",
            ),
            ("[&a 1, &a 2, &a-7 3, *a, *a-7]", "[1, 2, 3, 2, 3]"),
            ("[&a 1, &a 2, &b 3, *b]", "[1, 2, 3, 3]"),
            (
                "\u{feff}[ü😀, &a 1,\r\n&a [2], &b 3, *a]",
                "[ü😀, 1, [2], 3, [2]]",
            ),
            (
                "- &a 1\n- &a\n  k: x &a # &a\n- &b |\n  &a *a\n- '*a'\n- *a",
                r#"[1, k: x &a, "&a *a\n", '*a', k: x &a]"#,
            ),
        ] {
            let renamed = rename_redefined(text, PROBED_BYTES_MAX).expect(text);
            assert_eq!(parse(&renamed), parse(expected), "{text}");
        }
    }

    #[test]
    fn the_search_is_bounded() {
        assert_eq!(rename_redefined("- &a 1\n- &a 2\n- *a\n", 12), Err(3));
    }
}
