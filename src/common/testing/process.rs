//! Child processes that do not depend on the shell in which the tests were started.

use std::ffi::OsStr;
use std::process::Command;

/// The variables by which systemd tells a program that it runs as a service. A CI runner may be one.
const SERVICE_VARIABLES: [&str; 6] = [
    "CREDENTIALS_DIRECTORY",
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "NOTIFY_SOCKET",
    "STATE_DIRECTORY",
    "SYSTEMD_EXEC_PID",
];

/// Returns a command that inherits no variable that configures our programs. A test can still set such a variable.
///
/// Use it for a wrapper such as `sh` too, which passes its environment on.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if is_setting(&name.to_string_lossy()) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs the body of a unit test whose code reads the variables of its own process.
///
/// A process with threads cannot change its variables safely. So if it has a setting, the calling test runs in an
/// [`isolated`] child instead.
pub fn run_isolated(test: impl FnOnce()) {
    let has_setting = std::env::vars_os().any(|(name, _)| is_setting(&name.to_string_lossy()));
    if !has_setting {
        return test();
    }

    let thread = std::thread::current();
    let output = isolated(std::env::current_exe().expect("this program"))
        .args(["--exact", thread.name().expect("the name of the test")])
        .output()
        .expect("the test starts");
    let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(text.contains(" 1 passed"), "{text}");
}

fn is_setting(name: &str) -> bool {
    let selects_proxy = name.to_ascii_lowercase().ends_with("_proxy");
    name.starts_with("ETCD") || selects_proxy || SERVICE_VARIABLES.contains(&name)
}
