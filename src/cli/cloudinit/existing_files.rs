//! Resolves the items of a document whose effect depends on a file that the host already has. This module does no I/O.

use std::collections::BTreeMap;

use memchr::memmem;

use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::Report;
use oxetcd_system::config::sources::file::SYSTEM_PATH;

use super::apply::SYSTEM_FILE_BYTES_MAX;
use super::document::{Document, FileEntry, IfExists};
use super::expansion::Decoder;
use super::paths::{clean, is_credential};

/// The current state of a path on the host.
pub(crate) enum Existing {
    Missing,
    File(ExistingFile),
    /// A file that is too large to read. Its `content` is left empty.
    Oversized(ExistingFile),
    /// Something that cannot be read as a file, with the reason.
    Unreadable(String),
    /// The caller has no access to the host, as in a dry run without root.
    Unknown,
}

pub(crate) struct ExistingFile {
    /// The path of the file itself, which differs from the requested path if that is a symbolic link.
    pub(crate) path: String,
    pub(crate) content: Vec<u8>,
    pub(crate) mode: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// Whether the file has an ACL, whose mask then takes the place of the group's rights in `mode`.
    pub(crate) has_acl: bool,
}

/// A function that returns what the host has at a path.
pub(crate) type Inspect<'a> = &'a dyn Fn(&str) -> Existing;

/// Rewrites `write_files`, so that each remaining item has the whole content of its file, without an encoding. Returns
/// the paths whose new content continues the host's own.
pub(super) fn resolve(
    document: &mut Document,
    inspect: Inspect<'_>,
    report: &mut Report,
) -> Vec<String> {
    let entries = std::mem::take(&mut document.write_files).into_iter();
    let mut items = Vec::from_iter(entries.zip(std::mem::take(&mut document.file_policies)));
    items.sort_by_key(|(_, policy)| policy.is_deferred);

    let mut decoder = Decoder::default();
    for (entry, _) in &mut items {
        let value = decoder.decode(entry, report).unwrap_or_default();
        let position = entry.position;
        entry.content = Some(Located { value, position });
        entry.encoding = None;
    }

    // Find the next item of each file, because it may continue the last line of an item that appends.
    let mut later = BTreeMap::new();
    let mut successors = Vec::new();
    for (entry, _) in items.iter().rev() {
        successors.push(later.insert(to_path(entry), entry));
    }

    let mut resolver = Resolver {
        inspect,
        report,
        decoder,
        files: Vec::new(),
        last_items: BTreeMap::new(),
        extended: Vec::new(),
    };
    for ((entry, policy), next) in items.iter().zip(successors.into_iter().rev()) {
        match to_path(entry) {
            Some(path) if policy.is_faulty => {
                if is_read_by_etcd(&path, document) && resolver.is_new(&path) {
                    resolver.push(entry.clone());
                } else {
                    let item = format!("the file {path}, because a part of its item is ignored");
                    document.ignored.items.push(item);
                }
            }
            Some(path) if policy.if_exists == IfExists::Append => {
                resolver.append(entry, &path, next);
            }
            Some(_) | None => resolver.push(entry.clone()),
        }
    }

    document.write_files = resolver.files;
    resolver.extended
}

/// Returns whether etcd takes its options or its certificates from `path`. Without that file, etcd would not start, or
/// would found a cluster of its own.
fn is_read_by_etcd(path: &str, document: &Document) -> bool {
    let mut options = document.etcd.values.values();
    [SYSTEM_PATH, "/etc/default/etcd"].contains(&path)
        || is_credential(path)
        || path.contains("/systemd/system/etcd.service")
        || options.any(|option| option.value == path)
}

struct Resolver<'a> {
    inspect: Inspect<'a>,
    report: &'a mut Report,
    decoder: Decoder,
    /// The items that are resolved so far. Of several with one path, the last counts.
    files: Vec<FileEntry>,
    /// The index in `files` of the last item with each path.
    last_items: BTreeMap<String, usize>,
    /// The paths whose new content continues the host's own.
    extended: Vec<String>,
}

impl Resolver<'_> {
    fn push(&mut self, entry: FileEntry) {
        if let Some(path) = to_path(&entry) {
            self.last_items.insert(path, self.files.len());
        }
        self.files.push(entry);
    }

    fn is_new(&self, path: &str) -> bool {
        !self.last_items.contains_key(path) && matches!((self.inspect)(path), Existing::Missing)
    }

    /// Adds an item that has the content of the file, followed by that of `entry`. `next` is the next item for that file.
    fn append(&mut self, entry: &FileEntry, path: &str, next: Option<&FileEntry>) {
        if self.decoder.is_exhausted() {
            return;
        }
        let Some(base) = self.find_earlier(path).or_else(|| self.read(entry, path)) else {
            return;
        };

        let (position, content) = (entry.position, get_content(&base));
        if self
            .decoder
            .charge(content.len(), position, self.report)
            .is_none()
        {
            return;
        }
        let next = next.map(get_content).unwrap_or_default();
        let value = append_once(content, get_content(entry), next);
        self.push(FileEntry {
            position,
            path: base.path,
            content: Some(Located { value, position }),
            encoding: None,
            permissions: entry.permissions.clone().or(base.permissions),
            owner: entry.owner.clone().or(base.owner),
        });
    }

    /// Returns an item that would write the host's file as it is.
    fn read(&mut self, entry: &FileEntry, path: &str) -> Option<FileEntry> {
        let position = entry.position;
        let file = match (self.inspect)(path) {
            Existing::File(file) => file,
            Existing::Missing => {
                self.extended.push(path.to_owned());
                return Some(FileEntry {
                    path: entry.path.clone(),
                    ..FileEntry::default()
                });
            }
            Existing::Oversized(_) => {
                let message = format!(
                    "cannot append to {path}: expected a regular file of at most {SYSTEM_FILE_BYTES_MAX} bytes"
                );
                return self.report.reject(position, message);
            }
            Existing::Unreadable(why) => {
                return self
                    .report
                    .reject(position, format!("cannot append to {path}: {why}"));
            }
            Existing::Unknown => {
                let message = format!(
                    "this run cannot read {path}, so it leaves out the item that appends to it"
                );
                self.report.warning(position, message);
                return None;
            }
        };

        // An earlier item may write the target of this link.
        if let Some(earlier) = self.find_earlier(&file.path) {
            return Some(earlier);
        }

        self.extended.push(file.path.clone());
        let located = |value: String| Some(Located { value, position });
        Some(FileEntry {
            position,
            path: located(file.path),
            content: Some(Located {
                value: file.content,
                position,
            }),
            encoding: None,
            permissions: located(format!("0{:o}", file.mode)),
            owner: located(format!("{}:{}", file.uid, file.gid)),
        })
    }

    fn find_earlier(&self, path: &str) -> Option<FileEntry> {
        self.files.get(*self.last_items.get(path)?).cloned()
    }
}

fn to_path(entry: &FileEntry) -> Option<String> {
    entry.path.as_ref().map(|path| clean(&path.value))
}

fn get_content(entry: &FileEntry) -> &[u8] {
    entry.content.as_ref().map_or(&[], |content| &content.value)
}

/// Returns `content` followed by `added`, unless it contains that already.
///
/// A match of text must end at the end of a line, or where `next`, the content of the next item, continues that line.
fn append_once(content: &[u8], added: &[u8], next: &[u8]) -> Vec<u8> {
    let is_text = str::from_utf8(added).is_ok();
    let is_lines = is_text && added.ends_with(b"\n");
    // Compare whole lines, so that `#10.0.0.1 db` does not pass for `10.0.0.1 db`.
    let needs_own_line = is_lines && !added.starts_with(b"\n");

    let mut extended = content.to_vec();
    if needs_own_line && !content.is_empty() && !content.ends_with(b"\n") {
        extended.push(b'\n');
    }

    let has = |before: &[u8], after: &[u8]| {
        memmem::find(&extended, &[before, added, after].concat()).is_some()
    };
    let is_contained = if needs_own_line {
        extended.starts_with(added) || has(b"\n", b"")
    } else if is_text && !is_lines {
        let is_continued = !next.is_empty() && has(b"", next);
        extended.ends_with(added) || has(b"", b"\n") || has(b"", b"\r") || is_continued
    } else {
        has(b"", b"")
    };
    if is_contained {
        return content.to_vec();
    }

    extended.extend(added);
    extended
}
