//! Formats the difference between two texts.

use std::time::Duration;

use similar::{ChangeTag, TextDiff};

use oxetcd_base::secrecy::has_private_key;

/// The time after which a longer diff is accepted, because the shortest takes quadratic time.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns a unified diff, or `None` if the contents are equal or binary, or have a private key.
pub(super) fn format_diff(old: &[u8], new: &[u8]) -> Option<String> {
    if has_private_key(old) || has_private_key(new) {
        return None;
    }

    let diff = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_lines(to_text(old)?, to_text(new)?);
    let text = diff.unified_diff().to_string();

    // Omit the first position if the diff begins at the top of the file.
    let (header, lines) = text.split_once('\n')?;
    let is_at_top = ["@@ -0,", "@@ -1,", "@@ -1 "]
        .iter()
        .any(|start| header.starts_with(start));
    Some(if is_at_top { lines.to_owned() } else { text })
}

/// Returns the removed and the added lines without their context, or `None` if the texts are equal, or have a private key.
pub(super) fn format_changed_lines(old: &str, new: &str) -> Option<String> {
    if has_private_key(old.as_bytes()) || has_private_key(new.as_bytes()) {
        return None;
    }

    let diff = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_lines(old, new);
    diff.iter_all_changes()
        .filter(|change| change.tag() != ChangeTag::Equal)
        .map(|change| format!("{}{change}", change.tag()))
        .reduce(|text, line| text + &line)
}

pub(super) fn to_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'))
}
