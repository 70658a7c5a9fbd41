//! Validates the `write_files` items that etcd's security depends on, such as its CA file.
//!
//! The check also applies when cloud-init, rather than this program, writes the files. cloud-init
//! skips items that it does not understand, and a member without its CA file would accept every
//! client.

use oxetcd_base::secrecy::has_private_key;
use oxetcd_base::util::nearest::nearest;
use oxetcd_base::yaml::node::{Entry, Located, Node, Value};
use oxetcd_base::yaml::report::{Report, quoted};
use oxetcd_system::config::UNIT_DATA_DIR;
use oxetcd_system::config::layout::{INNER_FOLDER, OWN_FOLDER, STAGED_FOLDER};
use oxetcd_system::config::sources::file::SYSTEM_PATH;
use oxetcd_system::config::sources::{credentials, protection};

use super::Document;
use crate::paths::{CREDENTIAL_STORE, DOCUMENT, OTHER_CREDENTIAL_STORES, clean};

/// Reports mistakes in `write_files` that would cause a security-relevant file to be skipped or to
/// get the wrong permissions. `is_applied` is true if `etcd-cloudinit` writes the files, and false
/// if cloud-init does.
pub(super) fn check(root: &Node, is_applied: bool, report: &mut Report) {
    let mut is_of_etcd = false;
    for item in list_items(root) {
        // Treat an item without a path as part of the previous item, because a stray `-` may have
        // split one YAML list item in two.
        let path = find_path(item);
        is_of_etcd = path
            .as_ref()
            .map_or(is_of_etcd, |path| is_security_file(&path.value));

        if let Some(path) = &path
            && let Some(content) = item.get("content").and_then(Node::scalar)
            && let Some(message) =
                protection::describe_skipped_drop_in(&clean(&path.value), content)
        {
            report.error(path.position, message);
        }
        if is_of_etcd && path.is_none() && !is_applied {
            report.error(item.position.without_column(), "a file has no path");
        }
        if is_of_etcd || is_applied && has_key_text(item) {
            check_item(item, report);
        }
    }

    check_paths(root, root, &list_paths(root), report);
}

/// Reports missing credential files that cloud-init should have written. Checks only before a
/// member's first start, because an operator may remove credentials later.
pub(crate) fn check_written(
    document: &Document,
    read_file: &dyn Fn(&str) -> Option<String>,
    report: &mut Report,
) {
    let exists = |path: &str| read_file(path).is_some();

    // Look for missing credential files only on a booted host. During validation or an image build,
    // cloud-init has not written them yet.
    let is_booted = exists(DOCUMENT) || exists("/var/lib/cloud/instance/user-data.txt");
    if has_data(document, read_file) || document.etcd.is_worker() || !is_booted {
        return;
    }

    for Located {
        value: path,
        position,
    } in &document.foreign_files
    {
        if let Some(name) = path.strip_prefix(CREDENTIAL_STORE)
            && credentials::list_names().contains(&name)
            && !exists(path)
            && !OTHER_CREDENTIAL_STORES
                .iter()
                .any(|store| exists(&format!("{store}{name}")))
        {
            let message = format!(
                "{path} has not been written, and etcd would start without it; \
                 write_files is left to cloud-init (see cloud-init status --long), or create the file"
            );
            report.error(*position, message);
        }
    }
}

/// Returns whether the data directory of the document has a member of oxetcd.
pub(crate) fn has_data(document: &Document, read_file: &dyn Fn(&str) -> Option<String>) -> bool {
    let data = document.etcd.get("ETCD_DATA_DIR").unwrap_or(UNIT_DATA_DIR);
    let has_member = |folder: &str| read_file(&format!("{folder}/member")).is_some();
    let mut folders = [INNER_FOLDER, OWN_FOLDER, STAGED_FOLDER].into_iter();
    has_member(data) || folders.any(|folder| has_member(&format!("{data}/{folder}")))
}

/// Returns the destination path of each `write_files` item.
pub(super) fn list_paths(root: &Node) -> Vec<Located<String>> {
    list_items(root).into_iter().filter_map(find_path).collect()
}

/// Returns the document's `write_files` items as raw YAML nodes, without reporting any errors.
pub(crate) fn list_items(root: &Node) -> Vec<&Node> {
    let sections = root
        .quiet_entries()
        .into_iter()
        .filter(|entry| entry.name == "write_files");
    sections
        .flat_map(|entry| entry.value.items("", &mut Report::default()))
        .collect()
}

/// Returns whether `path` looks like a file of etcd options, certificates or secrets, as opposed to a script or a template.
fn is_security_file(path: &str) -> bool {
    const SIGNS: &str = "credstore default/ sysconfig/ hooks.d/ etcd.conf client.conf .env .service .crt .pem key pass secret token";
    path.contains("etcd") && SIGNS.split(' ').any(|sign| path.contains(sign))
}

fn find_path(item: &Node) -> Option<Located<String>> {
    let entry = item
        .quiet_entries()
        .into_iter()
        .rfind(|entry| entry.name == "path")?;
    entry.text("", &mut Report::default())
}

fn check_item(item: &Node, report: &mut Report) {
    for entry in item.quiet_entries() {
        let name = entry
            .name
            .split([':', '=', ' '])
            .next()
            .unwrap_or_default()
            .to_ascii_lowercase();
        let synonym = matches!(name.as_str(), "mode" | "perms").then_some("permissions");
        let Some(meant) = nearest(&name, ["permissions", "owner", "content"]).or(synonym) else {
            continue;
        };

        let is_misspelled = meant != entry.name && item.get(meant).is_none();
        let is_collection = matches!(entry.value.value, Value::List(_) | Value::Map(_));
        if is_misspelled || is_collection {
            let message =
                format!("the file would be written without its {meant}; write {meant}: TEXT");
            report.error(entry.position, message);
        }
    }

    if let Some(position) = item.find_swallowed_mode("permissions") {
        let message = "the last line of this text sets permissions; indent it like path, or set the permissions of the file too";
        report.error(position, message);
    }
}

/// Reports etcd configuration and credential files that the document describes but would not write,
/// for example because of wrong indentation. `written` lists the paths that it does write.
fn check_paths(root: &Node, node: &Node, written: &[Located<String>], report: &mut Report) {
    let entries = node.nested_entries();
    // Check only mappings that look like a file item, because other tools' sections may mention the same paths.
    let is_file = entries
        .iter()
        .any(|entry| matches!(entry.name.as_str(), "content" | "source" | "permissions"));

    for entry in entries {
        if is_file
            && let Some(meant) = find_intended_path(root, &entry)
            && !written.iter().any(|path| clean(&path.value) == meant)
        {
            let message = format!(
                "{} would not be written, and a security setting is never ignored; \
                 it must be the path of an item of write_files (check spelling and indentation)",
                quoted(&meant)
            );
            report.error(entry.position, message);
        }
        check_paths(root, entry.value, written, report);
    }
}

/// Returns the path of the etcd configuration or credential file that `entry` was probably meant to
/// name, if any.
///
/// Tolerates mistakes, so that the caller can report them: a misspelled `path` key, wrong syntax
/// such as `path=/etc/default/etcd`, or one typo in a credential's path.
fn find_intended_path(root: &Node, entry: &Entry<'_>) -> Option<String> {
    let (key, given) = match entry.written.split_once([':', '=', ' ']) {
        Some(parts) => parts,
        None => (
            entry.written,
            entry
                .value
                .children()
                .next()
                .unwrap_or(entry.value)
                .scalar()?,
        ),
    };
    if !given.contains('/') || nearest(&key.to_ascii_lowercase(), ["path"]).is_none() {
        return None;
    }
    if [SYSTEM_PATH, "/etc/default/etcd"].contains(&given) {
        return Some(given.to_owned());
    }

    let names = credentials::list_names().into_iter();
    let mut paths = names.map(|name| format!("{CREDENTIAL_STORE}{name}"));
    let meant = paths.find(|path| {
        path.len().abs_diff(given.len()) <= 1 && strsim::osa_distance(path, given) <= 1
    })?;
    // A similar path is not a typo if the document also uses it in systemd's
    // `LoadCredential=NAME:PATH`. Detect that by searching for `:PATH`.
    (meant == given || !has_text(root, &format!(":{given}"))).then_some(meant)
}

/// Returns whether any text at or below `node` has a private key.
fn has_key_text(node: &Node) -> bool {
    let text = node.scalar().unwrap_or_default();
    has_private_key(text.as_bytes()) || node.children().any(has_key_text)
}

pub(super) fn has_text(node: &Node, part: &str) -> bool {
    node.scalar().is_some_and(|text| text.contains(part))
        || node.children().any(|child| has_text(child, part))
}
