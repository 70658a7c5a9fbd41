//! The paths that a service manages on its hosts: its `files/` directory, and the setting `files`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use oxetcd_base::util::ciphertext::is_from_git_crypt;
use oxetcd_base::util::user_file::BOM;
use oxetcd_base::yaml::node::Node;
use oxetcd_base::yaml::report::suggestion;
use oxetcd_fleet::site::is_sandboxed;
use oxetcd_hookfile::schema::site::is_primary_header;

use super::links;
use crate::checks::{Check, Extent};
use crate::diagnostic::findings::Findings;
use crate::diagnostic::{Diagnostic, Reach, find_line};
use crate::load::sources::{LOCKED, SourceFile, Sources, find_invalid_line, is_leftover, is_yaml};
use crate::settings::document::{Document, read_exemptions, read_pairs};
use crate::settings::{Kind, is_path};

/// The paths of a service, by absolute path on the host.
pub(crate) type Paths<'s> = BTreeMap<String, ManagedPath<'s>>;

pub(crate) struct ManagedPath<'s> {
    /// The file of the site that declares the path, and the line there.
    pub(crate) file: String,
    pub(crate) line: usize,
    pub(crate) content: Content<'s>,
    /// Whether the setting `files` names the path.
    pub(crate) has_entry: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Content<'s> {
    File {
        /// The path below `files/`.
        name: &'s str,
        source: &'s SourceFile,
        /// The text, if the file is a template.
        template: Option<&'s str>,
    },
    Directory,
    Link,
    /// A link in `files/`, with its target.
    KeptLink(&'s str),
    Absent,
}

/// Reads the paths of the service in `directory`, whose settings are in `document`.
pub(crate) fn read_paths<'s>(
    sources: &'s Sources,
    directory: &str,
    document: &Document,
    findings: &mut Findings,
) -> Paths<'s> {
    links::check_setting(document, findings);
    let mut paths = read_files(sources, &format!("{directory}/files"), findings);

    for (key, section) in read_pairs(&document.root, "files") {
        document.check_literal("`files`", key, Kind::Path, findings);
        if let Some(dest) = key.scalar().filter(|dest| is_path(dest)) {
            add_declared(
                &mut paths,
                dest,
                section,
                (&document.file, key.position.line),
                findings,
            );
            read_allow(&document.file, key, section, paths.get(dest), findings);
        }
    }

    for (dest, path) in &paths {
        if is_sandboxed(dest) {
            let message = format!(
                "{dest} is read-only for etcd-hooks.service, unless a drop-in sets ReadWritePaths; use /etc, /opt or /usr/local"
            );
            findings.report(Check::ReadOnlyPath, &path.file, path.line, message);
        }
        if is_primary_header(Path::new(dest)) {
            let message = format!(
                "{dest} has a name that is reserved for the secret headers of `primary`, so its changes would restart nothing; rename the file"
            );
            findings.error(&path.file, path.line, message);
        }
    }
    paths
}

/// Exempts a path's entry in the setting `files`, and its file, from the checks that the entry allows.
fn read_allow(
    file: &str,
    key: &Node,
    section: &Node,
    path: Option<&ManagedPath<'_>>,
    findings: &mut Findings,
) {
    let nodes = section.children().chain([key]);
    let lines = BTreeSet::from_iter(nodes.map(|node| node.position.line));
    read_exemptions(section, &Extent::Lines(file.to_owned(), lines), findings);

    if let Some(path) = path.filter(|path| path.file != file) {
        read_exemptions(section, &Extent::File(path.file.clone()), findings);
    }
}

fn read_files<'s>(sources: &'s Sources, directory: &str, findings: &mut Findings) -> Paths<'s> {
    let mut paths = Paths::new();
    for name in sources.list_below(directory) {
        let file = format!("{directory}/{name}");
        if is_leftover(name) {
            findings.report(
                Check::SkippedFile,
                &file,
                1,
                "skipped, because the name is that of a backup or a temporary file",
            );
            continue;
        }

        let dest = format!("/{}", name.trim_suffix(".j2"));
        if !is_path(&dest) {
            findings.error(&file, 1, "a file's name cannot be empty, or have a variable or a control character; rename the file");
        } else if name.split('/').any(|part| part.trim() != part) {
            findings.report(
                Check::PaddedFileName,
                &file,
                1,
                "a name in the path begins or ends with a space; rename it",
            );
        }
        if let Some(other) = paths.get(&dest) {
            findings.error(
                &file,
                1,
                format!("{} also gives {dest}; keep only one of them", other.file),
            );
        }

        let link = sources.links.get(&file);
        if let Some(link) = link {
            link.check(&file, name, findings);
        }
        let content = match link {
            Some(link) if link.is_kept => Content::KeptLink(&link.target),
            Some(_) | None => read_content(&file, name, &sources.files[&file], findings),
        };
        paths.insert(
            dest,
            ManagedPath {
                file,
                line: 1,
                content,
                has_entry: false,
            },
        );
    }
    paths
}

/// Checks the site's `file`, which has the path `name` below `files/`.
fn read_content<'s>(
    file: &str,
    name: &'s str,
    source: &'s SourceFile,
    findings: &mut Findings,
) -> Content<'s> {
    let text = str::from_utf8(&source.bytes).ok();
    let is_template = name.ends_with(".j2");
    if is_from_git_crypt(&source.bytes) {
        findings.report(Check::LockedFile, file, 1, LOCKED);
    } else if let Some(text) = text {
        check_text(file, text, is_template, findings);
    } else if is_template {
        let message =
            "a template must be UTF-8; convert it, or remove .j2 from its name to copy it";
        findings.error(file, find_invalid_line(&source.bytes), message);
    } else if name.starts_with("etc/")
        && matches!(
            source.bytes.as_slice(),
            [0xff, 0xfe, _, 0, ..] | [0xfe, 0xff, 0, ..]
        )
    {
        findings.report(
            Check::Utf16File,
            file,
            1,
            "the file is UTF-16, which programs on Linux do not read; save it as UTF-8",
        );
    }

    let template = if is_template { text } else { None };
    Content::File {
        name,
        source,
        template,
    }
}

/// Reports the traces of an editor or a merge that would reach the host.
fn check_text(file: &str, text: &str, is_template: bool, findings: &mut Findings) {
    let has_marker = |marker: &str| text.lines().any(|line| line.starts_with(marker));
    if has_marker("<<<<<<< ") && has_marker(">>>>>>> ") {
        findings.report(
            Check::MergeConflict,
            file,
            find_line(text, |line| line.contains("<<<<<<< ")),
            "the file has a merge conflict; resolve it",
        );
    }

    if text.starts_with("version https://git-lfs.github.com/spec/") {
        findings.report(
            Check::LfsPointer,
            file,
            1,
            "this is only a pointer of Git LFS; run git lfs pull",
        );
    }

    // Leave other files alone, because a web page or a download may well have either.
    let is_read_by_system =
        file.contains("/files/etc/") || text.trim_start_matches(BOM).starts_with("#!");
    if (is_read_by_system || is_template) && text.starts_with(BOM) {
        let message = "the file begins with a byte order mark, which most programs misread; save it without one";
        let reach = if is_read_by_system {
            Reach::File
        } else {
            Reach::Nothing
        };
        findings.add(Diagnostic::new(Check::ByteOrderMark, file, 1, message).with_reach(reach));
    }

    // A stored HTTP response, such as an error file of HAProxy, needs its CRLF.
    let is_http_response = text.starts_with("HTTP/1.");
    if is_read_by_system && !is_template && !is_http_response && text.contains("\r\n") {
        let message = "the file is copied with its CRLF line ends, which most programs misread; save it with LF";
        let reach = if accepts_crlf(file) {
            Reach::Nothing
        } else {
            Reach::File
        };
        findings.add(Diagnostic::new(Check::CarriageReturn, file, 1, message).with_reach(reach));
    }
    if is_read_by_system && !is_template && text.contains('\r') && !text.contains('\n') {
        findings.report(
            Check::CarriageReturn,
            file,
            1,
            "the file has CR line ends, which most programs read as one line; save it with LF",
        );
    }
}

/// Returns whether the format of a file defines CRLF as a line end.
fn accepts_crlf(file: &str) -> bool {
    file.contains("/systemd/") || file.ends_with(".json") || is_yaml(file)
}

/// Checks an entry of the setting `files`, and adds its path unless `files/` provides it.
fn add_declared(
    paths: &mut Paths<'_>,
    dest: &str,
    section: &Node,
    (file, line): (&str, usize),
    findings: &mut Findings,
) {
    let has = |name: &str| section.get(name).is_some();
    let mut kinds = vec![
        ("directory", Content::Directory),
        ("link", Content::Link),
        ("absent", Content::Absent),
    ];
    kinds.retain(|(name, _)| has(name));

    let message = match (kinds.as_slice(), paths.get_mut(dest)) {
        ([], Some(path))
            if matches!(path.content, Content::KeptLink(_)) && (has("mode") || has("owner")) =>
        {
            format!("{dest} is a link, so it takes no `mode` or `owner`")
        }
        ([], Some(path)) => {
            path.has_entry = true;
            return;
        }
        ([], None) => {
            let remedy = suggestion(
                dest.trim_end_matches(".j2"),
                paths.keys().map(String::as_str),
            );
            format!(
                "files/ has no file for {dest}, so add one, or set `directory`, `link` or `absent`{remedy}"
            )
        }
        ([(name, _)], Some(other)) => format!(
            "{dest} has `{name}`, but {} also gives it; keep only one of them",
            other.file
        ),
        ([(name, Content::Link | Content::Absent)], None) if has("mode") || has("owner") => {
            format!("{dest} has `{name}`, so it takes no `mode` or `owner`")
        }
        ([(_, content)], None) => {
            let path = ManagedPath {
                file: file.to_owned(),
                line,
                content: *content,
                has_entry: true,
            };
            paths.insert(dest.to_owned(), path);
            return;
        }
        ([_, _, ..], _) => format!("{dest} can have only one of `directory`, `link` and `absent`"),
    };
    findings.error(file, line, message);
}
