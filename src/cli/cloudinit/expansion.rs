//! Limits what a document expands to through compression, `append`, lists and the host name.
//!
//! The YAML reader limits aliases.

use std::collections::BTreeMap;

use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::report::{Position, Report, quoted};
use oxetcd_base::yaml::scalar::decode_base64;

use super::document::{FileEntry, Sections};
use super::form::gunzip;

/// Maximum size of one file after decompression, in bytes.
const FILE_BYTES_MAX: usize = 16 << 20;

/// Maximum size of all files of a document, in bytes.
const TOTAL_BYTES_MAX: usize = 64 << 20;

/// Maximum size of the host names that replace the variables in `coreos`, in bytes.
const NAMES_BYTES_MAX: usize = 1 << 20;

/// Maximum number of values in `users` and `ssh_authorized_keys`. One text can list many names or keys.
const ACCOUNT_VALUES_MAX: usize = 10_000;

/// Maximum number of items of a list in `coreos`.
const ITEMS_MAX: usize = 5_000;

/// A decoder for the items of one `write_files`, which together must not exceed [`TOTAL_BYTES_MAX`].
#[derive(Default)]
pub(crate) struct Decoder {
    used_bytes: usize,
}

impl Decoder {
    /// Returns the content of a file. Only the item that exceeds the limit is reported, and later items are not decoded.
    pub(crate) fn decode(&mut self, entry: &FileEntry, report: &mut Report) -> Option<Vec<u8>> {
        if self.is_exhausted() {
            return None;
        }

        let (mut bytes, is_compressed) = decode_text(entry, report)?;
        let position = entry
            .content
            .as_ref()
            .map_or(entry.position, |content| content.position);
        if is_compressed {
            bytes = match gunzip(&bytes, FILE_BYTES_MAX) {
                Ok(bytes) => bytes,
                Err(error) => {
                    // The fault may have shown only after a whole file.
                    self.used_bytes += FILE_BYTES_MAX;
                    return report.reject(position, format!("cannot decompress content: {error}"));
                }
            };
        }

        self.charge(bytes.len(), position, report)?;
        Some(bytes)
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.used_bytes > TOTAL_BYTES_MAX
    }

    /// Counts further bytes against the limit. Returns `None` if they exceed it.
    pub(crate) fn charge(
        &mut self,
        bytes: usize,
        position: Position,
        report: &mut Report,
    ) -> Option<()> {
        self.used_bytes += bytes;
        if self.is_exhausted() {
            let message = format!(
                "the files of the document exceed the limit of {} MiB, counted after decompression and after each append",
                TOTAL_BYTES_MAX >> 20
            );
            return report.reject(position, message);
        }
        Some(())
    }
}

/// Undoes the base64 of an item. Also returns whether the result is compressed.
fn decode_text(entry: &FileEntry, report: &mut Report) -> Option<(Vec<u8>, bool)> {
    let empty = Vec::new();
    let (written, position) = match &entry.content {
        Some(content) => (&content.value, content.position),
        None => (&empty, entry.position),
    };
    let Some(encoding) = &entry.encoding else {
        return Some((written.clone(), false));
    };

    let (compressed, base64) = match encoding.value.trim().to_lowercase().as_str() {
        "" | "text/plain" => (false, false),
        "b64" | "base64" => (false, true),
        "gz" | "gzip" => (true, false),
        "gz+b64" | "gz+base64" | "gzip+b64" | "gzip+base64" => (true, true),
        _ => {
            let message = format!(
                "encoding is {}, expected base64, gzip, gzip+base64 or text/plain",
                quoted(&encoding.value)
            );
            report.error(encoding.position, message);
            return report.reject(position, "content cannot be decoded");
        }
    };

    let bytes = if base64 {
        // YAML turns the line breaks of a folded text into spaces.
        match decode_base64(&String::from_utf8_lossy(written).replace([' ', '\t'], "")) {
            Ok(bytes) => bytes,
            Err(error) => {
                return report.reject(position, format!("content is not valid base64: {error}"));
            }
        }
    } else {
        written.clone()
    };

    Some((bytes, compressed && entry.content.is_some()))
}

/// Checks the length of each selected list whose items are compared with each other.
pub(crate) fn check_lists(root: &Node, sections: &Sections, report: &mut Report) -> Option<()> {
    let (mut account_values, mut items) = (0, BTreeMap::new());
    for top in root.quiet_entries() {
        if matches!(top.name.as_str(), "users" | "ssh_authorized_keys")
            && sections.has_top(&top.name)
        {
            account_values += count_values(top.value);
            if account_values > ACCOUNT_VALUES_MAX {
                let message = format!(
                    "the users and SSH keys exceed the limit of {ACCOUNT_VALUES_MAX} values"
                );
                return report.reject(top.position, message);
            }
        } else if top.name == "coreos" {
            let mut selected = top.value.quiet_entries();
            selected.retain(|section| sections.has_coreos(&section.name));
            for section in selected {
                let count = items.entry(section.name).or_insert(0);
                *count += section.value.children().count();
                if *count > ITEMS_MAX {
                    let message = format!(
                        "coreos.{} exceeds the limit of {ITEMS_MAX} items",
                        section.written
                    );
                    return report.reject(section.position, message);
                }
            }
        }
    }
    Some(())
}

/// Counts the texts in `node`. A text with commas or several lines counts once for each of its parts.
fn count_values(node: &Node) -> usize {
    let parts = node
        .scalar()
        .map(|text| text.trim_end().split([',', '\n']).count());
    parts.unwrap_or_default() + node.children().map(count_values).sum::<usize>()
}

/// Checks that `coreos` stays within its limit when `hostname` replaces its variables.
pub(crate) fn check_host_names(root: &Node, hostname: &str, report: &mut Report) -> Option<()> {
    let sections = root.quiet_entries().into_iter();
    let sections = sections.filter(|entry| entry.name == "coreos");
    let uses: usize = sections.map(|entry| count_host_names(entry.value)).sum();

    if uses.saturating_mul(hostname.len()) > NAMES_BYTES_MAX {
        let message = format!(
            "the host names in coreos exceed the limit of {} MiB",
            NAMES_BYTES_MAX >> 20
        );
        return report.reject(Position::default(), message);
    }
    Some(())
}

fn count_host_names(node: &Node) -> usize {
    let text = node.scalar().unwrap_or_default();
    let own = text.matches("%H").count() + text.matches("$hostname").count();
    own + node.children().map(count_host_names).sum::<usize>()
}
