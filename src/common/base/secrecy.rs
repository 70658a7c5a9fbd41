//! Decides which values are secret. A secret stays out of listings, diffs and the output of commands, and a new file
//! with a secret is private.

use memchr::memmem;

/// The first component of the keys that are secret without a mark.
const SECRETS_DIRECTORY: &str = "secrets";

/// The ends of the labels that open a private key in PEM, and in OpenPGP's armor.
const PRIVATE_KEY_LABELS: [&str; 2] = ["PRIVATE KEY-----", "PRIVATE KEY BLOCK-----"];

/// Returns whether the `value` of `key` is secret: the key is marked, lies below `/secrets`, or has a private key.
///
/// Pass an empty value to judge by the key alone. `console/secrets.js` repeats this rule for the browser.
pub fn is_secret(key: &[u8], value: &[u8], is_marked: bool) -> bool {
    // A v3 key may lack the leading slash, which templates ignore.
    let relative = key.strip_prefix(b"/").unwrap_or(key);
    is_marked || is_covered(relative, SECRETS_DIRECTORY) || has_private_key(value)
}

/// Returns whether `content` has a private key. That is the whole rule for content that has no key, such as a file.
pub fn has_private_key(content: &[u8]) -> bool {
    let is_in_content = |label: &&str| memmem::find(content, label.as_bytes()).is_some();
    PRIVATE_KEY_LABELS.iter().any(is_in_content)
}

/// Returns whether `key` is `mark`, or lies below it. A mark has no trailing slash.
pub fn is_covered(key: &[u8], mark: &str) -> bool {
    matches!(key.strip_prefix(mark.as_bytes()), Some([] | [b'/', ..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_a_place_or_a_private_key_makes_a_secret() {
        let certificate = "-----BEGIN CERTIFICATE-----\nYQ==\n-----END CERTIFICATE-----\n";
        let bundle = format!("{certificate}-----BEGIN EC PRIVATE KEY-----\n");

        for (key, value, is_marked, expected) in [
            ("/config/a", "text", false, false),
            ("/config/a", "text", true, true),
            ("/secrets", "text", false, true),
            ("/secrets/db", "", false, true),
            ("secrets/db", "text", false, true),
            ("/secrets2/db", "text", false, false),
            ("/config/secrets/db", "text", false, false),
            ("/config/a", certificate, false, false),
            ("/config/a", "keep the PRIVATE KEY safe", false, false),
            ("/config/a", &bundle, false, true),
            (
                "/config/a",
                "-----BEGIN PGP PRIVATE KEY BLOCK-----",
                false,
                true,
            ),
        ] {
            let found = is_secret(key.as_bytes(), value.as_bytes(), is_marked);
            assert_eq!(found, expected, "{key}: {value}");
        }
    }
}
