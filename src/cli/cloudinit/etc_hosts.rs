//! Turns `manage_etc_hosts` into an item of `write_files`. This module does no I/O.

use oxetcd_base::yaml::node::Located;
use oxetcd_base::yaml::report::{Report, quoted};

use super::document::{FileEntry, FilePolicy, IfExists, parse_switch};
use super::merge::Merged;
use super::paths::HOSTS;

/// Adds the item that appends the host's name to `/etc/hosts`, if the document asks for that.
pub(super) fn add_item(merged: &mut Merged, report: &mut Report) {
    let Some(name) = choose_name(merged, report) else {
        return;
    };

    let document = &mut merged.document;
    let setting = document.manage_etc_hosts.as_ref();
    let position = setting.map(|setting| setting.position).unwrap_or_default();
    document.write_files.push(FileEntry {
        position,
        path: Some(Located {
            value: String::from(HOSTS),
            position,
        }),
        content: Some(Located {
            value: format!("127.0.0.1 {name}\n").into_bytes(),
            position,
        }),
        ..FileEntry::default()
    });
    // Defer the item, so that no item of the document replaces the line.
    document.file_policies.push(FilePolicy {
        if_exists: IfExists::Append,
        is_deferred: true,
        is_faulty: false,
    });
}

/// Returns the host name to add to `/etc/hosts`, or `None` to leave that file alone.
fn choose_name(merged: &Merged, report: &mut Report) -> Option<String> {
    let manage = merged.document.manage_etc_hosts.as_ref()?;
    match (manage.value.as_str(), &merged.hostname) {
        ("", _) => None,
        ("localhost", Some(name)) => Some(name.clone()),
        // Leave `/etc/hosts` alone if there is no host name. This is not an error, because an OS
        // image may not have a name yet.
        ("localhost", None) => None,
        (other, _) if parse_switch(other) == Some(false) => None,
        (other, _) if other == "template" || parse_switch(other) == Some(true) => {
            let message = format!(
                "manage_etc_hosts: {other} is applied only by cloud-init, which has the template of /etc/hosts; ignored"
            );
            report.warning(manage.position, message);
            None
        }
        (other, _) => {
            let message = format!("manage_etc_hosts is {}, expected localhost", quoted(other));
            report.reject(manage.position, message)
        }
    }
}
