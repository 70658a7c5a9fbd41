//! Validates `coreos.announce`, and the `announce.d` files in `write_files`.

use std::collections::BTreeMap;

use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::{Report, quoted};
use oxetcd_hookfile::announce_settings::{self, variable};
use oxetcd_system::config::placeholder;

use super::checked::Checked;
use super::variables;
use crate::document::{self, Document};
use crate::paths;
use crate::substitute::find_misspelled;

/// Maximum length of a service name, so that `etcd-announce@NAME.service.d` fits in a file name.
const NAME_BYTES_MAX: usize = 255 - "etcd-announce@.service.d".len();

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Announcement {
    /// The name of the service, without `.service`.
    pub(crate) name: String,
    /// The environment variables for the service's `etcd-announce@` unit.
    pub(crate) variables: BTreeMap<String, String>,
}

/// Validates the items of `coreos.announce`. Returns `None` if `--sections` excludes that section.
pub(crate) fn announcements(document: &Document, report: &mut Report) -> Option<Vec<Announcement>> {
    let mut checked = Vec::new();
    let mut lines = BTreeMap::new();
    for item in document.announcements.as_ref()? {
        let variables = check_variables(item, report);
        let Some(unit) = &item.unit else {
            let message = "an item of coreos.announce needs unit, such as web.service";
            report.error(item.position, message);
            continue;
        };
        let Some(name) = check_name(unit, report) else {
            continue;
        };

        if let Some(line) = lines.insert(name.clone(), unit.position.line) {
            let message =
                format!("{name}.service is announced on line {line} already; a unit has one key");
            report.error(unit.position, message);
        }
        checked.push(Announcement { name, variables });
    }
    Some(checked)
}

fn check_variables(item: &document::Announcement, report: &mut Report) -> BTreeMap<String, String> {
    let get = |name| item.variables.values.get(&variable(name));
    if get("value").is_none() {
        let message = "an item of coreos.announce needs value, such as \"$private_ipv4:8080\"";
        report.error(item.position, message);
    }

    if let Some(key) = get("key").filter(|key| key.value.is_empty()) {
        let message =
            "key in coreos.announce has no text; remove it to use /services/NAME/HOSTNAME";
        report.error(key.position, message);
    }
    if let Some(key) = get("key").filter(|key| key.value.starts_with("/skydns/"))
        && key
            .value
            .contains(|c: char| c == '.' || c.is_ascii_uppercase())
    {
        let message = format!(
            "CoreDNS cannot resolve the SRV target of {}, which has dots or capitals; use $hostlabel for the host",
            quoted(&key.value)
        );
        report.warning(key.position, message);
    }

    for name in ["key", "value"] {
        if let Some(setting) = get(name)
            && let Some(found) = find_placeholder(&setting.value)
        {
            let message = format!(
                "{} in {name} of coreos.announce stays as it is written; only $hostname, $hostlabel, $private_ipv4, \
                 $public_ipv4, $private_ipv6 and $public_ipv6 are replaced",
                quoted(found)
            );
            report.warning(setting.position, message);
        }
    }

    if get("check").is_none() {
        let setting_names = announce_settings::SETTINGS.iter().map(|(name, _)| *name);
        for name in setting_names.filter(|name| name.starts_with("check-")) {
            let times_primary =
                get("primary").is_some() && matches!(name, "check-interval" | "check-timeout");
            if let (Some(setting), false) = (get(name), times_primary) {
                let message = format!("{name} has no effect without check");
                report.warning(setting.position, message);
            }
        }
    }

    variables::checked(&item.variables, "coreos.announce", report)
}

/// Returns an unexpanded template placeholder, shell variable or systemd specifier in `text`, if any.
fn find_placeholder(text: &str) -> Option<&str> {
    placeholder::find(text)
        .or_else(|| find_misspelled(text))
        .or_else(|| find_specifier(text))
}

/// Returns the first systemd specifier, such as `%H`. URL escapes such as `%C3` are skipped.
fn find_specifier(text: &str) -> Option<&str> {
    text.match_indices('%').find_map(|(at, _)| {
        let mut after = text[at + 1..].chars();
        let letter = after.next().filter(char::is_ascii_alphabetic)?;
        let is_encoded =
            letter.is_ascii_hexdigit() && after.next().is_some_and(|c| c.is_ascii_hexdigit());
        (!is_encoded).then(|| &text[at..at + 2])
    })
}

/// Validates a service's unit name, and returns it without `.service`. As with systemctl, the
/// suffix is optional in the input.
fn check_name(unit: &Located<String>, report: &mut Report) -> Option<String> {
    let text = unit.value.as_str();
    let name = text.strip_suffix(".service");
    let name = name.or(Some(text).filter(|text| !text.contains('.')));
    if let Some(name) = name.filter(|name| is_service_name(name)) {
        return Some(name.to_owned());
    }

    let message = format!(
        "unit in coreos.announce is {}, expected a service such as web.service or web@1.service",
        quoted(text)
    );
    report.reject(unit.position, message)
}

/// Returns whether `name`, given without `.service`, is a valid service name. A template such as `web@` is not.
pub(crate) fn is_service_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c);
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.chars().all(is_allowed)
        && !name.starts_with('@')
        && !name.ends_with('@')
}

/// Warns about settings that end in a `#` comment, because systemd reads the comment as part of the
/// value. Checks each `announce.d` file that the document writes.
pub(super) fn warn_of_comments(document: &Document, checked: &Checked, report: &mut Report) {
    let is_read = |path: &str| path.starts_with(paths::ANNOUNCE_DIRECTORY);
    for file in checked.files.iter().filter(|file| is_read(&file.path)) {
        let mut written = document.list_paths();
        let path = written.rfind(|path| paths::clean(&path.value) == file.path);
        let position = path.map(|path| path.position).unwrap_or_default();

        let text = String::from_utf8_lossy(&file.content);
        for warning in oxetcd_base::util::environment_file::lines(&text)
            .filter_map(announce_settings::warn_of_comment_in_line)
        {
            report.warning(position, format!("{}: {warning}", file.path));
        }
    }
}
