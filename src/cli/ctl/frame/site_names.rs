//! Finds the site of a hook or a change, so that messages can use the site's names.

use std::collections::BTreeSet;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::HistoryEntry;
use oxetcd_fleet::rollout::Group;
use oxetcd_fleet::site_names::{name_key, name_keys, name_steps, shorten_commit};

use crate::Exit;

/// Returns the site and the service of a hook, if a site has generated that hook.
pub(crate) fn find_service(group: &Group) -> Option<(&str, &str)> {
    match group.to_site() {
        Some(site) => Some((site, &group.hook)),
        // A retirement is reported under the key of the hook itself.
        None => layout::parse_hook_key(&group.key),
    }
}

/// Returns the site to which all keys of a change belong.
pub(crate) fn find_site(change: &HistoryEntry) -> Option<String> {
    let is_of_keys_file = change
        .file
        .as_ref()
        .is_some_and(|file| !file.starts_with(layout::FILE_LABEL));
    if change.api != Some(Api::V2) || is_of_keys_file {
        return None;
    }

    let mut sites = BTreeSet::new();
    for diff in &change.keys {
        sites.insert(layout::parse_key(&diff.key.to_text())?.0.to_owned());
    }
    if sites.len() > 1 {
        return None;
    }

    // Require a generated key, because other programs may also keep their keys below `/sites`.
    sites.pop_first().filter(|site| {
        let mut keys = change.keys.iter();
        keys.any(|diff| name_key(site, &diff.key.to_text()).is_some())
    })
}

/// Does the same as [`name_keys`] and [`name_steps`] for a text about a hook, if that is a site's service.
pub(crate) fn name_keys_of(group: &Group, text: &str) -> String {
    match find_service(group) {
        Some((site, _)) => name_keys(site, &name_steps(text)),
        None => text.to_owned(),
    }
}

/// Names the service in the subject of a record, which has a rollout as `KEY (hook NAME)`.
pub(crate) fn name_rollout(subject: &str) -> String {
    let Some((site, service)) = subject.split(' ').find_map(layout::parse_service_prefix) else {
        return subject.to_owned();
    };
    let recorded = format!("{} (hook {service})", layout::service_prefix(site, service));
    subject.replace(&recorded, &format!("{service} (site {site})"))
}

pub(crate) fn name_keys_in_error(site: &str, mut exit: Exit) -> Exit {
    exit.message = name_keys(site, &name_steps(&exit.message));
    exit.verdict = exit.verdict.map(|verdict| name_keys(site, &verdict).into());
    exit
}

pub(crate) fn abbreviate_commit(commit: &str) -> String {
    format!("commit {}", shorten_commit(commit))
}

#[cfg(test)]
mod tests {
    use oxetcd_fleet::history::KeyDiff;

    use super::*;

    #[test]
    fn only_a_change_of_generated_keys_belongs_to_a_site() {
        for (key, expected) in [
            ("/sites/berlin/services/web/vars", Some("berlin")),
            ("/sites/berlin/inventory/assignments", Some("berlin")),
            ("/sites/berlin/services/web/port", None),
            ("/sites/berlin/inventory/chairs", None),
        ] {
            let change = HistoryEntry {
                api: Some(Api::V2),
                keys: vec![KeyDiff {
                    key: key.into(),
                    ..KeyDiff::default()
                }],
                ..HistoryEntry::default()
            };
            assert_eq!(find_site(&change).as_deref(), expected, "{key}");
        }
    }
}
