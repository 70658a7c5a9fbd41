//! The ways in which a host treats a site's service differently from a hand-written hook.
//!
//! A site declares more than a hook does, so a host can do more for it. Hand-written hooks keep their
//! released behaviour. Code asks for the policy that it depends on, and not for the kind of hook.

use crate::schema::file::Hook;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The host keeps the records from which `plan` predicts a change, and reports what each change
    /// has altered. An edit of the definition restarts only what the plan has shown.
    pub follows_plans: bool,
    /// The hook replaces only files that it has written, or that `prepare` has installed. It looks for
    /// other files before its turn, and waits for a file that another hook is handing over.
    pub guards_foreign_files: bool,
    /// An instance leaves its balancers before `check` puts the new files in place, because a program
    /// may read its files for each request.
    pub withdraws_before_check: bool,
    /// A read-only or full disk counts as a fault of the host, and not of the change.
    pub blames_broken_disk: bool,
    /// The host enables and starts the declared units, and derives a turn's withdrawal and health check from them.
    pub manages_units: bool,
    /// The hook's files include its announcer, which changes without a restart of the service.
    pub owns_announcer: bool,
    /// The host creates the users in `sysusers.d`, and a file's owner may come from an earlier hook.
    pub creates_users: bool,
    /// The files and the health check depend on the host's name and address.
    pub is_host_specific: bool,
    /// The definition names every key that the templates read, and says which files have secrets.
    pub declares_inputs: bool,
    /// A balancer keeps following its backends while it is edited, renamed or waiting to retire.
    pub always_follows_backends: bool,
    /// The hook comes from a complete list, so its absence from that list is a deliberate removal,
    /// and retires everything that it has written.
    pub retires_when_unlisted: bool,
    /// The hook takes the place of a hand-written one of the same name.
    pub supersedes_local_hooks: bool,
    /// A script stops at its first failing command.
    pub has_strict_scripts: bool,
}

impl Policy {
    pub fn of(hook: &Hook) -> Self {
        let is_service = hook.site.is_some();
        Self {
            follows_plans: is_service,
            guards_foreign_files: is_service,
            withdraws_before_check: is_service,
            blames_broken_disk: is_service,
            manages_units: is_service,
            owns_announcer: is_service,
            creates_users: is_service,
            is_host_specific: is_service,
            declares_inputs: is_service,
            always_follows_backends: is_service,
            retires_when_unlisted: is_service,
            supersedes_local_hooks: is_service,
            has_strict_scripts: is_service,
        }
    }
}
