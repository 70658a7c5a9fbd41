//! Tells an operator who interrupts `apply` that the cluster carries the change on, and how to stop it.

use std::sync::Mutex;
use std::thread;

use nix::sys::signal::{SigSet, Signal, raise};

use oxetcd_base::util::mutex::lock;
use oxetcd_system::host::procfs::{SELF, read_status};
use oxetcd_system::host::stderr;

use crate::{Exit, Output};

/// The exit status that a shell reports for a signal is this plus the number of the signal.
const SIGNALLED: u8 = 128;

/// The work that would continue after an interruption. It is `None` before the write, and after the verdict.
static PENDING: Mutex<Option<PendingWork>> = Mutex::new(None);

/// The work that continues without this process.
#[derive(Clone, Copy)]
pub(crate) enum PendingWork {
    /// The request has been sent, and has no response yet.
    Write,
    Change(u64),
    Revert(u64),
    /// The automatic undo of the change with this ID.
    Undo(u64),
    /// The commands of event hooks.
    Events,
}

/// Makes SIGINT and SIGTERM print the pending work before they end the process.
///
/// Call this before the runtime starts, because only later threads inherit the blocked signals.
/// A handler would not do: the process must still die by the signal, or a shell would go on with its script.
pub(crate) fn explain_interruptions(output: Output) {
    let fatal = [Signal::SIGINT, Signal::SIGTERM].into_iter();
    let signals = SigSet::from_iter(fatal.filter(|signal| !is_ignored(*signal)));
    if signals.thread_block().is_err() {
        return;
    }

    let listener = thread::Builder::new().spawn(move || {
        while let Ok(signal) = signals.wait() {
            print_pending(signal, output);

            // These calls return only if the signal has no effect, as in the first process of a container.
            let _ = signals.thread_unblock().and_then(|()| raise(signal));
            let _ = signals.thread_block();
        }
    });
    if listener.is_err() {
        // Without a listener, the signals must keep their default action.
        let _ = signals.thread_unblock();
    }
}

pub(crate) fn set_pending(work: Option<PendingWork>) {
    *lock(&PENDING) = work;
}

/// Returns whether the parent process has set `signal` to be ignored, as a shell does for a background job.
fn is_ignored(signal: Signal) -> bool {
    read_status(SELF).is_some_and(|status| status.sigign & (1 << (signal as u8 - 1)) != 0)
}

fn print_pending(signal: Signal, output: Output) {
    let pending = *lock(&PENDING);
    let Some(work) = pending else {
        return;
    };

    let text = describe(work);
    if output == Output::Json {
        stderr::line(Exit::plain(SIGNALLED + signal as u8, text).to_json());
    } else {
        // Begin a new line, because a terminal has echoed `^C`.
        stderr::line(format_args!("\netcdctl: {text}"));
    }
}

fn describe(work: PendingWork) -> String {
    match work {
        PendingWork::Write => String::from(
            "interrupted while the change was being sent; if etcdctl history lists it, it continues on the hosts",
        ),
        PendingWork::Change(id) => format!(
            "interrupted, but change {id} continues on the hosts\n  \
             to stop it and take it back: etcdctl undo {id} --wait, or apply the previous version\n  \
             to follow it again: repeat this command"
        ),
        PendingWork::Revert(id) => format!(
            "interrupted, but change {id}, which is a revert, continues on the hosts\n  \
             to follow it again: repeat this command"
        ),
        PendingWork::Events => String::from(
            "interrupted, but the hosts still run the command; etcdctl host list shows where it has failed",
        ),
        PendingWork::Undo(id) => format!(
            "interrupted; change {id} has failed, and its undo continues on the hosts\n  \
             to see the result: etcdctl history"
        ),
    }
}
