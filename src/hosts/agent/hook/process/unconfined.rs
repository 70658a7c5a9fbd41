//! Runs a command outside the sandbox of the hook service, in a transient systemd unit.

use std::ffi::OsString;
use std::path::Path;

use nix::unistd::geteuid;

use oxetcd_base::util::digest::digest;
use oxetcd_system::host::systemd::sandbox::is_service;

/// The script that starts the unit, and behaves towards its parent as the command would.
const LAUNCHER: &str = include_str!("unconfined.sh");

/// Returns the name of the unit for a hook's `prepare`, or `None` unless this process is a system
/// service. `state` is the hook's state file, which tells hooks of the same name apart.
pub(crate) fn choose_unit(hook: &str, state: &Path) -> Option<String> {
    let has_systemd = Path::new("/run/systemd/system").is_dir();
    if !has_systemd || !is_service() || !geteuid().is_root() {
        return None;
    }

    let name = hook.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    let place = digest([state.as_os_str().as_encoded_bytes()]);
    Some(format!("etcd-prepare-{name:.64}-{place:.8}.service"))
}

/// Returns a command line that runs `words` in `unit`. Its stdout and stderr must be pipes.
pub(super) fn wrap_command(unit: &str, words: &[OsString]) -> Vec<OsString> {
    // No byte is lost, because the words come from the text of a hook file.
    let quote = |word: &OsString| format!("'{}'", word.to_string_lossy().replace('\'', r"'\''"));
    let line = Vec::from_iter(words.iter().map(quote)).join(" ");

    let launch = ["/bin/sh", "-c", LAUNCHER, "prepare", unit, line.as_str()];
    launch.into_iter().map(OsString::from).collect()
}
