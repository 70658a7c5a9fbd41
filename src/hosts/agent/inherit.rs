//! Environment variables for child commands, which configure any `etcdctl` that those commands run.

use std::sync::OnceLock;

use tokio::process::Command;

/// The environment variable that decides whether `etcdctl get` reads v2 or v3 keys. It is set to
/// `2` for child commands, such as a hook's, so that they behave the same on every host.
pub const DEFAULT_API: &str = "ETCDCTL_DEFAULT_API";

/// Extra variables for child commands. They are kept here because changing this process's environment is unsafe.
static EXPORTED: OnceLock<Vec<(&str, String)>> = OnceLock::new();

/// Sets extra variables for all child commands. Only the first call has an effect.
pub fn export_variables(variables: Vec<(&'static str, String)>) {
    EXPORTED.get_or_init(|| variables);
}

/// Sets the environment of `command` so that any `etcdctl` that it runs defaults to the v2 API.
/// Also adds the variables that were passed to `export_variables`.
pub fn use_own_api(command: &mut Command) -> &mut Command {
    let exported = EXPORTED.get().into_iter().flatten().cloned();
    command.env(DEFAULT_API, "2").envs(exported)
}
