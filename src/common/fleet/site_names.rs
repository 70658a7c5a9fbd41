//! Translates a site's keys and history records into the names that its author knows.

use percent_encoding::percent_decode_str;

use oxetcd_base::access::site_layout as layout;

use super::history::HistoryEntry;
use super::report::is_control;

/// The start of the last line of a site's history message, which has the commit.
pub const COMMIT_LABEL: &str = "Commit: ";

/// The line of a site's history message by which `apply --force` tells the cluster of its consent.
pub const FORCED_LINE: &str = "Forced: may retire a primary or a last healthy instance";

/// The suffix of a commit whose directory had uncommitted edits.
pub const DIRTY_MARK: &str = "+dirty";

/// Names the generated step `verify` as a site's author knows it. Keeps the quoted output of commands.
pub fn name_steps(text: &str) -> String {
    let mut named = String::new();
    for line in text.split_inclusive('\n') {
        if line.trim_start().starts_with('|') {
            named.push_str(line);
            continue;
        }

        // Require the text before the step, because the name of a service or a host may end in `verify`.
        let line = line
            .replace("in the step verify", "in the health check")
            .replace(": verify: ", ": health check: ")
            .replace("(verify: ", "(health check: ");
        match line.strip_prefix("verify: ") {
            Some(result) => named.extend(["health check: ", result]),
            None => named.push_str(&line),
        }
    }
    named
}

/// Replaces each key and prefix of `site` in `text` by its name.
pub fn name_keys(site: &str, text: &str) -> String {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"/._-~".contains(letter);
    let mut named = String::new();

    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator).trim_end_matches('.');
        match name_key(site, word).or_else(|| name_place(site, word)) {
            Some(name) => named.push_str(&piece.replacen(word, &name, 1)),
            None => named.push_str(piece),
        }
    }
    named
}

/// Returns the source of a key of `site`, such as `shop/files/etc/shop.env.j2`.
pub fn name_key(site: &str, key: &str) -> Option<String> {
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

/// Returns the name of a prefix or an announcement of `site`.
fn name_place(site: &str, key: &str) -> Option<String> {
    let key = key.trim_end_matches('/');
    if let Some(instance) = key.strip_prefix(&layout::instances_prefix(site, "")) {
        return match instance.split_once('/') {
            Some((service, host)) => Some(format!("{service}@{host}")),
            None => Some(instance.to_owned()),
        };
    }

    if layout::list_prefixes(site)
        .iter()
        .any(|prefix| prefix == key)
    {
        return Some(format!("the site {site}"));
    }
    let service = layout::parse_key(key)?.1?;
    if key == layout::service_prefix(site, service) {
        Some(service.to_owned())
    } else if key == layout::secrets_prefix(site, service) {
        Some(format!("{service} (secrets)"))
    } else {
        None
    }
}

/// Splits the message of a change into the author's text and, for the apply of a site or a keys file, its commit.
pub fn split_commit(change: &HistoryEntry) -> (&str, Option<&str>) {
    let message = change.message.as_deref().unwrap_or_default();
    let (text, last) = message.rsplit_once('\n').unwrap_or(("", message));

    let is_hash = |commit: &str| {
        commit
            .trim_end_matches(DIRTY_MARK)
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit())
    };
    match last.strip_prefix(COMMIT_LABEL) {
        Some(commit) if change.file.is_some() && is_hash(commit) => (text, Some(commit)),
        Some(_) | None => (message, None),
    }
}

pub fn shorten_commit(commit: &str) -> String {
    match commit.strip_suffix(DIRTY_MARK) {
        Some(hash) => format!("{hash:.12}{DIRTY_MARK}"),
        None => format!("{commit:.12}"),
    }
}

fn decode_segment(segment: &str) -> String {
    let escaped = segment.replace('~', "%");
    percent_decode_str(&escaped)
        .decode_utf8_lossy()
        .replace(is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_in_a_message_get_names() {
        for (text, expected) in [
            (
                "/sites/live/services/shop/files/a~2Fb.j2:3: bad",
                "shop/files/a/b.j2:3: bad",
            ),
            ("(/services/live.shop/h2) is down.", "(shop@h2) is down."),
            (
                "cannot read /sites/live/services/shop.",
                "cannot read shop.",
            ),
            ("/srv/sites/live/hooks/shop", "/srv/sites/live/hooks/shop"),
            ("/services/shop/h2", "/services/shop/h2"),
        ] {
            assert_eq!(name_keys("live", text), expected);
        }
    }

    #[test]
    fn the_step_verify_is_the_health_check() {
        for (text, expected) in [
            ("verify: exit 1", "health check: exit 1"),
            (
                "failed on verify: verify: exit 1",
                "failed on verify: health check: exit 1",
            ),
            (
                "in the step verify\n  | tls: verify: no\n",
                "in the health check\n  | tls: verify: no\n",
            ),
        ] {
            assert_eq!(name_steps(text), expected);
        }
    }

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
