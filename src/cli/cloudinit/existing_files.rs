//! Resolves the items of a document whose effect depends on a file that the host already has. This module does no I/O.

use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::{Position, Report};

use super::check::{self, Checked};
use super::document::{Document, FileEntry, IfExists};
use super::paths::clean;

/// The current state of a path on the host.
pub(crate) enum Existing {
    Missing,
    File(ExistingFile),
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
}

/// A function that returns what the host has at a path.
pub(crate) type Inspect<'a> = &'a dyn Fn(&str) -> Existing;

/// Rewrites `write_files`, so that each remaining item replaces its whole file. Returns the paths whose new content
/// continues the host's own.
pub(super) fn resolve(
    document: &mut Document,
    inspect: Inspect<'_>,
    report: &mut Report,
) -> Vec<String> {
    let entries = std::mem::take(&mut document.write_files);
    let mut items = Vec::from_iter(
        entries
            .into_iter()
            .zip(std::mem::take(&mut document.file_policies)),
    );
    items.sort_by_key(|(_, policy)| policy.is_deferred);

    let mut resolver = Resolver {
        inspect,
        report,
        files: Vec::new(),
        extended: Vec::new(),
    };
    let mut items = items.into_iter();
    while let Some((entry, policy)) = items.next() {
        match (to_path(&entry), policy.if_exists) {
            (Some(path), IfExists::Append) => {
                let mut later = items.as_slice().iter().map(|(item, _)| item);
                let next = later.find(|item| to_path(item).as_ref() == Some(&path));
                resolver.append(entry, &path, next);
            }
            (Some(path), IfExists::Keep) => resolver.create(entry, &path),
            (None, _) | (_, IfExists::Replace) => resolver.files.push(entry),
        }
    }

    document.write_files = resolver.files;
    resolver.extended
}

/// Leaves out each drop-in that would empty an existing file only because its content was ignored.
pub(super) fn keep_drop_ins(
    document: &Document,
    checked: &mut Checked,
    inspect: Inspect<'_>,
    report: &mut Report,
) {
    let ignored = &document.ignored.drop_ins;
    for name in ignored.iter().filter_map(|drop_in| drop_in.name.as_ref()) {
        let is_emptied =
            |drop_in: &check::DropIn| drop_in.name == name.value && drop_in.content.is_empty();
        for unit in &mut checked.units {
            let path = unit.drop_in_path(&name.value);
            if unit.drop_ins.iter().any(is_emptied) && !matches!(inspect(&path), Existing::Missing)
            {
                unit.drop_ins.retain(|drop_in| !is_emptied(drop_in));
                report_kept(&path, name.position, report);
            }
        }
    }
}

struct Resolver<'a> {
    inspect: Inspect<'a>,
    report: &'a mut Report,
    /// The items that are resolved so far. Of several with one path, the last counts.
    files: Vec<FileEntry>,
    /// The paths whose new content continues the host's own.
    extended: Vec<String>,
}

impl Resolver<'_> {
    /// Adds `entry` only if its file is new.
    fn create(&mut self, entry: FileEntry, path: &str) {
        if self.find_earlier(path).is_none() && matches!((self.inspect)(path), Existing::Missing) {
            self.files.push(entry);
        } else {
            report_kept(path, entry.position, self.report);
        }
    }

    /// Adds an item that has the content of the file, followed by that of `entry`. `next` is the next item for that file.
    fn append(&mut self, entry: FileEntry, path: &str, next: Option<&FileEntry>) {
        let position = entry.position;
        let Some(added) = check::decode_file(&entry, self.report) else {
            return;
        };
        let Some(base) = self.find_earlier(path).or_else(|| self.read(&entry, path)) else {
            return;
        };

        // The check of the earlier item reports its own errors.
        let content = check::decode_file(&base, &mut Report::default()).unwrap_or_default();
        let next = next.and_then(|item| check::decode_file(item, &mut Report::default()));
        let value = append_once(content, &added, &next.unwrap_or_default());
        self.files.push(FileEntry {
            position,
            path: base.path,
            content: Some(Located { value, position }),
            encoding: None,
            permissions: entry.permissions.or(base.permissions),
            owner: entry.owner.or(base.owner),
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
        let has_path = |entry: &&FileEntry| to_path(entry).as_deref() == Some(path);
        self.files.iter().rfind(has_path).cloned()
    }
}

fn to_path(entry: &FileEntry) -> Option<String> {
    entry.path.as_ref().map(|path| clean(&path.value))
}

fn report_kept(path: &str, position: Position, report: &mut Report) {
    let message = format!(
        "{path} is left unchanged, because a part of this item is ignored; correct or remove that part"
    );
    report.warning(position, message);
}

/// Returns `content` followed by `added`, unless it contains that already.
///
/// A match of text must end at the end of a line, or where `next`, the content of the next item, continues that line.
fn append_once(content: Vec<u8>, added: &[u8], next: &[u8]) -> Vec<u8> {
    let is_lines = added.ends_with(b"\n") && str::from_utf8(added).is_ok();
    // Compare whole lines, so that `#10.0.0.1 db` does not pass for `10.0.0.1 db`.
    let needs_own_line = is_lines && !added.starts_with(b"\n");

    let mut extended = content.clone();
    if needs_own_line && !content.is_empty() && !content.ends_with(b"\n") {
        extended.push(b'\n');
    }

    let may_start_at = |at: usize| !needs_own_line || at == 0 || extended[at - 1] == b'\n';
    let needs_line_end = !is_lines && str::from_utf8(added).is_ok();
    let may_precede = |rest: &[u8]| {
        let is_line_end = matches!(rest, [] | [b'\n' | b'\r', ..]);
        let is_continued = !next.is_empty() && rest.starts_with(next);
        !needs_line_end || is_line_end || is_continued
    };
    let is_match = |at: usize| extended[at..].strip_prefix(added).is_some_and(may_precede);
    if (0..extended.len()).any(|at| may_start_at(at) && is_match(at)) {
        return content;
    }

    extended.extend(added);
    extended
}
