//! Parses `coreos.hooks-from`, which lists the key prefixes from which this host loads hook definitions.

use serde_json::json;

use crate::agent::hook::parse_opt_in;
use crate::cloud_config::node::{Entry, Node, Value};
use crate::cloud_config::report::{Position, Report};

/// The `coreos.hooks-from` setting, which lets a host run hooks that are stored in keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::cloud_config) enum HooksFrom {
    /// The section was not read, because `--sections` does not select it.
    #[default]
    Skipped,
    Absent,
    /// The section, at the given position, lists no prefixes.
    Empty(Position),
    /// The section lists prefixes. Holds the content of the `hooks-from` file, which tells
    /// `etcd-hooks.service` to load hooks from those prefixes.
    OptIn(String),
}

/// Parses a list of prefixes, or a mapping with `api` and `prefixes`. Every mistake is an error rather than a warning,
/// because anyone who can write below these prefixes can run commands as root on the host.
pub(super) fn parse(entry: &Entry<'_>, report: &mut Report) -> HooksFrom {
    let Some((api, prefixes)) = read_settings(entry.value) else {
        report.error(
            entry.position,
            "coreos.hooks-from must be a list such as [/hooks/web], or a mapping such as {api: v3, prefixes: [/hooks/web]}",
        );
        return HooksFrom::Skipped;
    };
    if prefixes.is_empty() {
        return HooksFrom::Empty(entry.position);
    }

    // Write the values as JSON, which is valid YAML and escapes special characters without loss.
    let text = format!("api: {}\nprefixes: {}\n", json!(api), json!(prefixes));
    if let Err(error) = parse_opt_in(&text) {
        let reason = error.describe_without_line();
        report.error(entry.position, format!("coreos.hooks-from: {reason}"));
    }
    HooksFrom::OptIn(text)
}

/// Returns the `api` and `prefixes` settings of `coreos.hooks-from`, or `None` if the section is
/// malformed.
fn read_settings(section: &Node) -> Option<(&str, Vec<&str>)> {
    let has_unknown_key = section.other_keys(&["api", "prefixes"]).next().is_some();
    if has_unknown_key || section.find_duplicate().is_some() {
        return None;
    }

    let api = section.get("api").map_or(Some("v2"), Node::scalar)?;
    let Value::List(items) = &section.get("prefixes").unwrap_or(section).value else {
        return None;
    };
    let prefixes = items.iter().map(Node::scalar).collect::<Option<_>>()?;
    Some((api, prefixes))
}

/// Reports a wrongly indented `hooks-from` as an error, because ignoring it would let the host
/// start without its services.
pub(super) fn report_misplaced(root: &Node, report: &mut Report) {
    let etcd = root.get("coreos").and_then(|coreos| coreos.get("etcd"));

    for entry in [root].into_iter().chain(etcd).flat_map(Node::quiet_entries) {
        if entry.name == "hooks_from" {
            report.error(
                entry.position,
                "hooks-from belongs directly below coreos; correct its indentation",
            );
        }
    }
}
