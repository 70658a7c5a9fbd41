//! Reads a cloud-config that is embedded in the `write_files` section of cloud-init's user-data.
//! This module does no I/O.
//!
//! Users embed oxetcd's cloud-config as a file because it has a `coreos` section, which
//! cloud-init's schema does not allow in the user-data itself.

use oxetcd_base::yaml::node::{Node, Value};
use oxetcd_base::yaml::read;
use oxetcd_base::yaml::report::{Position, Report, Severity, quoted};

use super::addresses::Addresses;
use super::document::secured_files::list_items;
use super::document::{self, FileEntry, Sections};
use super::expansion::Decoder;
use super::form::{self, DOCUMENT_BYTES_MAX, Form};
use super::paths::{self, DOCUMENT};
use super::substitute;

/// The settings that cloud-init accepts in an item of `write_files`.
const KEYS: &[&str] = &[
    "append",
    "content",
    "defer",
    "encoding",
    "owner",
    "path",
    "permissions",
    "source",
];

/// A cloud-config extracted from the `write_files` section of user-data.
pub(super) struct Embedded {
    /// The decoded content, exactly as cloud-init writes it to disk.
    pub(super) content: Vec<u8>,
    /// Whether the outer user-data also has a `coreos` section of its own.
    pub(super) has_rival: bool,
}

/// Copies the `coreos` section from a cloud-config embedded in `write_files` to the top level of
/// `outer`, so that it is parsed like any other section.
///
/// `text` is the original user-data. `outer` is its YAML tree, with variables such as
/// `$private_ipv4` already substituted.
pub(super) fn lift(
    outer: &mut Node,
    text: &str,
    addresses: &Addresses,
    sections: &Sections,
    report: &mut Report,
) {
    let written = read::read_first(text).map_or_else(|_| outer.clone(), |(node, _)| node);
    let item = find_item(&written);
    if let Some(item) = item {
        restore_variables(outer, item);
    }
    if !sections.has_top("coreos") {
        return;
    }

    match (item, outer.get("coreos")) {
        (None, Some(_)) => {}
        (None, None) => {
            let items = list_items(&written);
            report_misplaced(&written, &items, &mut Decoder::default(), report);
        }
        (Some(item), Some(_)) => report.warning(
            item.position.without_column(),
            format!("{DOCUMENT} overrides the top-level coreos section at each boot; keep only one of them"),
        ),
        (Some(item), None) => {
            let inner = read_item(item, text, addresses, report);
            if let (Some(inner), Value::Map(pairs)) = (inner, &mut outer.value) {
                pairs.extend(select_sections(&inner, report));
            }
        }
    }
}

/// Extracts the cloud-config that is embedded in the `write_files` section of `user_data`, if there is one.
pub(super) fn extract(user_data: &[u8]) -> Option<Embedded> {
    let Form::CloudConfig(text) = form::detect(user_data, &mut Report::default())? else {
        return None;
    };
    let (node, _) = read::read_first(&text).ok()?;
    Some(Embedded {
        content: decode(find_item(&node)?, &mut Decoder::default()),
        has_rival: node.get("coreos").is_some(),
    })
}

/// Returns whether a text has a line that begins a `coreos` section.
pub(super) fn has_section(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text).replace(['"', '\'', ' '], "");
    text.split(['\n', '{'])
        .any(|line| line.starts_with("coreos:"))
}

fn find_item(document: &Node) -> Option<&Node> {
    list_items(document)
        .into_iter()
        .rfind(|item| has_path(item))
}

pub(super) fn has_path(item: &Node) -> bool {
    let path = item.get("path").and_then(Node::scalar).map(paths::clean);
    // Treat `/run/credstore` like `/etc/credstore`, because systemd loads credentials from both.
    path.is_some_and(|path| path.replacen("/run/", "/etc/", 1) == DOCUMENT)
}

fn to_entry(item: &Node) -> FileEntry {
    let (entry, _) = document::parse_file(item, &mut Report::default()).unwrap_or_default();
    entry
}

pub(super) fn decode(item: &Node, decoder: &mut Decoder) -> Vec<u8> {
    decoder
        .decode(&to_entry(item), &mut Report::default())
        .unwrap_or_default()
}

/// Undoes variable substitution in the `write_files` item that contains the embedded cloud-config.
/// Variables such as `$private_ipv4` must remain, because they are substituted again at each boot.
///
/// `written` is the original item, before substitution.
fn restore_variables(outer: &mut Node, written: &Node) {
    let Value::Map(pairs) = &mut outer.value else {
        return;
    };

    for (_, section) in pairs {
        if let Value::List(items) = &mut section.value {
            for item in items.iter_mut().filter(|item| has_path(item)) {
                item.clone_from(written);
            }
        }
    }
}

/// Reports a cloud-config that is embedded in the user-data but would not be written to
/// [`DOCUMENT`], for example because of a typo in its path. Without that file, the host would start
/// an unsecured cluster of its own.
fn report_misplaced(node: &Node, items: &[&Node], decoder: &mut Decoder, report: &mut Report) {
    for child in node.children() {
        report_misplaced(child, items, decoder, report);
    }

    let content = decode(node, decoder);
    let is_document =
        content.starts_with(b"#") && form::is_cloud_config(&content) && has_section(&content);
    let has_name = |(_, value): &(Node, Node)| value.scalar() == Some(DOCUMENT);
    if !is_document && !node.pairs().iter().any(has_name) {
        return;
    }

    let is_item =
        items.iter().any(|item| std::ptr::eq(*item, node)) && node.find_duplicate().is_none();
    let path = to_entry(node)
        .path
        .filter(|path| is_item && path.value.contains('/'));
    let Some(path) = path else {
        let message = format!(
            "this document is not applied; expected an item of write_files with path: {DOCUMENT}"
        );
        return report.error(node.position.without_column(), message);
    };

    let message = format!(
        "the coreos section in {} is not applied; expected path: {DOCUMENT}",
        quoted(&path.value)
    );
    if path.value.contains("credstore") || path.value.contains("etcd.cloud-config") {
        report.error(path.position, message);
    } else {
        // Report a note instead of an error, because the file may be intended as user-data for
        // other hosts.
        report.note(path.position, message);
    }
}

/// Validates a `write_files` item that contains a cloud-config, and parses that cloud-config. The
/// line and column numbers in the result refer to `outer`, the text of the enclosing document.
fn read_item(item: &Node, outer: &str, addresses: &Addresses, report: &mut Report) -> Option<Node> {
    let entry = to_entry(item);
    for key in item
        .other_keys(KEYS)
        .filter(|key| key.plain() != Some("<<"))
        .chain(item.find_duplicate())
    {
        let name = quoted(key.scalar().unwrap_or_default());
        let message = format!(
            "unexpected key {name} in the item of {DOCUMENT}; expected path, permissions and content, once each"
        );
        report.error(key.position.without_column(), message);
    }

    let mode = entry.permissions.as_ref();
    let is_private = mode.is_some_and(|mode| mode.value.ends_with("00"));
    if !is_private {
        let message = format!("{DOCUMENT} may hold secrets; set permissions: \"0600\"");
        report.warning(mode.map_or(entry.position, |mode| mode.position), message);
    }

    let start = item
        .get("content")
        .unwrap_or(item)
        .position
        .without_column();
    let content = Decoder::default().decode(&entry, report)?;
    let Some(Form::CloudConfig(text)) = form::detect(&content, &mut Report::default()) else {
        let message = format!(
            "{DOCUMENT} is no cloud-config; expected content: | and below it the line #cloud-config"
        );
        return report.reject(start, message);
    };

    let node = if let Some(aligned) = align(&text, outer, start.line) {
        substitute::read_nodes(&aligned, addresses, report)?
    } else {
        let mut found = Report::default();
        let node = substitute::read_nodes(&text, addresses, &mut found);
        for finding in found.findings() {
            let message = format!("in this content: {}", finding.message);
            if finding.severity == Severity::Note {
                report.note(start, message);
            } else {
                report.error(start, message);
            }
        }
        let mut node = node?;
        move_to(&mut node, start);
        node
    };

    if node.get("coreos").is_none() {
        report.error(start, format!("{DOCUMENT} has no coreos section"));
    }
    Some(node)
}

/// Pads `block` with newlines and indentation to its position in `outer`, so that parse errors
/// point to the right line and column.
///
/// Returns `None` unless `block` is a YAML literal block (`|`) directly after line `start`.
fn align(block: &str, outer: &str, start: usize) -> Option<String> {
    let mut indent = outer
        .lines()
        .nth(start)?
        .strip_suffix(block.lines().next()?)?;
    let added_bytes = indent.len().saturating_mul(block.lines().count());
    if !indent.trim().is_empty() || added_bytes > DOCUMENT_BYTES_MAX {
        return None;
    }

    // Do not indent a block that contains `---` or `...` lines. These YAML document markers are
    // valid only in the first column.
    if block.contains("\n---") || block.contains("\n...") {
        indent = "";
    }
    let lines = block.split_inclusive('\n').flat_map(|line| [indent, line]);
    Some("\n".repeat(start) + &lines.collect::<String>())
}

fn move_to(node: &mut Node, position: Position) {
    node.position = position;
    if let Value::List(items) = &mut node.value {
        items.iter_mut().for_each(|item| move_to(item, position));
    } else if let Value::Map(pairs) = &mut node.value {
        for (key, value) in pairs {
            move_to(key, position);
            move_to(value, position);
        }
    }
}

/// Returns the `coreos` section of an embedded cloud-config, along with any unknown sections. Warns
/// about every section other than `coreos`, because only `coreos` is applied.
fn select_sections(inner: &Node, report: &mut Report) -> Vec<(Node, Node)> {
    let mut pairs = inner.pairs().to_vec();
    pairs.retain(|(key, _)| {
        let Some(name) = key.scalar().filter(|name| *name != "coreos") else {
            return true;
        };

        let message = format!(
            "{} is ignored: only coreos is applied from {DOCUMENT}",
            quoted(name)
        );
        report.warning(key.position.without_column(), message);
        // Drop the section if its name is valid in a cloud-config. Otherwise keep it, so that
        // validation reports the unknown name.
        Sections::from_names([name]).is_err()
    });
    pairs
}
