//! Translates a site's keys and history records into the names that its author knows.

use percent_encoding::percent_decode_str;

use crate::fleet::history::HistoryEntry;
use crate::fleet::rollout::Group;
use crate::fleet::site::layout;

/// The start of the last line of a site's history message, which has the commit.
pub(super) const COMMIT_LABEL: &str = "Commit: ";

/// The suffix of a commit whose directory had uncommitted edits.
pub(super) const DIRTY_MARK: &str = "+dirty";

/// Returns the site and the service of a hook, if a site has generated that hook.
pub(super) fn find_service(group: &Group) -> Option<(&str, &str)> {
    match group.to_site() {
        Some(site) => Some((site, &group.hook)),
        // A retirement is reported under the key of the hook itself.
        None => layout::parse_hook_key(&group.key),
    }
}

/// Returns the source of a key of `site`, such as `shop/files/etc/shop.env.j2`.
pub(super) fn name_key(site: &str, key: &str) -> Option<String> {
    if key == layout::assignments_key(site) {
        return Some("hosts".to_owned());
    }

    let service = layout::parse_key(key)?.1?;
    if key == layout::hook_key(site, service) {
        Some(format!("{service} (settings)"))
    } else if key == layout::vars_key(site, service) {
        Some(format!("{service} (variables)"))
    } else if let Some(path) = key.strip_prefix(&layout::file_key(site, service, "")) {
        Some(format!("{service}/files/{}", decode_segment(path)))
    } else {
        let name = key.strip_prefix(&layout::secret_key(site, service, ""))?;
        Some(format!("{service} (secret {})", decode_segment(name)))
    }
}

/// Splits the message of a change into the author's text and, for the apply of a site, its commit.
pub(super) fn split_commit(change: &HistoryEntry) -> (&str, Option<&str>) {
    let message = change.message.as_deref().unwrap_or_default();
    let (text, last) = message.rsplit_once('\n').unwrap_or(("", message));
    let is_site = change
        .file
        .as_ref()
        .is_some_and(|file| file.starts_with("site:"));

    let is_hash = |commit: &str| {
        commit
            .trim_end_matches(DIRTY_MARK)
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit())
    };
    match last.strip_prefix(COMMIT_LABEL) {
        Some(commit) if is_site && is_hash(commit) => (text, Some(commit)),
        Some(_) | None => (message, None),
    }
}

pub(super) fn abbreviate_commit(commit: &str) -> String {
    match commit.strip_suffix(DIRTY_MARK) {
        Some(hash) => format!("commit {hash:.12}{DIRTY_MARK}"),
        None => format!("commit {commit:.12}"),
    }
}

fn decode_segment(segment: &str) -> String {
    let escaped = segment.replace('~', "%");
    percent_decode_str(&escaped)
        .decode_utf8_lossy()
        .into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_of_the_own_site_get_names() {
        for (key, expected) in [
            (
                "/sites/live/services/shop/files/etc~2Fa~5Fb.j2",
                Some("shop/files/etc/a_b.j2"),
            ),
            (
                "/sites/live/secrets/shop/tls~5Fkey",
                Some("shop (secret tls_key)"),
            ),
            ("/sites/live/hooks/shop", Some("shop (settings)")),
            ("/sites/staging/hooks/shop", None),
            ("/config/shop", None),
        ] {
            assert_eq!(name_key("live", key).as_deref(), expected);
        }
    }
}
