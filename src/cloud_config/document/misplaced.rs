//! Finds security settings in places where they have no effect. Each is an error, since the host would start without it.

use super::Document;
use crate::cloud_config::node::{Entry, Node, Value};
use crate::cloud_config::report::{Report, quoted};
use crate::config::sources::protection::{self, is_security_key};
use crate::util::nearest::nearest;

/// Reports the security settings of `root` that `document`, which was read from it, does not have.
pub(super) fn check(root: &Node, document: &Document, report: &mut Report) {
    let top = root.quiet_entries();
    let coreos = top.iter().filter(|entry| entry.name == "coreos");
    let sections: Vec<_> = coreos
        .flat_map(|entry| entry.value.quiet_entries())
        .collect();
    let used = if document.is_etcd2 { "etcd2" } else { "etcd" };
    let read = sections
        .iter()
        .filter(|one| one.name == "etcd" || one.name == used);
    let mut search = Search {
        options: read.flat_map(|one| one.value.quiet_entries()).collect(),
        report,
    };
    for option in &search.options {
        let texts = option.value.children().chain([option.value]);
        if let Some(message) = texts
            .filter_map(Node::scalar)
            .find_map(protection::describe_swallowed)
        {
            search.report.error(option.position, message);
        }
    }
    search.search_foreign(root, true);
    for entry in top.iter().filter(|_| !sections.is_empty()) {
        if sections
            .iter()
            .chain(&search.options)
            .any(|one| is_anchor_of(entry, one))
        {
            continue;
        }
        // With a mapping it is a section of another tool.
        if !entry.value.is_map() && entry.name != "proxy" || entry.name == "etcd_roles" {
            search.check_key(entry);
        }
    }
    for section in &sections {
        search.search_section(section);
    }
}

/// Tells whether a top-level entry only defines the value of a later one.
fn is_anchor_of(entry: &Entry<'_>, later: &Entry<'_>) -> bool {
    let is_same = match entry.value.scalar() {
        // An alias has the position of its anchor.
        Some(_) => later.value.position == entry.value.position,
        None => entry.name == later.name,
    };
    is_same && entry.position.line < later.position.line
}

struct Search<'a> {
    /// The entries that were read as options of etcd.
    options: Vec<Entry<'a>>,
    report: &'a mut Report,
}

impl Search<'_> {
    /// Searches a part of the document that other tools read for a section of ours that has slipped into it.
    fn search_foreign(&mut self, node: &Node, is_top: bool) {
        let entries = node.nested_entries();
        let is_coreos =
            |entry: &Entry<'_>| nearest(&entry.name.to_ascii_lowercase(), ["coreos"]).is_some();
        let is_beside_coreos = is_top
            || entries
                .iter()
                .any(|one| is_coreos(one) && one.value.value == Value::Null);
        for entry in &entries {
            if is_top && node.is_map() && entry.name == "coreos" && entry.value.is_map() {
                continue;
            }
            if is_coreos(entry)
                || is_beside_coreos && matches!(entry.name.as_str(), "etcd" | "etcd2")
            {
                self.search(entry.value);
            } else {
                self.search_foreign(entry.value, false);
            }
        }
    }

    fn search_section(&mut self, section: &Entry<'_>) {
        match section.name.as_str() {
            // Its keys are names of roles, and it ignores none.
            "etcd_roles" => {}
            // Beside `coreos.etcd` it is ignored as a whole, and its certificates have a check of their own.
            "etcd2" if section.value.is_map() => {
                for entry in section.value.quiet_entries() {
                    if matches!(entry.name.as_str(), "tls" | "secret" | "join_token") {
                        self.check_key(&entry);
                    }
                    self.search(entry.value);
                }
            }
            "user" | "mode" | "owner" => self.refuse(section, "in a hook"),
            _ if section
                .value
                .get("read")
                .or(section.value.get("write"))
                .is_some() =>
            {
                self.refuse(section, "below coreos.etcd-roles");
            }
            _ => {
                self.check_key(section);
                self.search(section.value);
            }
        }
    }

    fn search(&mut self, node: &Node) {
        // The variables of a hook have any names.
        for entry in node
            .nested_entries()
            .iter()
            .filter(|entry| entry.name != "environment")
        {
            self.check_key(entry);
            self.search(entry.value);
        }
    }

    fn check_key(&mut self, entry: &Entry<'_>) {
        // An alias may have brought it to the right place too.
        let is_read = || {
            self.options
                .iter()
                .any(|one| one.name == entry.name && one.value.scalar() == entry.value.scalar())
        };
        if entry.name == "etcd_roles" {
            self.refuse(entry, "directly below coreos");
        } else if is_security_key(&entry.name)
            && !entry.value.scalar().is_some_and(protection::is_off)
            && !is_read()
        {
            self.refuse(entry, "directly below coreos.etcd");
        }
    }

    fn refuse(&mut self, entry: &Entry<'_>, place: &str) {
        let key = quoted(entry.written);
        let message = format!(
            "{key} has no effect here, and a security setting is never ignored; it belongs {place} (check the indentation)"
        );
        self.report.error(entry.position, message);
    }
}

/// Reports each text in `coreos.units` that sets a security variable of etcd, and is no content of a unit or a drop-in.
pub(super) fn check_units(node: &Node, document: &Document, report: &mut Report) {
    let mut contents = document.units.iter().flat_map(|unit| {
        let drop_ins = unit.drop_ins.iter().filter(|one| one.name.is_some());
        let texts = drop_ins.map(|one| &one.content).chain(&unit.content);
        texts.filter(|_| unit.name.is_some())
    });
    if let Value::Scalar { text, .. } = &node.value
        && let Some(name) = text.lines().find_map(protection::find_variable)
        && !contents.any(|content| content == text)
    {
        let message = format!(
            "the text with {name} is not the content of a unit or a drop-in with a name, and a security setting is never ignored"
        );
        report.error(node.position.without_column(), message);
    }
    for child in node.children() {
        check_units(child, document, report);
    }
}
