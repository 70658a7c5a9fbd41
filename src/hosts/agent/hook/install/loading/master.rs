//! Inspects the master process of nginx or HAProxy through `/proc`, which needs no setting in the
//! balancer's configuration.
//!
//! Both masters block their reload signal while they load a configuration. If they accept the
//! configuration, they start new workers. Otherwise they keep the old workers.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Seek, SeekFrom};

use nix::sys::signal::Signal;

use oxetcd_system::host::procfs::{Status, find_parent, list_processes, read_status};

/// The maximum number of bytes to read from nginx's error log.
const LOG_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Nginx,
    Haproxy,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Master {
    pub(super) pid: u32,
    pub(super) program: Program,
}

impl Master {
    /// Returns `None` if the process `pid` is neither nginx's master nor HAProxy.
    pub(super) fn identify(pid: u32) -> Option<Self> {
        let program = if read_proc(pid, "cmdline").starts_with("nginx: master process") {
            Program::Nginx
        } else if read_proc(pid, "comm").trim_end() == "haproxy" {
            Program::Haproxy
        } else {
            return None;
        };
        Some(Self { pid, program })
    }

    /// Returns whether the master is loading a configuration, or is about to.
    pub(super) fn is_busy(self) -> bool {
        let signal = match self.program {
            Program::Nginx => Signal::SIGHUP,
            Program::Haproxy => Signal::SIGUSR2,
        };
        read_status(self.pid).is_some_and(|status| defers_signal(&status, signal))
    }

    /// Returns a number that changes whenever the master has woken up, as for a signal.
    pub(super) fn count_wakeups(self) -> Option<u64> {
        let status = read_status(self.pid)?;

        // Count preemptions too, because a master on a busy host may not have slept again yet.
        Some(status.voluntary_ctxt_switches? + status.nonvoluntary_ctxt_switches?)
    }

    /// Lists the process IDs of the workers. Leaves out those of nginx that are shutting down.
    pub(super) fn list_workers(self) -> BTreeSet<u32> {
        let is_worker = |pid: &u32| {
            let title = read_proc(*pid, "cmdline");
            match self.program {
                // A new worker has its master's title until it has initialized itself.
                Program::Nginx => {
                    title.starts_with("nginx: master")
                        || title.trim_end_matches(['\0', ' ']) == "nginx: worker process"
                }
                // A process that has exited has no title.
                Program::Haproxy => !title.is_empty(),
            }
        };
        self.list_children().into_iter().filter(is_worker).collect()
    }

    fn list_children(self) -> Vec<u32> {
        let parent = self.pid;
        if let Ok(children) = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")) {
            return children.split_whitespace().flat_map(str::parse).collect();
        }

        // The list of children is an optional feature of the kernel.
        list_processes()
            .filter(|pid| find_parent(*pid) == Some(parent))
            .collect()
    }

    /// Opens the master's standard error at its end, if it is a file. For nginx, that is the error log.
    pub(super) fn open_log(self) -> Option<File> {
        let path = format!("/proc/{}/fd/2", self.pid);
        if !fs::metadata(&path).ok()?.is_file() {
            return None;
        }

        let mut log = File::open(path).ok()?;
        log.seek(SeekFrom::End(0)).ok()?;
        Some(log)
    }
}

/// Returns the text that was appended to `log` since it was opened.
pub(super) fn read_appended(log: &File) -> String {
    let mut bytes = Vec::new();
    // Ignore an error, because the text only explains a failure.
    let _ = log.take(LOG_BYTES_MAX).read_to_end(&mut bytes);
    String::from_utf8_lossy_owned(bytes)
}

/// Returns whether `signal` is pending, blocked or ignored.
fn defers_signal(status: &Status, signal: Signal) -> bool {
    let bit = 1 << (signal as u32 - 1);
    (status.shdpnd | status.sigblk | status.sigign) & bit != 0
}

/// Reads a file of a process. The text is empty if the process is gone.
fn read_proc(pid: u32, name: &str) -> String {
    let bytes = fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default();
    String::from_utf8_lossy_owned(bytes)
}
