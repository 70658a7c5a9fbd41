//! Keeps secrets out of messages. After a mistake in a file, a secret can be part of any key or value, so it is
//! recognized by its form, also when it is damaged.

use super::user_file;

/// The replacement of a secret.
const HIDDEN: &str = "...";

/// Parts of the names whose values are secret whatever their form.
const NAMES: [&str; 4] = ["pass", "pasw", "secret", "token"];

/// The start of a join token.
const TOKEN: &str = "oxetcd1.";

/// Hides cluster secrets, join tokens, private keys and the passwords of URLs in a message. A machine id stays.
pub fn message(text: &str) -> String {
    hide(text, 33)
}

/// Hides the secrets in a key or a value of a user: those of [`message`], pieces of them, and what follows `password:`.
pub fn value(text: &str) -> String {
    let mut end = 0;
    for part in text.split_inclusive([':', '=', ' ', '\t']) {
        end += part.len();
        if end < text.len() && is_secret_name(part) {
            return hide(&text[..end], 17) + HIDDEN;
        }
    }
    hide(text, 17)
}

/// Shortens a key or a value for a message, without its secrets.
pub fn excerpt(text: &str) -> String {
    user_file::excerpt(&value(text))
}

/// Tells whether a name is that of a secret, and not of its file.
pub fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    NAMES.iter().any(|word| name.contains(word))
        && !name.contains("file")
        && !name.contains(['/', '{', '<'])
        && !name.trim_end().ends_with("cluster-token")
}

/// Hides secrets, among them each word with a run of `digits_min` hex digits.
fn hide(text: &str, digits_min: usize) -> String {
    const PRIVATE_KEY: &str = "PRIVATE KEY-----";
    if let Some((before, rest)) = text.split_once(PRIVATE_KEY) {
        let after = rest.rsplit_once(PRIVATE_KEY).map_or("", |(_, after)| after);
        return [before, after]
            .map(|part| hide(part, digits_min))
            .join(HIDDEN);
    }
    let text = replace_words(text, |c| !c.is_whitespace() && c != '"', hide_in_url);
    let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/-_.".contains(c);
    replace_words(&text, is_base64, |word| {
        if let Some((before, _)) = word.split_once(TOKEN).filter(|(_, rest)| rest.len() > 17) {
            return Some(format!("{before}{HIDDEN}"));
        }
        if is_random_base64(word) {
            return Some(HIDDEN.to_owned());
        }
        // Directories are often named by a digest.
        let is_path = word.starts_with('/') && !word.starts_with("//");
        let hide_hex = |part: &str| {
            let mut runs = part.split(|c: char| !c.is_ascii_hexdigit());
            runs.any(|run| run.len() >= digits_min && is_random_hex(run))
                .then(|| HIDDEN.to_owned())
        };
        (!is_path).then(|| replace_words(word, |c| c.is_ascii_alphanumeric(), hide_hex))
    })
}

/// Hides the user and the password of a URL, and the key of a discovery URL.
fn hide_in_url(word: &str) -> Option<String> {
    let (scheme, rest) = word
        .split_once("://")
        .filter(|(scheme, _)| !scheme.contains("unix"))?;
    let rest = match rest.rsplit_once('@') {
        Some((user, host)) if user.contains(':') => format!("{HIDDEN}@{host}"),
        Some(_) | None => rest.to_owned(),
    };
    Some(match rest.split_once('#') {
        Some((start, _)) => format!("{scheme}://{start}#{HIDDEN}"),
        None => format!("{scheme}://{rest}"),
    })
}

fn is_random_hex(run: &str) -> bool {
    run.contains(|c: char| c.is_ascii_digit()) && run.contains(|c: char| c.is_ascii_alphabetic())
}

/// Tells whether a word changes its case more often than names and paths do.
fn is_random_base64(word: &str) -> bool {
    let letters: Vec<u8> = word.bytes().filter(u8::is_ascii_alphabetic).collect();
    let changes = letters
        .array_windows()
        .filter(|[left, right]| left.is_ascii_uppercase() != right.is_ascii_uppercase());
    word.len() >= 40 && !word.starts_with('/') && changes.count() * 4 >= word.len()
}

/// Replaces the runs of characters for which `replace` returns a text.
fn replace_words(
    text: &str,
    is_part: fn(char) -> bool,
    replace: impl Fn(&str) -> Option<String>,
) -> String {
    let mut result = String::with_capacity(text.len());
    for piece in text.split_inclusive(|c| !is_part(c)) {
        let word = piece.trim_end_matches(|c| !is_part(c));
        result += replace(word).as_deref().unwrap_or(word);
        result += &piece[word.len()..];
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_other_texts_stay() {
        for (text, expected) in [
            ("secret:abc", "secret:..."),
            ("--password hunter2", "--password ..."),
            ("a 9f86O081884c7d659a2feaa0c55a, b", "a ..., b"),
            ("x:oxetcd1.0123456789abcdef.AAAA", "x:..."),
            ("http://me:p@ss@proxy:1/", "http://...@proxy:1/"),
            ("http://d:1/t#sixteen-letters-or-more", "http://d:1/t#..."),
            (
                "BEGIN PRIVATE KEY-----\nab\nEND PRIVATE KEY-----: no",
                "BEGIN ...: no",
            ),
            ("MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg", "..."),
        ] {
            assert_eq!(value(text), expected);
        }
        for text in [
            "secret",
            "peer-secret-file=/a",
            "99999999999999999999",
            "/srv/9f86d081884c7d659a2feaa0/é",
        ] {
            assert_eq!(value(text), text);
        }
        let name = "member 9f86d081884c7d659a2feaa0c55ad015: a token begins with \"oxetcd1.\"";
        assert_eq!(message(name), name);
    }
}
