//! Refuses files that a host would get, but that nothing there would read.
//!
//! An entry in the setting `files` always keeps a file. Below a directory, so does any mention of its path.

use std::collections::BTreeMap;

use super::mentions::Mentions;
use super::{Check, Extent};
use crate::content::{
    advise_boot_link, find_unit_type, is_crontab, is_oneshot, strip_unit_directory,
};
use crate::diagnostic::findings::Findings;
use crate::diagnostic::spelling::count_mentions;
use crate::service::paths::Content;
use crate::service::{Service, links};
use crate::settings::Kind;

/// Directories of which programs read only the files that end in `.conf`.
const CONF_DIRECTORIES: [&str; 7] = [
    "/etc/modprobe.d",
    "/etc/nginx/conf.d",
    "/etc/rsyslog.d",
    "/etc/security/limits.d",
    "/etc/ssh/sshd_config.d",
    "/etc/sysctl.d",
    "/etc/tmpfiles.d",
];

/// First components of a path which show that `files/` was not taken as `/`.
const WRONG_ROOTS: [&str; 6] = ["files", "templates", "ect", "nginx", "systemd", "~"];

pub(crate) fn check(
    mentions: &Mentions<'_>,
    services: &BTreeMap<&str, Service<'_>>,
    findings: &mut Findings,
) {
    for (dest, path) in services.values().flat_map(|service| &service.paths) {
        let Content::File { source, .. } = path.content else {
            continue;
        };
        let text = str::from_utf8(&source.bytes).unwrap_or_default();

        let reason = match strip_unit_directory(dest) {
            Some(name) => check_unit(name, text, mentions, services),
            None => check_place(dest, text, mentions),
        };

        // The mention of a path such as /index.html is more likely part of a URL.
        let is_at_root = dest.rfind('/') == Some(0);
        let is_kept = || path.has_entry || (!is_at_root && mentions.count(dest) > 0);

        // Keep a crontab only if the missing line end is plain to see, which it is not after a tag.
        if is_crontab(dest) && !text.ends_with(['\n', '}']) && is_kept() {
            findings
                .policy
                .allow(Check::CronLineEnd, Extent::File(path.file.clone()));
        }

        if let Some(reason) = reason
            && !is_kept()
        {
            let message = format!(
                "{reason}; to keep the file as it is, add `{dest}: {{}}` to `files` in service.yaml"
            );
            findings.report(Check::UnreadFile, &path.file, 1, message);
        }
    }
}

/// Returns why a file outside the directories of units has no effect.
fn check_place(dest: &str, text: &str, mentions: &Mentions<'_>) -> Option<String> {
    let (directory, name) = dest.rsplit_once('/')?;
    let root = dest.split('/').nth(1)?;
    let is_unit =
        find_unit_type(name).is_some_and(|section| text.contains(&format!("[{section}]")));
    let is_for_system = root == "etc" && !directory.ends_with("/user");

    // A configuration may include further files by a relative path or by a pattern.
    let is_included = || {
        let parent = directory.rsplit('/').next().unwrap_or_default();
        mentions.count(&format!("{parent}/{name}")) + mentions.count(&format!("{parent}/*")) > 0
    };

    let reason = if directory.is_empty() || WRONG_ROOTS.contains(&root) {
        "files/ mirrors /, so move the file to its full path, such as files/etc/NAME"
    } else if text.starts_with("$ANSIBLE_VAULT;") {
        "hosts do not decrypt this file, so use a template with a secret"
    } else if is_unit && is_for_system {
        "systemd does not read this directory, so move the unit to files/etc/systemd/system/"
    } else if CONF_DIRECTORIES.contains(&directory)
        && !name.ends_with(".conf")
        && !name.starts_with('.')
        && !is_included()
    {
        "only names that end in .conf are read in this directory, so rename the file"
    } else if matches!(directory, "/etc/sudoers.d" | "/etc/cron.d")
        && name.contains('.')
        && !has_only_comments(text)
    {
        "sudo and Debian's cron skip a name with a dot, so rename the file"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Returns whether a file has nothing to be read, as a placeholder that keeps its directory.
fn has_only_comments(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim_start);
    lines.all(|line| line.is_empty() || line.starts_with('#'))
}

/// Returns why the file `name` below a directory of units has no effect.
fn check_unit(
    name: &str,
    text: &str,
    mentions: &Mentions<'_>,
    services: &BTreeMap<&str, Service<'_>>,
) -> Option<String> {
    if name.contains(".wants/") || name.contains(".requires/") {
        return Some(format!("systemd reads only links here; {}", links::ADVICE));
    }

    let is_loaded = match name.split_once('/') {
        Some((directory, file)) => {
            directory
                .strip_suffix(".d")
                .and_then(find_unit_type)
                .is_some()
                && file.ends_with(".conf")
        }
        None => find_unit_type(name).is_some(),
    };
    if !is_loaded {
        return Some(String::from(
            "systemd reads only names such as NAME.service and NAME.service.d/FILE.conf, so rename the file",
        ));
    }

    let needs_enabling =
        !name.contains(['/', '@']) && text.lines().any(|line| line.starts_with("WantedBy="));
    if !needs_enabling
        || services.values().any(|service| may_start(service, name))
        || mentions.count(name) > 0
    {
        return None;
    }

    let remedy = if is_oneshot(text) && !text.contains("RemainAfterExit") {
        format!("to run it at boot, {}", advise_boot_link(name, text))
    } else {
        String::from("add it to the list in `restart` or `reload`")
    };
    Some(format!("nothing enables or starts {name}; {remedy}"))
}

/// Returns whether a setting of the service, or one of its other units, may start `unit`.
fn may_start(service: &Service<'_>, unit: &str) -> bool {
    let stem = unit.trim_suffix(".service");
    let is_named = service.fields.iter().any(|field| {
        if field.kind == Kind::Unit {
            return field.is_template || field.text == stem;
        }
        field.text.contains("systemctl") && count_mentions(&field.text, stem) > 0
    });

    let mut units = service
        .paths
        .keys()
        .filter_map(|dest| strip_unit_directory(dest));
    is_named
        || units.any(|other| {
            matches!(
                other.strip_prefix(stem),
                Some(".timer" | ".socket" | ".path")
            )
        })
}
