//! Finds security settings that are misplaced in a cloud-config, and so have no effect. Reports
//! them as errors, because the host would start unprotected. Does the same for the options that name the cluster.

use oxetcd_base::util::nearest::nearest;
use oxetcd_base::yaml::node::{Entry, Node, Value};
use oxetcd_base::yaml::report::{Report, quoted};
use oxetcd_system::config::sources::protection::{self, is_security_key};

use super::Document;
use super::secured_files::has_text;

/// The options by which a host finds its cluster.
pub(crate) const CLUSTER_KEYS: [&str; 4] = ["discovery", "initial_cluster", "peers", "peers_file"];

/// Reports security settings that would be silently ignored: they appear somewhere in the YAML tree
/// `root`, but were not parsed into `document`.
pub(super) fn check(root: &Node, document: &Document, report: &mut Report) {
    let top = root.quiet_entries();
    let coreos = top.iter().filter(|entry| entry.name == "coreos");
    let sections: Vec<_> = coreos
        .flat_map(|entry| entry.value.quiet_entries())
        .collect();
    let used = if document.is_etcd2 { "etcd2" } else { "etcd" };
    let read = sections
        .iter()
        .filter(|section| section.name == "etcd" || section.name == used);
    let mut search = Search {
        options: read
            .flat_map(|section| section.value.quiet_entries())
            .collect(),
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
    if sections.is_empty() {
        return;
    }

    for entry in &top {
        let is_anchor = sections
            .iter()
            .chain(&search.options)
            .any(|later| is_anchor_of(entry, later));
        if is_anchor {
            continue;
        }

        // Look for etcd options that were put at the top level by mistake. Skip mappings and
        // `proxy`, which could belong to other tools.
        let may_be_option = !entry.value.is_map() && entry.name != "proxy";
        // `etcd-roles` is a mapping too, but no other tool uses that name.
        if may_be_option || entry.name == "etcd_roles" {
            search.check_key(entry);
        }
    }

    for section in &sections {
        search.search_section(section);
    }
}

/// Reports each misplaced option that names the cluster, unless another such option is in effect.
pub(super) fn check_cluster_options(root: &Node, document: &Document, report: &mut Report) {
    let is_in_effect = |key: &str| {
        let variable = format!("ETCD_{}", key.to_ascii_uppercase());
        let option = document.etcd.values.get(&variable);
        // A drop-in or a file of the document may set the variable too.
        option.is_some_and(|option| !option.value.is_empty())
            || has_text(root, &format!("{variable}="))
    };
    let Some(coreos) = root.get("coreos") else {
        return;
    };
    if CLUSTER_KEYS.into_iter().any(is_in_effect) {
        return;
    }

    let is_etcd = |entry: &Entry<'_>| matches!(entry.name.as_str(), "etcd" | "etcd2");
    let mut unread = Vec::new();
    for section in root.quiet_entries().into_iter().filter(is_etcd) {
        unread.extend(section.value.nested_entries());
    }
    for section in coreos.nested_entries() {
        let is_read = coreos.is_map() && section.value.is_map();
        if is_etcd(&section) && !is_read {
            unread.extend(section.value.nested_entries());
        }
        for indented in section.value.nested_entries().into_iter().filter(is_etcd) {
            unread.extend(indented.value.nested_entries());
        }
        unread.push(section);
    }

    for entry in unread {
        let is_empty = entry.value.value == Value::Null || entry.value.scalar() == Some("");
        if CLUSTER_KEYS.contains(&entry.name.as_str()) && !is_empty {
            let message = format!(
                "{} has no effect here, so this host would found a cluster of its own; it belongs directly below coreos.etcd (check the indentation)",
                quoted(entry.written)
            );
            report.error(entry.position, message);
        }
    }
}

/// Guesses whether the entry `later` is a YAML alias of the top-level `entry`.
fn is_anchor_of(entry: &Entry<'_>, later: &Entry<'_>) -> bool {
    let is_same = match entry.value.scalar() {
        // Detect an alias by its position, because the parser gives an alias the same position as
        // its anchor.
        Some(_) => later.value.position == entry.value.position,
        None => entry.name == later.name,
    };
    is_same && entry.position.line < later.position.line
}

struct Search<'a> {
    /// The entries that are correctly placed in `coreos.etcd`, or in `coreos.etcd2` if that section
    /// is used instead.
    options: Vec<Entry<'a>>,
    report: &'a mut Report,
}

impl Search<'_> {
    /// Searches the cloud-config sections that belong to other tools, such as cloud-init, for a
    /// `coreos`, `etcd` or `etcd2` section that was nested there by mistake.
    fn search_foreign(&mut self, node: &Node, is_top: bool) {
        let entries = node.nested_entries();
        let is_coreos =
            |entry: &Entry<'_>| nearest(&entry.name.to_ascii_lowercase(), ["coreos"]).is_some();
        let is_beside_coreos = is_top
            || entries
                .iter()
                .any(|entry| is_coreos(entry) && entry.value.value == Value::Null);

        for entry in &entries {
            let is_correctly_placed =
                is_top && node.is_map() && entry.name == "coreos" && entry.value.is_map();
            if is_correctly_placed {
                continue;
            }

            let is_unindented_etcd =
                is_beside_coreos && matches!(entry.name.as_str(), "etcd" | "etcd2");
            if is_coreos(entry) || is_unindented_etcd {
                self.search(entry.value);
            } else {
                self.search_foreign(entry.value, false);
            }
        }
    }

    fn search_section(&mut self, section: &Entry<'_>) {
        match section.name.as_str() {
            // Skip `etcd-roles`: its keys are arbitrary role names, and its own parser already rejects unknown settings.
            "etcd_roles" => {}
            // Report security settings in `coreos.etcd2` that would have no effect. That section is
            // ignored if `coreos.etcd` also exists.
            "etcd2" if section.value.is_map() => {
                for entry in section.value.quiet_entries() {
                    // Certificate options need no check here, because `refuse_ignored_tls` reports
                    // them.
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
        // Skip a hook's `environment`, because its variables have arbitrary names and could be
        // mistaken for misplaced security settings.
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
        // Accept a misplaced setting if it also appears in the right place with the same value. The
        // misplaced copy might exist just to define a YAML anchor.
        let is_read = || {
            self.options.iter().any(|option| {
                option.name == entry.name && option.value.scalar() == entry.value.scalar()
            })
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

/// Reports an error for each misplaced etcd security setting in `coreos.units`. A setting takes
/// effect only in the `content` of a unit or drop-in that has a name. Anywhere else, it would be
/// silently ignored.
pub(super) fn check_units(node: &Node, document: &Document, report: &mut Report) {
    let named_units = document.units.iter().filter(|unit| unit.name.is_some());
    let mut contents = named_units.flat_map(|unit| {
        let drop_ins = unit
            .drop_ins
            .iter()
            .filter(|drop_in| drop_in.name.is_some());
        drop_ins
            .map(|drop_in| &drop_in.content)
            .chain(&unit.content)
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
