//! Parses `coreos.hooks-from` and `coreos.site`, which say from which keys this host loads hook definitions.

use serde_json::json;

use oxetcd_base::access::site_layout::is_valid_name;
use oxetcd_base::yaml::node::{Entry, Node, Value};
use oxetcd_base::yaml::report::{Position, Report};
use oxetcd_hookfile::schema::opt_in::parse_opt_in;

/// The `coreos.hooks-from` setting, which lets a host run hooks that are stored in keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum HooksFrom {
    /// The section was not read, because `--sections` does not select it.
    #[default]
    Skipped,
    Absent,
    /// The section, at the given position, lists no prefixes.
    Empty(Position),
    /// The document has prefixes or a site. Holds the content of the `hooks-from` file, which tells
    /// `etcd-hooks.service` to load hooks from there.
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

/// Parses the name in `coreos.site`.
pub(super) fn parse_site(entry: &Entry<'_>, report: &mut Report) -> Option<String> {
    match entry.value.scalar() {
        Some(name) if is_valid_name(name) => Some(name.to_owned()),
        Some(_) | None => {
            // Only warn, so that a kept document with any value still boots. An apply names each host that has not joined.
            report.warning(
                entry.position,
                "coreos.site must be the `name` of one site, such as production; ignored",
            );
            None
        }
    }
}

impl HooksFrom {
    /// Also opts in to a site.
    pub(crate) fn add_site(&mut self, name: &str) {
        let line = format!("site: {}\n", json!(name));
        if let Self::OptIn(text) = self {
            text.push_str(&line);
        } else {
            *self = Self::OptIn(line);
        }
    }

    /// Returns the line that `coreos.site` gives the file, or an empty text.
    pub(crate) fn to_site_line(&self) -> String {
        self.select_lines(|line| line.starts_with("site:"))
    }

    /// Returns the lines that `coreos.hooks-from` gives the file, or an empty text.
    pub(crate) fn to_prefix_lines(&self) -> String {
        self.select_lines(|line| !line.starts_with("site:"))
    }

    fn select_lines(&self, is_selected: fn(&&str) -> bool) -> String {
        match self {
            Self::OptIn(text) => text.split_inclusive('\n').filter(is_selected).collect(),
            Self::Skipped | Self::Absent | Self::Empty(_) => String::new(),
        }
    }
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

        // Only warn of `site`, because documents that use this common word for something else must keep working.
        if entry.name == "site" && etcd.is_some() {
            report.warning(
                entry.position,
                "site has an effect only directly below coreos; correct its indentation",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::yaml::read::read;

    use super::*;
    use crate::document::{self, Sections};

    fn parse_coreos(settings: &str, report: &mut Report) -> HooksFrom {
        let root = read(&format!("coreos: {{{settings}}}"), report).expect("the text is YAML");
        document::parse(&root, &Sections::default(), report).hooks_from
    }

    #[test]
    fn a_site_and_prefixes_share_one_file() {
        let alone = "site: \"shop\"\n";
        let both = "api: \"v2\"\nprefixes: [\"/hooks/a\"]\nsite: \"shop\"\n";

        for (settings, text) in [
            ("site: shop", alone),
            ("site: shop, hooks-from: []", alone),
            ("site: shop, hooks-from: [/hooks/a]", both),
            ("hooks-from: [/hooks/a], site: shop", both),
        ] {
            let parsed = parse_coreos(settings, &mut Report::default());
            assert_eq!(parsed, HooksFrom::OptIn(text.to_owned()));
            assert!(parse_opt_in(text).is_ok());
        }
    }

    #[test]
    fn an_invalid_site_is_ignored() {
        for settings in ["site: [shop]", "site: staging.yaml", "sites: shop"] {
            let mut report = Report::default();
            assert_eq!(parse_coreos(settings, &mut report), HooksFrom::Absent);
            assert!(!report.has_errors(), "{settings}");
        }
    }
}
