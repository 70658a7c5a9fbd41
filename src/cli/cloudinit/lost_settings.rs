//! Finds the settings of `coreos` that cloud-init has dropped when it merged the parts of the user-data. By default, a
//! later part replaces the whole `coreos` or `write_files` of an earlier one. This module does no I/O.

use std::collections::BTreeSet;

use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_base::yaml::read::read_first;
use oxetcd_base::yaml::report::Report;
use oxetcd_system::config::sources::protection::is_security_key;

use super::document::CLUSTER_KEYS;
use super::document::secured_files::list_items;
use super::embedded;
use super::expansion::Decoder;
use super::form::{self, DOCUMENT_BYTES_MAX, Form};

/// Maximum number of parts that are parsed, because aliases can make each of them large.
const PARTS_MAX: usize = 16;

/// Maximum number of embedded documents of one part that are examined.
const EMBEDDED_MAX: usize = 2;

/// A section of `coreos`, and one of its keys or the name of one of its items.
type Setting = (String, String);

/// The settings that some part of the user-data has, and the merged document lacks.
pub(super) struct LostSettings {
    lost: BTreeSet<Setting>,
    applied: BTreeSet<Setting>,
}

impl LostSettings {
    /// Compares the `parts` with the document that is applied.
    pub(super) fn find(parts: &[String], document: &[u8]) -> Self {
        let mut lost = BTreeSet::new();
        let mut decoder = Decoder::default();
        let relevant = parts
            .iter()
            .filter(|part| part.contains("coreos") || part.contains("credstore"));
        for part in relevant.take(PARTS_MAX) {
            lost.extend(list_given(part, &mut decoder));
        }

        let applied = if lost.is_empty() {
            BTreeSet::new()
        } else {
            list_applied(document)
        };
        lost.retain(|setting| !applied.contains(setting));
        Self { lost, applied }
    }

    /// Returns whether the host would found a cluster of its own, or lack a protection.
    pub(super) fn endangers_etcd(&self) -> bool {
        let (lost, applied) = (list_options(&self.lost), list_options(&self.applied));
        let names_cluster = |keys: &[&str]| keys.iter().any(|key| CLUSTER_KEYS.contains(key));
        let is_vital = |key: &&str| *key == "data_dir" || is_security_key(key);

        !lost.is_empty() && applied.is_empty()
            || names_cluster(&lost) && !names_cluster(&applied)
            || lost.iter().any(is_vital)
    }

    /// Names the lost sections and gives the remedy, if anything is lost.
    pub(super) fn describe(&self) -> Option<String> {
        let sections = BTreeSet::from_iter(
            self.lost
                .iter()
                .map(|(section, _)| format!("coreos.{section}")),
        );
        if sections.is_empty() {
            return None;
        }

        Some(format!(
            "settings of {}, which cloud-init has dropped when it merged the parts of the user-data; put the whole \
             coreos section into one part, and see cloud-init status --long",
            Vec::from_iter(sections).join(", ")
        ))
    }
}

fn list_options(settings: &BTreeSet<Setting>) -> Vec<&str> {
    let options = settings.iter().filter(|(section, _)| section == "etcd");
    options.map(|(_, key)| key.as_str()).collect()
}

/// Lists the settings in one part: those at its top level, and those of the documents that it embeds.
fn list_given(part: &str, decoder: &mut Decoder) -> BTreeSet<Setting> {
    // A statement of Jinja may leave any line out.
    if part.contains("{%") {
        return BTreeSet::new();
    }

    let Ok((root, _)) = read_first(part) else {
        // cloud-init drops a part that is not valid YAML. A template may become valid, though.
        let has_options = part.lines().any(|line| line.starts_with("coreos:"))
            && part.lines().any(|line| line.trim() == "etcd:")
            && !part.contains("{{");
        let unknown = (String::from("etcd"), String::new());
        return BTreeSet::from_iter(has_options.then_some(unknown));
    };

    let mut settings = list_settings(&root);
    let items = list_items(&root).into_iter();
    for item in items
        .filter(|item| embedded::has_path(item))
        .take(EMBEDDED_MAX)
    {
        let content = embedded::decode(item, decoder);
        if content.len() <= DOCUMENT_BYTES_MAX {
            settings.extend(parse(&content).iter().flat_map(list_settings));
        }
    }
    settings
}

/// Lists the settings that take effect: those at the top level, or else those of the embedded document.
fn list_applied(document: &[u8]) -> BTreeSet<Setting> {
    let root = match embedded::extract(document) {
        Some(inner) if !inner.has_rival => parse(&inner.content),
        Some(_) | None => parse(document),
    };
    root.iter().flat_map(list_settings).collect()
}

fn parse(document: &[u8]) -> Option<Node> {
    let Form::CloudConfig(text) = form::detect(document, &mut Report::default())? else {
        return None;
    };
    read_first(&text).ok().map(|(root, _)| root)
}

fn list_settings(root: &Node) -> BTreeSet<Setting> {
    let tops = root.quiet_entries();
    let tops = tops.iter().filter(|top| top.name == "coreos");

    let mut settings = BTreeSet::new();
    for section in tops.flat_map(|top| top.value.quiet_entries()) {
        let name = match section.name.as_str() {
            "etcd2" => "etcd",
            "exec_watch" => "hooks",
            "oem" | "update" => continue,
            name => name,
        };
        let keys = list_keys(section.value).into_iter();
        settings.extend(keys.map(|key| (name.to_owned(), key)));
    }
    settings
}

/// Lists the keys of a mapping, or the names of the items of a list. A text has one key without a name.
fn list_keys(section: &Node) -> Vec<String> {
    let to_name = |item: &Node| {
        let name = item.get("name").or(item.get("unit")).unwrap_or(item);
        // A template's name differs from the rendered one.
        let name = name.scalar().filter(|name| !name.contains("{{"));
        name.map(String::from)
    };

    match &section.value {
        Value::Map(_) => {
            let entries = section.quiet_entries().into_iter();
            entries.map(|entry| entry.name).collect()
        }
        Value::List(items) => items.iter().filter_map(to_name).collect(),
        Value::Scalar { .. } => vec![String::new()],
        Value::Null | Value::Bytes(_) | Value::Invalid(_) => Vec::new(),
    }
}
