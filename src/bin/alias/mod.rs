//! Programs that are only another name for a second program. Linking its code again would add megabytes to each package.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

/// Replaces this process by the `program` in its directory, which sees itself called as `name`. Returns only if that fails.
pub(crate) fn execute_as(program: &str, name: &str) -> ExitCode {
    let path = std::env::current_exe()
        .unwrap_or_default()
        .with_file_name(program);
    let error = Command::new(&path)
        .arg0(name)
        .args(std::env::args_os().skip(1))
        .exec();

    // The exit status remains if stderr is closed.
    let _ = writeln!(
        std::io::stderr(),
        "Error: cannot run {}: {error} ({name} needs oxetcd's {program} in its directory)",
        path.display()
    );
    ExitCode::FAILURE
}
