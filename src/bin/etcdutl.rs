//! `etcdutl`: runs the `etcdctl` beside it under this name. Linking the library again would add megabytes to each package.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    let program = std::env::current_exe()
        .unwrap_or_default()
        .with_file_name("etcdctl");
    let error = Command::new(&program)
        .arg0("etcdutl")
        .args(std::env::args_os().skip(1))
        .exec();
    // The exit status remains if stderr is closed.
    let _ = writeln!(
        std::io::stderr(),
        "Error: cannot run {}: {error} (etcdutl needs oxetcd's etcdctl in its directory)",
        program.display()
    );
    ExitCode::FAILURE
}
