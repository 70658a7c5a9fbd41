//! Chooses the mode and the owner of the items of `write_files` that have no `permissions`. This module does no I/O.
//!
//! A private file stays private, and a new private key is private. A file that etcd reads stays readable for etcd.

use oxetcd_base::secrecy::has_private_key;

use oxetcd_base::util::unit_file::list_directives;
use oxetcd_system::config::sources::file::SYSTEM_PATH;

use super::accounts::{Accounts, Id, Owner};
use super::check::{Checked, File};
use super::existing_files::{Existing, ExistingFile, Inspect};
use super::merge::HostState;
use super::paths::{DOCUMENT, is_credential};

const READ_BY_GROUP: u32 = 0o040;
const READ_BY_OTHERS: u32 = 0o004;
const READ_BY_ALL: u32 = READ_BY_GROUP | READ_BY_OTHERS;

/// Restricts the files of `checked` that would otherwise be world-readable by default.
pub(super) fn restrict(checked: &mut Checked, host: &HostState, inspect: Inspect<'_>) {
    let service = Service::new(checked, host);

    for file in &mut checked.files {
        if file.has_permissions || is_credential(&file.path) {
            continue;
        }

        let existing = match inspect(&file.path) {
            Existing::File(existing) | Existing::Oversized(existing) => Some(existing),
            Existing::Missing | Existing::Unreadable(_) | Existing::Unknown => None,
        };
        match existing {
            Some(existing) if existing.mode & READ_BY_ALL != READ_BY_ALL => {
                keep_private(file, &existing, &service);
            }
            // Leave a key that is public already, because an unknown user may depend on it.
            Some(existing) if has_private_key(&existing.content) => {}
            Some(_) | None if has_private_key(&file.content) => protect_key(file, &service),
            Some(_) | None => {}
        }
    }
}

/// Gives `file` the mode of the file that it replaces, and those parts of its owner that the item leaves out.
fn keep_private(file: &mut File, existing: &ExistingFile, service: &Service<'_>) {
    let (user, group) = split_owner(file);
    let old_owner = Owner {
        user: Some(Id::Number(existing.uid)),
        group: Some(Id::Number(existing.gid)),
    };
    let owner = Owner {
        user: user.or(old_owner.user.clone()),
        group: group.or(old_owner.group.clone()),
    };

    // The group's rights were not meant for another group. With an ACL, which a rewrite drops, they are only its mask.
    let (uid, gid) = service.accounts.ids(&owner).unwrap_or_default();
    let is_rewritten = existing.content != file.content || uid != Some(existing.uid);
    let is_same_group = gid == Some(existing.gid) && !(existing.has_acl && is_rewritten);
    file.mode = existing.mode & if is_same_group { 0o777 } else { 0o700 };

    let was_readable = existing.has_acl || service.can_read(existing.mode, &old_owner);
    let is_needed = service.reads(&file.path) || was_readable && service.may_read(&file.path);
    let keeps_acl = existing.has_acl && is_same_group;
    let is_locked_out = is_needed && !keeps_acl && !service.can_read(file.mode, &owner);
    file.owner = Some(owner);
    if is_locked_out {
        service.share(file);
    }
}

/// Makes a new private key readable only for its owner, and for etcd if etcd may need it.
fn protect_key(file: &mut File, service: &Service<'_>) {
    let (user, group) = split_owner(file);
    let is_root = |id: &Option<Id>| id.as_ref().is_none_or(|id| is_named(id, "root", Some(0)));
    // An owner such as `root:ssl-cert` can only be meant to let that group read the key.
    let is_for_group = is_root(&user) && !is_root(&group);
    file.mode = if is_for_group { 0o640 } else { 0o600 };

    let owner = Owner { user, group };
    if !service.may_read(&file.path) || service.can_read(file.mode, &owner) {
        return;
    }

    if service.is_created && is_root(&owner.user) {
        // The group of the new account is not known yet, so let the account own the key.
        let user = Some(Id::Name(service.user.clone()));
        file.owner = Some(Owner { user, ..owner });
    } else {
        service.share(file);
    }
}

fn split_owner(file: &File) -> (Option<Id>, Option<Id>) {
    let owner = file.owner.clone();
    owner.map_or((None, None), |owner| (owner.user, owner.group))
}

fn is_named(id: &Id, name: &str, number: Option<u32>) -> bool {
    match id {
        Id::Name(given) => given == name,
        Id::Number(given) => Some(*given) == number,
    }
}

/// The account of `etcd.service`, and the settings that may name its files.
struct Service<'a> {
    accounts: &'a Accounts,
    user: String,
    /// The group that the service runs with, or `None` if the host lacks its account.
    gid: Option<u32>,
    /// Whether the host lacks the account, and the document creates it.
    is_created: bool,
    /// The lines of its options, units and configuration files, on the host and in the document.
    settings: String,
}

impl<'a> Service<'a> {
    fn new(checked: &Checked, host: &'a HostState) -> Self {
        let is_etcd = |name: &str| name.contains("etcd.service") || name.contains("etcd2.service");

        let written = checked
            .files
            .iter()
            .map(|file| (file.path.as_str(), String::from_utf8_lossy(&file.content)));
        let present = host
            .etcd_files
            .iter()
            .map(|(path, text)| (path.as_str(), text.into()));

        let mut texts = Vec::new();
        let mut options = Vec::new();
        for (path, text) in present.chain(written) {
            if is_etcd(path) {
                texts.push(text.into_owned());
                continue;
            }

            // Any file may be an `EnvironmentFile` of the service. Its options for keys end in `file`.
            let is_configuration =
                [DOCUMENT, SYSTEM_PATH].contains(&path) || path.ends_with("/etcd.conf");
            let is_option = |line: &&str| {
                line.contains("ETCD_") && line.contains("_FILE=")
                    || is_configuration && ["-file", "_file"].iter().any(|end| line.contains(end))
            };
            options.extend(text.lines().filter(is_option).map(String::from));
        }
        for unit in checked.units.iter().filter(|unit| is_etcd(&unit.name)) {
            texts.extend(unit.content.clone());
            texts.extend(unit.drop_ins.iter().map(|drop_in| drop_in.content.clone()));
        }

        let directives = Vec::from_iter(texts.iter().flat_map(|text| list_directives(text)));
        let find = |name: &str| {
            let last = directives.iter().rfind(|directive| directive.name == name);
            last.map(|directive| directive.value.as_str())
        };
        let accounts = &host.accounts;
        let user = find("User").unwrap_or("etcd").to_owned();
        let gid = match find("Group") {
            Some(group) => accounts.find_gid(group),
            None => accounts.user(&user).map(|account| account.gid),
        };

        for (_, values) in checked
            .environments
            .iter()
            .filter(|(name, _)| is_etcd(name))
        {
            options.extend(values.values().cloned());
        }
        // Leave out comments, and the files that systemd reads as root.
        let is_read_by_etcd = |line: &&str| {
            let starts = ["#", "EnvironmentFile", "LoadCredential"];
            !starts
                .iter()
                .any(|start| line.trim_start().starts_with(start))
        };
        let lines = texts.iter().chain(&options).flat_map(|text| text.lines());
        let settings = Vec::from_iter(lines.filter(is_read_by_etcd)).join("\n");
        let mut new_users = checked.users.iter().filter(|item| !item.exists);
        Self {
            accounts,
            is_created: gid.is_none() && new_users.any(|item| item.name == user),
            user,
            gid,
            settings,
        }
    }

    /// Returns whether `path` is etcd's configuration file, or a setting has that path.
    fn reads(&self, path: &str) -> bool {
        path == SYSTEM_PATH || self.mentions(path)
    }

    /// Works like `reads`, but allows for a setting that spells the directory differently, or that is added later.
    fn may_read(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().unwrap_or(path);
        path.contains("etcd") || self.mentions(name)
    }

    /// Returns whether the settings have `path`, other than as a part of a longer name.
    fn mentions(&self, path: &str) -> bool {
        let is_in_name = |letter: char| letter.is_alphanumeric() || "._-".contains(letter);
        self.settings.match_indices(path).any(|(start, _)| {
            !self.settings[..start].ends_with(is_in_name)
                && !self.settings[start + path.len()..].starts_with(is_in_name)
        })
    }

    fn can_read(&self, mode: u32, owner: &Owner) -> bool {
        let uid = self.accounts.user(&self.user).map(|account| account.uid);
        let is_owner = owner
            .user
            .as_ref()
            .is_some_and(|user| is_named(user, &self.user, uid));
        let (_, gid) = self.accounts.ids(owner).unwrap_or_default();
        let is_member = gid.is_some_and(|gid| {
            Some(gid) == self.gid || self.accounts.is_member(&self.user, &gid.to_string())
        });

        uid == Some(0)
            || is_owner
            || is_member && mode & READ_BY_GROUP != 0
            || mode & READ_BY_OTHERS != 0
    }

    /// Lets the service read `file` through its group.
    fn share(&self, file: &mut File) {
        let Some(gid) = self.gid else {
            return;
        };

        let (user, _) = split_owner(file);
        let group = Some(Id::Number(gid));
        file.owner = Some(Owner { user, group });
        file.mode = file.mode & 0o700 | READ_BY_GROUP;
    }
}
