//! Environment variables for child commands: those of their account, and those for any `etcdctl` that they run.

use std::ffi::OsStr;
use std::sync::{LazyLock, OnceLock};

use nix::unistd::{User, geteuid};
use tokio::process::Command;

/// The environment variable that decides whether `etcdctl get` reads v2 or v3 keys. Child commands, such as
/// a hook's, do not inherit it.
pub const API: &str = "ETCDCTL_API";

/// The environment variable with the default of [`API`]. It is set to `2` for child commands, so that they
/// behave the same on every host.
pub const DEFAULT_API: &str = "ETCDCTL_DEFAULT_API";

/// Variables of systemd's notification protocol; a command does not inherit them.
const NOT_INHERITED: [&str; 3] = ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC"];

/// The account of this process. A container may run with a user ID that has none.
static OWN_ACCOUNT: LazyLock<Option<User>> =
    LazyLock::new(|| User::from_uid(geteuid()).ok().flatten());

/// Extra variables for child commands. They are kept here because changing this process's environment is unsafe.
static EXPORTED: OnceLock<Vec<(&str, String)>> = OnceLock::new();

/// Sets extra variables for all child commands. Only the first call has an effect.
pub fn export_variables(variables: Vec<(&'static str, String)>) {
    EXPORTED.get_or_init(|| variables);
}

/// Sets the environment that every command of a hook, a site or an announcer starts from.
///
/// `account` is the user that the command's settings name. Without one, the command runs as the user
/// of this process, and keeps the login variables that this process was given.
pub(crate) fn set_environment<'c>(
    command: &'c mut Command,
    account: Option<&User>,
) -> &'c mut Command {
    if let Some(account) = account {
        command
            .envs(list_login_variables(account))
            .env("SHELL", &account.shell);
    } else if let Some(account) = &*OWN_ACCOUNT {
        // systemd sets these only for a unit with `User=`.
        for (name, value) in list_login_variables(account) {
            if std::env::var_os(name).is_none_or(|given| given.is_empty()) {
                command.env(name, value);
            }
        }
    }

    for name in NOT_INHERITED {
        command.env_remove(name);
    }
    use_own_api(command)
}

fn list_login_variables(account: &User) -> [(&'static str, &OsStr); 3] {
    [
        ("HOME", account.dir.as_os_str()),
        ("USER", OsStr::new(&account.name)),
        ("LOGNAME", OsStr::new(&account.name)),
    ]
}

/// Sets the environment of `command` so that any `etcdctl` that it runs defaults to the v2 API.
/// Also adds the variables that were passed to `export_variables`.
pub fn use_own_api(command: &mut Command) -> &mut Command {
    let exported = EXPORTED.get().into_iter().flatten().cloned();
    command.env_remove(API).env(DEFAULT_API, "2").envs(exported)
}
