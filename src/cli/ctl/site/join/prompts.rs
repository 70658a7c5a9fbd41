//! Tells a login that waits for a person from one that waits for a silent host.
//!
//! ssh does not report its prompts, and those of a proxy come from other processes. So this module reads `/proc`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::{Instant, sleep};

use oxetcd_system::host::procfs::{find_parent, list_processes};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
struct Process {
    id: u32,
    parent: u32,
}

/// Returns once neither the process `ssh` nor one of its descendants has shown a prompt for the time `limit`.
pub(super) async fn wait_for_silence(ssh: u32, limit: Duration) {
    let mut last_prompt = Instant::now();
    while last_prompt.elapsed() < limit {
        sleep(POLL_INTERVAL).await;
        if list_tree(ssh).into_iter().any(Process::is_prompting) {
            last_prompt = Instant::now();
        }
    }
}

/// Ends the process `ssh` and its descendants, because a proxy that is still connecting would outlive ssh.
pub(super) fn terminate(ssh: u32) {
    for process in list_tree(ssh) {
        let _ = kill(Pid::from_raw(process.id.cast_signed()), Signal::SIGTERM);
    }
}

/// Lists the process `root` and its descendants.
fn list_tree(root: u32) -> Vec<Process> {
    let all = Vec::from_iter(list_processes().filter_map(Process::read));

    let mut tree = Vec::from_iter(all.iter().copied().filter(|process| process.id == root));
    let mut visited = 0;
    while let Some(&Process { id, .. }) = tree.get(visited) {
        tree.extend(all.iter().filter(|process| process.parent == id));
        visited += 1;
    }
    tree
}

impl Process {
    fn read(id: u32) -> Option<Self> {
        let parent = find_parent(id)?;
        Some(Self { id, parent })
    }

    /// Returns whether the process asks on the terminal, or is the program of `SSH_ASKPASS`.
    fn is_prompting(self) -> bool {
        let descriptors = fs::read_dir(format!("/proc/{}/fd", self.id));
        let files: Vec<PathBuf> = (descriptors.into_iter().flatten().flatten())
            .filter_map(|descriptor| fs::read_link(descriptor.path()).ok())
            .collect();

        // ssh has this file open only during a prompt.
        if files.iter().any(|file| file == Path::new("/dev/tty")) {
            return true;
        }

        // Unlike a proxy, the program that asks in a window inherits the input of ssh. A shell may move that descriptor.
        let parent_name = fs::read_to_string(format!("/proc/{}/comm", self.parent));
        let parent_input = fs::read_link(format!("/proc/{}/fd/0", self.parent));
        parent_name.is_ok_and(|name| name.trim_end() == "ssh")
            && parent_input.is_ok_and(|input| files.contains(&input))
    }
}
