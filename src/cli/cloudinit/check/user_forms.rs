//! Leaves out the parts of `users` that are in one of cloud-init's forms, and that cannot be applied.
//!
//! A mistake in such a form must not reject the document, because a host may have to boot from it.

use oxetcd_base::yaml::report::{Finding, Report, Severity};

use super::{groups, users};
use crate::accounts::Accounts;
use crate::document::{Document, User};

/// Replaces each user by its basic form if that removes an error, and reports that error as a warning.
pub(crate) fn drop_faulty_forms(document: &mut Document, accounts: &Accounts, report: &mut Report) {
    let basic_users = std::mem::take(&mut document.basic_users);
    let mut errors = list_errors(&document.users, accounts);

    // Keep the order, because a missing group is reported only for the first user who needs it.
    let count = basic_users.len();
    for (original_index, basic) in basic_users.into_iter().enumerate() {
        if errors.is_empty() {
            return;
        }
        let index = original_index - (count - document.users.len());

        let ignored = match &basic {
            Some(_) => "the user's groups and keys are ignored, unless they are lists",
            None => "the user is ignored",
        };
        let mut users = document.users.clone();
        users.splice(index..=index, basic);

        let remaining = list_errors(&users, accounts);
        let cured = Vec::from_iter(errors.iter().filter(|error| !remaining.contains(error)));
        if cured.is_empty() {
            continue;
        }

        for error in cured {
            report.warning(error.position, format!("{}; {ignored}", error.message));
        }
        document.users = users;
        errors = remaining;
    }
}

fn list_errors(written: &[User], accounts: &Accounts) -> Vec<Finding> {
    let mut report = Report::default();
    let checked = users::check(written, accounts, &mut report);
    groups::check(&checked, accounts, &mut report);
    for user in written {
        users::keys(&user.ssh_authorized_keys, &mut report);
    }

    let findings = report.findings().into_iter();
    let errors = findings.filter(|finding| finding.severity == Severity::Error);
    errors.cloned().collect()
}
