//! Plans the writes of `write_files` and flannel's options.

use super::step::{File, Notify, Plan, Step};
use super::units::has_password;
use crate::check::{Checked, MODE};
use crate::document::FLANNEL;
use crate::paths::FLANNEL_OPTIONS;
use crate::quote;

/// The systemd unit that reads the options file generated from `coreos.flannel`.
pub(super) const FLANNELD: &str = "flanneld.service";

impl Plan {
    /// Adds the steps that write the items of `write_files` and flannel's options.
    pub(super) fn add_files(&mut self, checked: &Checked) {
        for file in &checked.files {
            self.steps.push(Step::Write(File {
                path: file.path.clone(),
                content: file.content.clone(),
                mode: file.mode,
                owner: file.owner.clone(),
                notify: notify_by_path(&file.path),
            }));
        }

        if !checked.flannel.is_empty() {
            let values = &checked.flannel;
            let lines: Vec<String> = FLANNEL
                .iter()
                .filter_map(|(_, name)| Some(quote::file_line(name, values.get(*name)?)))
                .collect();
            let path = String::from(FLANNEL_OPTIONS);
            let mode = if values.iter().any(|(name, value)| has_password(name, value)) {
                0o600
            } else {
                MODE
            };
            self.steps.push(Step::Write(File {
                path,
                content: lines.join("\n").into_bytes(),
                mode,
                owner: None,
                notify: Notify::Service(String::from(FLANNELD)),
            }));
        }
    }
}

/// Returns the unit or daemon that the file at `path` configures. Returns `Nothing` for a file
/// outside systemd's unit and network directories.
fn notify_by_path(path: &str) -> Notify {
    for directory in ["/etc/systemd/system/", "/run/systemd/system/"] {
        let Some(below) = path.strip_prefix(directory) else {
            continue;
        };
        let first = below.split('/').next().unwrap_or_default();
        return Notify::UnitFile(String::from(first.trim_suffix(".d")));
    }

    if path.starts_with("/etc/systemd/network/") || path.starts_with("/run/systemd/network/") {
        Notify::Networkd
    } else {
        Notify::Nothing
    }
}
