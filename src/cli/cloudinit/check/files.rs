//! Validates and decodes the items of `write_files`.

use std::collections::BTreeSet;

use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::{Report, quoted};

use crate::accounts::{Accounts, Id, Owner};
use crate::document::{Document, FileEntry};
use crate::expansion::Decoder;
use crate::paths::{clean, is_credential};
use crate::permissions::{find_decimal, parse_octal};

/// Maximum length of one component of a path, in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Maximum length of a path, in bytes. It is below `PATH_MAX` to leave room for the name of the temporary file.
const PATH_BYTES_MAX: usize = 4000;

/// A file that the cloud-config's `write_files` section asks for, after validation and decoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// The absolute path, without `.` and `..` components.
    pub path: String,
    /// The decoded and decompressed content.
    pub content: Vec<u8>,
    /// The Unix permission bits. If the document sets none, they are 0600 for a credential, and otherwise 0644.
    pub mode: u32,
    /// Whether the document sets the mode. Otherwise, the host and the content may still narrow it.
    pub has_permissions: bool,
    /// The file's owner; `None` for the user who runs the program.
    pub owner: Option<Owner>,
}

/// The permissions of a file for which the document sets none.
pub(crate) const MODE: u32 = 0o644;

/// Validates the files. `new_groups` are the groups that are created before the files are written.
pub(super) fn check(
    document: &Document,
    accounts: &Accounts,
    new_groups: &[String],
    report: &mut Report,
) -> Vec<File> {
    let mut files: Vec<File> = Vec::new();
    let mut decoder = Decoder::default();
    for entry in &document.write_files {
        let Some(path) = path(entry, report) else {
            continue;
        };
        let default_mode = if is_credential(&path) { 0o600 } else { MODE };
        let mode = mode(entry, report);
        files.push(File {
            path,
            content: decoder.decode(entry, report).unwrap_or_default(),
            mode: mode.unwrap_or(default_mode),
            has_permissions: mode.is_some(),
            owner: owner(entry, document, accounts, new_groups, report),
        });
    }

    // Of several items with one path, the last counts.
    let mut paths = BTreeSet::new();
    files.reverse();
    files.retain(|file| paths.insert(file.path.clone()));
    files.reverse();

    check_nesting(document, &files, report);
    files
}

fn path(entry: &FileEntry, report: &mut Report) -> Option<String> {
    let Some(Located { value, position }) = &entry.path else {
        return report.reject(entry.position, "a file has no path");
    };
    if value.contains('\0') {
        return report.reject(
            *position,
            format!("path {} contains a NUL byte", quoted(value)),
        );
    }

    let path = clean(value);
    if path == "/" {
        let message = format!(
            "path {} is the root directory, expected a file",
            quoted(value)
        );
        return report.reject(*position, message);
    }
    if path.split('/').any(|part| part.len() > NAME_BYTES_MAX) || path.len() > PATH_BYTES_MAX {
        let message = format!(
            "path {} is too long, expected at most {NAME_BYTES_MAX} bytes per component and {PATH_BYTES_MAX} in total",
            quoted(value)
        );
        return report.reject(*position, message);
    }

    if path.starts_with("/usr/") {
        let message = format!(
            "path {} is below /usr, which may be read-only",
            quoted(value)
        );
        report.warning(*position, message);
    }
    Some(path)
}

fn mode(entry: &FileEntry, report: &mut Report) -> Option<u32> {
    let permissions = entry.permissions.as_ref()?;
    let text = permissions.value.as_str();
    if text.is_empty() {
        return None;
    }

    let doubt = find_decimal(text).map(|meant| {
        format!("permissions are {text}, the decimal of {meant:04o}? write {meant:04o}")
    });
    if let Some(mode) = parse_octal(text) {
        if let Some(message) = doubt {
            report.warning(permissions.position, message);
        }
        return Some(mode);
    }

    let message = doubt.unwrap_or_else(|| {
        format!(
            "permissions are {}, expected octal digits such as 0644",
            quoted(text)
        )
    });
    report.reject(permissions.position, message)
}

fn owner(
    entry: &FileEntry,
    document: &Document,
    accounts: &Accounts,
    new_groups: &[String],
    report: &mut Report,
) -> Option<Owner> {
    let owner = entry.owner.as_ref()?;
    let text = simplify_owner(&owner.value, document, accounts);
    if text.is_empty() {
        return None;
    }

    let Some(parsed) = parse_owner(&text, document, accounts) else {
        let message = format!(
            "owner is {}, expected user or user:group",
            quoted(&owner.value)
        );
        return report.reject(owner.position, message);
    };

    // Skip the existence checks if the host's accounts are unknown, as with --validate.
    if !accounts.are_known() {
        return Some(parsed);
    }
    if let Some(Id::Name(name)) = &parsed.user
        && accounts.user(name).is_none()
        && document.find_user(name).is_none()
    {
        let message = format!("user {} does not exist", quoted(name));
        return report.reject(owner.position, message);
    }
    if let Some(Id::Name(name)) = &parsed.group
        && !accounts.has_group(name)
        && document.find_user(name).is_none()
        && !new_groups.contains(name)
    {
        let message = format!("group {} does not exist", quoted(name));
        return report.reject(owner.position, message);
    }
    Some(parsed)
}

/// Removes what only cloud-init allows in an owner: spaces around a name, and `none` or `-1` in place of a name.
fn simplify_owner(text: &str, document: &Document, accounts: &Accounts) -> String {
    let is_account = |name: &str| {
        accounts.user(name).is_some()
            || accounts.has_group(name)
            || document.find_user(name).is_some()
    };
    let is_omitted =
        |name: &str| name == "-1" || name.eq_ignore_ascii_case("none") && !is_account(name);

    let (user, group) = match text.split_once(':') {
        Some((user, group)) => (user.trim(), Some(group.trim())),
        None => (text.trim(), None),
    };
    let user = if is_omitted(user) { "" } else { user };
    match group {
        Some("") if user.is_empty() => String::new(),
        Some(group) if !is_omitted(group) => format!("{user}:{group}"),
        Some(_) | None => user.to_owned(),
    }
}

/// Parses an owner like chown(1). `user.group` means `user:group`, unless the whole text is a user name.
/// `user:` selects the user's primary group.
fn parse_owner(text: &str, document: &Document, accounts: &Accounts) -> Option<Owner> {
    let is_user = |name: &str| accounts.user(name).is_some() || document.find_user(name).is_some();
    let has_dot = accounts.are_known() && !text.contains(':') && !is_user(text);
    let text = if has_dot {
        text.replacen('.', ":", 1)
    } else {
        String::from(text)
    };
    let parsed = Owner::parse(&text)?;

    let Some(name) = text.strip_suffix(':') else {
        return Some(parsed);
    };
    let group = match (accounts.user(name), document.find_user(name)) {
        (Some(account), _) => Some(Id::Number(account.gid)),
        (None, Some(user)) => match &user.primary_group {
            Some(group) => Owner::parse(&format!(":{group}"))?.group,
            None => (!user.no_user_group).then(|| Id::Name(String::from(name))),
        },
        (None, None) => None,
    };
    Some(Owner { group, ..parsed })
}

/// Reports each `write_files` path that lies below another, such as `/a/b` if `/a` is also a file.
fn check_nesting(document: &Document, files: &[File], report: &mut Report) {
    let paths: BTreeSet<&str> = files.iter().map(|file| file.path.as_str()).collect();
    for path in document.list_paths() {
        let cleaned = clean(&path.value);
        let mut above = cleaned.as_str();
        while let Some((parent, _)) = above.rsplit_once('/') {
            above = parent;
            if paths.contains(parent) {
                let message = format!(
                    "path {} is below {parent}, which the document writes as a file",
                    quoted(&cleaned)
                );
                report.error(path.position, message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::yaml::report::Position;

    use super::*;
    use crate::document::User;

    fn decoded(text: &str) -> Option<Vec<u8>> {
        let located = |value: &str| Located {
            value: String::from(value),
            position: Position::default(),
        };
        let written = Located {
            value: text.as_bytes().to_vec(),
            position: Position::default(),
        };
        let entry = FileEntry {
            content: Some(written),
            encoding: Some(located("base64")),
            ..FileEntry::default()
        };
        let mut report = Report::default();
        let content = Decoder::default().decode(&entry, &mut report);
        assert_eq!(content.is_none(), report.has_errors());
        content
    }

    #[test]
    fn base64_may_have_white_space_but_no_other_characters() {
        for good in [
            "aGVsbG8=",
            "aGVs\nbG8=\n",
            "aGVs\r\nbG8\r\n=",
            "aGVsbG9=",
            "aGVs bG8= ",
            "aGVs\tbG8=",
        ] {
            assert_eq!(decoded(good).as_deref(), Some(&b"hello"[..]), "{good:?}");
        }
        for bad in ["aGVsbG8", "aGVsbG8=\nx", "aGVs_G8="] {
            assert_eq!(decoded(bad), None, "{bad:?}");
        }
        assert_eq!(decoded("").as_deref(), Some(&b""[..]));
    }

    fn located(text: &str) -> Option<Located<String>> {
        Some(Located {
            value: String::from(text),
            position: Position::default(),
        })
    }

    #[test]
    fn permissions_may_include_the_file_type() {
        let of = |text: &str| {
            let entry = FileEntry {
                permissions: located(text),
                ..FileEntry::default()
            };
            mode(&entry, &mut Report::default())
        };
        assert_eq!(of("0644"), Some(0o644));
        assert_eq!(of("4755"), Some(0o4755));
        assert_eq!(of("100644"), Some(0o644));
        for bad in ["40755", "120777", "200644", "10644", "0o", "-644", "9"] {
            assert_eq!(of(bad), None, "{bad}");
        }
    }

    #[test]
    fn the_decimal_form_of_permissions_is_reported() {
        for (text, mode_expected, meant) in [
            ("420", Some(0o420), "0644"),
            ("493", None, "0755"),
            ("384", None, "0600"),
            ("511", Some(0o511), "0777"),
            ("640", Some(0o640), ""),
            ("0420", Some(0o420), ""),
        ] {
            let entry = FileEntry {
                permissions: located(text),
                ..FileEntry::default()
            };
            let mut report = Report::default();
            assert_eq!(mode(&entry, &mut report), mode_expected, "{text}");
            let said = report.to_text("f");
            assert_eq!(
                said.contains(&format!("decimal of {meant}?")),
                !meant.is_empty(),
                "{said}"
            );
        }
    }

    #[test]
    fn owners_are_parsed_like_chown() {
        let accounts = Accounts::parse(
            "core:x:500:501::/home/core:\nj.doe:x:7:8::/:\n",
            "core:x:501:\ndocker:x:233:\nstaff:x:50:\n",
            "",
        );
        let user = |name: &str, group: Option<&str>| User {
            name: located(name),
            primary_group: group.map(String::from),
            ..User::default()
        };
        let document = Document {
            users: vec![user("new", None), user("other", Some("staff"))],
            ..Document::default()
        };
        let of = |text: &str, accounts: &Accounts| {
            let entry = FileEntry {
                owner: located(text),
                ..FileEntry::default()
            };
            let owner = owner(&entry, &document, accounts, &[], &mut Report::default());
            owner.map(|owner| owner.to_text())
        };
        for (text, expected) in [
            ("core", Some("core")),
            ("core:docker", Some("core:docker")),
            ("core.docker", Some("core:docker")),
            ("500.233", Some("500:233")),
            ("j.doe", Some("j.doe")),
            ("j.doe:docker", Some("j.doe:docker")),
            ("core:", Some("core:501")),
            ("core.", Some("core:501")),
            ("new:", Some("new:new")),
            ("other:", Some("other:staff")),
            (":docker", Some(":docker")),
            ("a.docker", None),
            ("core.nobody", None),
            ("nobody:", None),
        ] {
            assert_eq!(of(text, &accounts).as_deref(), expected, "{text}");
        }
        let unknown = Accounts::default();
        assert_eq!(of("core.docker", &unknown).as_deref(), Some("core.docker"));
    }
}
