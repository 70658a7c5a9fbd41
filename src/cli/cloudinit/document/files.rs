//! Parses the items of `write_files`.

use oxetcd_base::yaml::node::{Located, Node};
use oxetcd_base::yaml::report::{Position, Report};

use super::values::read_switch;
use crate::keys::{FILE, list_names};
use crate::permissions::{exceeds_owner, find_decimal, parse_number, parse_octal};

/// An item of the cloud-config's `write_files` list, before it is validated and its content is
/// decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileEntry {
    /// The position of the item's first line in the document.
    pub position: Position,
    /// The destination path, not yet validated or normalized.
    pub path: Option<Located<String>>,
    /// The file's content, not yet decoded according to `encoding`. `None` for an empty file.
    pub content: Option<Located<Vec<u8>>>,
    /// The encoding of the content, such as `base64` or `gzip`.
    pub encoding: Option<Located<String>>,
    /// The file mode in octal digits, such as `0644`.
    pub permissions: Option<Located<String>>,
    /// The owner as `user` or `user:group`, by name or by number.
    pub owner: Option<Located<String>>,
}

/// When and how an item is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FilePolicy {
    pub(crate) if_exists: IfExists,
    pub(crate) is_deferred: bool,
    /// Whether a part of the item is ignored. That part may have been meant to preserve the file, or to keep it private.
    pub(crate) is_faulty: bool,
}

/// The write mode of a `write_files` item whose file already exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum IfExists {
    #[default]
    Replace,
    Append,
}

pub(crate) fn parse(node: &Node, report: &mut Report) -> Option<(FileEntry, FilePolicy)> {
    let mut findings = Report::default();
    let mut policy = FilePolicy::default();
    let mut file = read(node, &mut policy, &mut findings);
    if let Some(file) = &mut file {
        file.permissions = file
            .permissions
            .take()
            .and_then(|permissions| to_octal(node, permissions, &mut findings));
    }

    policy.is_faulty = !findings.is_clean();
    report.append(findings);
    Some((file?, policy))
}

/// Rewrites `permissions` in octal digits if `item` has them as a YAML integer, such as `420` for 0644. Ignores a number
/// whose digits cannot be meant as they are.
fn to_octal(
    item: &Node,
    mut permissions: Located<String>,
    report: &mut Report,
) -> Option<Located<String>> {
    let entries = item.quiet_entries();
    let entry = entries.iter().rfind(|entry| entry.name == "permissions");
    let number = entry.and_then(|entry| entry.value.plain());
    if let Some(mode) = number.and_then(parse_number) {
        permissions.value = format!("0{mode:03o}");
    }

    let text = &permissions.value;
    let is_doubtful = number.is_some() || find_decimal(text).is_some();
    if let Some(mode) = parse_octal(text).filter(|mode| is_doubtful && exceeds_owner(*mode)) {
        let message = format!(
            "permissions are {text}, which gives others a right that the owner lacks; write the octal mode in quotes, \
             such as \"0644\", or \"0{mode:03o}\" if you mean that"
        );
        report.warning(permissions.position, message);
        return None;
    }
    Some(permissions)
}

fn read(node: &Node, policy: &mut FilePolicy, report: &mut Report) -> Option<FileEntry> {
    const WHAT: &str = "a file";
    let mut file = FileEntry {
        position: node.position.without_column(),
        ..FileEntry::default()
    };
    let entries = node.entries(WHAT, report);
    if !node.is_map() {
        return None;
    }

    for entry in entries {
        let part = match entry.name.as_str() {
            "path" => &mut file.path,
            "content" => {
                let content = entry.value.bytes("the content of a file", report);
                let position = entry.position;
                let content = content.map(|value| Located { value, position });
                file.content = content.or(file.content);
                continue;
            }
            "append" => {
                policy.if_exists = match read_switch(entry.value, "append", report) {
                    Some(true) => IfExists::Append,
                    Some(false) | None => IfExists::Replace,
                };
                continue;
            }
            "defer" => {
                policy.is_deferred = read_switch(entry.value, "defer", report) == Some(true);
                continue;
            }
            "encoding" => &mut file.encoding,
            "permissions" => &mut file.permissions,
            "owner" => &mut file.owner,
            _ => {
                entry.report_unknown(WHAT, &list_names(FILE), report);
                continue;
            }
        };

        let value = entry.text(&format!("the {} of a file", entry.name), report);
        *part = value.or(part.take());
    }
    Some(file)
}
