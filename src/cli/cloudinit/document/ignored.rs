//! Records the ignored parts of a document whose absence would otherwise remove something from the host.

use oxetcd_base::util::nearest::nearest;
use oxetcd_base::yaml::node::{Entry, Node, Value};

use crate::later_documents;

/// The settings that an ignored part of the document may contain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ignored {
    pub(crate) hooks: bool,
    pub(crate) announcements: bool,
    pub(crate) site: bool,
    /// The items that are left out or applied only in part, each with its reason. They make a run incomplete.
    pub(crate) items: Vec<String>,
}

impl Ignored {
    /// Finds the sections that are misspelled, wrongly indented, or of the wrong type.
    pub(super) fn find(root: &Node) -> Self {
        let is_list = |value: &Node| matches!(value.value, Value::List(_) | Value::Null);
        Self {
            hooks: has_ignored_section(root, &["hooks", "exec_watch"], is_list),
            announcements: has_ignored_section(root, &["announce"], is_list),
            site: has_ignored_section(root, &["site"], |_| true),
            items: Vec::new(),
        }
    }

    /// Adds the sections that follow a `---` in `text`, because only the first YAML document is read.
    pub(crate) fn add_later_documents(&mut self, text: &str) {
        for (line, _) in later_documents::list_lines(text) {
            let has_key = |name: &str| line.replace('-', "_").contains(&format!("{name}:"));
            self.hooks |= has_key("hooks") || has_key("exec_watch");
            self.announcements |= has_key("announce");
            self.site |= has_key("site");
        }
    }
}

/// Returns the key among `known` that an unknown key resembles.
pub(super) fn find_meant<'k>(entry: &Entry<'_>, known: &[&'k str]) -> Option<&'k str> {
    let is_known = known
        .iter()
        .any(|name| name.replace('-', "_") == entry.name);
    if is_known {
        return None;
    }
    nearest(&entry.name.to_ascii_lowercase(), known.iter().copied())
}

/// Returns whether a key resembles one of `names`, and is not read as that section of `coreos`. If `coreos`
/// itself has the wrong type, all its sections count as ignored.
fn has_ignored_section(root: &Node, names: &[&str], has_right_type: fn(&Node) -> bool) -> bool {
    let is_meant = |name: &str| nearest(&name.to_lowercase(), names.iter().copied()).is_some();

    for top in root.nested_entries() {
        if is_meant(&top.name) {
            return true;
        }
        if top.name != "coreos" {
            continue;
        }
        if !top.value.is_map() && top.value.value != Value::Null {
            return true;
        }

        for section in top.value.nested_entries() {
            let is_read = root.is_map()
                && top.value.is_map()
                && names.contains(&section.name.as_str())
                && has_right_type(section.value);
            // A role may have any name.
            let inner = section.value.nested_entries();
            let is_nested =
                section.name != "etcd_roles" && inner.iter().any(|entry| is_meant(&entry.name));
            if is_nested || is_meant(&section.name) && !is_read {
                return true;
            }
        }
    }
    false
}
