//! Words the part of a verdict that says which values are in force, and on which hosts. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::history::HistoryEntry;
use oxetcd_fleet::rollout::{HookResult, HookStage};

use crate::frame::terminal::diff::{format_value, to_safe_line};
use crate::wait::explain::to_line;

/// The greatest length of a value in a verdict, in bytes.
const VALUE_BYTES_MAX: usize = 40;

/// Returns a clause such as `/config/app/port is 8081`. It hides a long value, or any if `is_secret`.
pub(super) fn describe_new_value(key: &str, value: &[u8], is_secret: bool) -> String {
    let key = to_safe_line(key.as_bytes());
    match format_short(value, is_secret) {
        Some(text) => format!("{key} is {text}"),
        None => format!("{key} has the new value"),
    }
}

/// Returns a clause such as `/config/app/port is 8080 again`, if `undo` has restored a single key.
pub(super) fn describe_restored_value(undo: &HistoryEntry, is_secret: bool) -> Option<String> {
    let ([diff], 1) = (undo.keys.as_slice(), undo.key_count) else {
        return None;
    };
    let key = to_safe_line(&diff.key);

    // A diff without any value is one whose values the history withholds.
    if diff.after.is_none() && diff.before.is_some() {
        return Some(format!("{key} is unset again"));
    }
    let restored = diff.after.as_deref();
    match restored.and_then(|value| format_short(value, is_secret || undo.is_secret)) {
        Some(text) => Some(format!("{key} is {text} again")),
        None => Some(format!("{key} has its earlier value again")),
    }
}

fn format_short(value: &[u8], is_secret: bool) -> Option<String> {
    if is_secret || value.len() > VALUE_BYTES_MAX {
        return None;
    }
    Some(format_value(value))
}

/// Names the hosts on which all hooks have applied a change, in words that follow "on".
pub(super) fn name_applying_hosts(results: &[HookResult]) -> String {
    let mut hosts = BTreeMap::new();
    for hook in results {
        if hook.stage != HookStage::Removed {
            *hosts.entry(hook.host.as_str()).or_insert(true) &= hook.stage == HookStage::Applied;
        }
    }
    count_hosts(&hosts)
}

/// Returns a text such as `all 3 hosts`, for the `hosts` whose value is true.
pub(crate) fn count_hosts(hosts: &BTreeMap<&str, bool>) -> String {
    let count = hosts.values().filter(|is_counted| **is_counted).count();
    match (count, hosts.len()) {
        (0, _) => "no host".to_owned(),
        (1, 1) => hosts.keys().map(|name| to_line(name)).collect(),
        (2, 2) => "both hosts".to_owned(),
        (_, total) if count == total => format!("all {total} hosts"),
        (_, total) => format!("{count} of {total} hosts"),
    }
}

/// Returns a sentence that names the hosts on which a file has changed, if some other host is known
/// to have kept all its files.
pub(super) fn name_altered_hosts(results: &[HookResult]) -> Option<String> {
    let applied = || {
        results
            .iter()
            .filter(|hook| hook.stage == HookStage::Applied)
    };
    let altered = applied().filter(|hook| hook.changed != Some(false));
    let altered = BTreeSet::from_iter(altered.map(|hook| hook.host.as_str()));

    if altered.is_empty() || applied().all(|hook| altered.contains(hook.host.as_str())) {
        return None;
    }
    let hosts = to_line(&join_names(altered));
    Some(format!("Files have changed only on {hosts}."))
}

/// Says why a change that has succeeded proves nothing about its values, if no host has tried them.
pub(super) fn find_lack_of_trial(results: &[HookResult]) -> Option<&'static str> {
    let applied = || {
        results
            .iter()
            .filter(|hook| hook.stage == HookStage::Applied)
    };
    let is_unchanged = |hook: &HookResult| hook.changed == Some(false);
    // A hook that has applied a change has a reason only if its unit is stopped.
    let is_untried = |hook: &HookResult| is_unchanged(hook) || hook.reason.is_some();

    if applied().all(is_unchanged) {
        Some("no file has changed")
    } else if applied().all(is_untried) {
        Some("no running unit has tried it")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use oxetcd_fleet::history::KeyDiff;

    use super::*;

    /// Parses results such as `n1:applied n2:silent`.
    fn parse(results: &str) -> Vec<HookResult> {
        let parse_one = |word: &str| {
            let (host, stage) = word.split_once(':').expect(word);
            let result =
                json!({"host": host, "api": "v2", "key": "/a", "hook": "app", "stage": stage});
            serde_json::from_value(result).expect(word)
        };
        results.split(' ').map(parse_one).collect()
    }

    #[test]
    fn a_host_counts_only_if_all_its_hooks_have_applied_the_change() {
        for (results, expected) in [
            ("n1:applied", "n1"),
            ("n1:applied n2:applied n3:removed", "both hosts"),
            ("n1:applied n2:applied n3:applied", "all 3 hosts"),
            ("n1:applied n2:silent n3:drained", "1 of 3 hosts"),
            ("n1:failed n1:applied n2:halted", "no host"),
        ] {
            assert_eq!(name_applying_hosts(&parse(results)), expected);
        }
    }

    #[test]
    fn a_verdict_has_no_secret_no_long_value_and_no_control_character() {
        let hidden = "/a has the new value";
        assert_eq!(describe_new_value("/a", b"80", false), "/a is 80");
        assert_eq!(describe_new_value("/a", b"80", true), hidden);
        assert_eq!(describe_new_value("/a", &[b'x'; 41], false), hidden);
        assert_eq!(describe_new_value("/a", b"", false), r#"/a is """#);
        assert_eq!(describe_new_value("/a", b"x\ny", false), r#"/a is "x\ny""#);
    }

    #[test]
    fn an_undo_says_what_its_key_is_again() {
        for (before, after, is_secret, expected) in [
            (Some("bad"), Some("80"), false, "/a is 80 again"),
            (
                Some("bad"),
                Some("80"),
                true,
                "/a has its earlier value again",
            ),
            (Some("bad"), None, false, "/a is unset again"),
            (None, None, true, "/a has its earlier value again"),
        ] {
            let diff = KeyDiff {
                key: "/a".into(),
                before: before.map(Into::into),
                after: after.map(Into::into),
                ..KeyDiff::default()
            };
            let undo = HistoryEntry {
                keys: vec![diff],
                key_count: 1,
                is_secret,
                ..HistoryEntry::default()
            };
            let clause = describe_restored_value(&undo, false);
            assert_eq!(clause.as_deref(), Some(expected));
        }
    }

    #[test]
    fn the_altered_hosts_are_named_unless_they_are_all() {
        let mut results = parse("n1:applied n2:applied n2:applied n3:silent");
        assert_eq!(name_altered_hosts(&results), None);

        results[1].changed = Some(false);
        assert_eq!(name_altered_hosts(&results), None);

        results[2].changed = Some(false);
        let sentence = name_altered_hosts(&results);
        assert_eq!(sentence.as_deref(), Some("Files have changed only on n1."));
    }

    #[test]
    fn one_host_that_has_tried_a_change_is_enough() {
        let mut results = parse("n1:applied n2:applied n3:silent");
        assert_eq!(find_lack_of_trial(&results), None);

        results[0].changed = Some(false);
        assert_eq!(find_lack_of_trial(&results), None);

        results[1].reason = Some("app.service is stopped".to_owned());
        let lack = find_lack_of_trial(&results);
        assert_eq!(lack, Some("no running unit has tried it"));

        results[1].changed = Some(false);
        assert_eq!(find_lack_of_trial(&results), Some("no file has changed"));
    }
}
