//! The variables for the `etcdctl` in a command that this process starts.

use std::sync::OnceLock;

use tokio::process::Command;

/// The variable that decides whether `etcdctl get` reads v2 or v3 keys. Our commands have `2`, whatever the host has.
pub(crate) const DEFAULT_API: &str = "ETCDCTL_DEFAULT_API";

/// The additions to the environment of this process, which cannot be changed safely.
static EXPORTED: OnceLock<Vec<(&str, String)>> = OnceLock::new();

/// Sets variables for all commands of this process. Only the first call counts.
pub(crate) fn export_variables(variables: Vec<(&'static str, String)>) {
    EXPORTED.get_or_init(|| variables);
}

/// Gives the `etcdctl` in a command our meaning, and the exported variables.
pub(crate) fn use_own_api(command: &mut Command) -> &mut Command {
    let exported = EXPORTED.get().into_iter().flatten().cloned();
    command.env(DEFAULT_API, "2").envs(exported)
}
