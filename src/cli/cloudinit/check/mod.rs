//! Verifies that everything in a document can be applied, before anything is changed.
//!
//! A setting that cannot be applied is an error, and no [`Checked`] is produced. A setting that coreos-cloudinit accepted,
//! but that probably does not have the intended effect, is a warning.

mod announce;
mod checked;
mod conflicts;
mod existing_users;
mod files;
mod groups;
mod hooks;
mod host;
mod text;
mod units;
mod user_forms;
mod users;
mod variables;

pub(super) use announce::{Announcement, announcements, is_service_name};
pub(crate) use checked::Checked;
pub(crate) use files::{File, MODE};
pub(super) use groups::list_new_groups;
pub(crate) use hooks::HookChanges;
pub(crate) use units::{Unit, Verb};
pub(super) use user_forms::drop_faulty_forms;
pub(crate) use users::{KeyHolder, User};
pub(super) use variables::skip_refused_options;

use oxetcd_base::yaml::report::Report;

use super::merge::{HostState, Merged};

/// Validates a cloud-config, and adds its problems to `report`. Returns `None` if `report` contains
/// any error, including an earlier one.
///
/// `ssh_user` is the user who gets the document's top-level SSH keys.
pub(crate) fn check(
    merged: &Merged,
    host: &HostState,
    ssh_user: &str,
    report: &mut Report,
) -> Option<Checked> {
    let document = &merged.document;
    let accounts = &host.accounts;
    let users = users::check(&document.users, accounts, report);
    groups::check(&users, accounts, report);
    let new_groups = list_new_groups(&users, accounts);
    let checked = Checked {
        hostname: document
            .hostname
            .as_ref()
            .and_then(|name| host::hostname(name, report)),
        users,
        key_holders: users::key_holders(document, accounts, ssh_user, report),
        files: files::check(document, accounts, &new_groups, report),
        environments: variables::environments(document, host, report),
        flannel: variables::checked(&document.flannel, "coreos.flannel", report),
        units: units::check(&document.units, report),
        hooks: hooks::check(document, &host.hooks, report),
    };

    announce::warn_of_comments(document, &checked, report);
    conflicts::check(document, &checked, report);
    (!report.has_errors()).then_some(checked)
}
