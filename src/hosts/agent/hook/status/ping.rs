//! Finds out whether a hook service responds. The status files of one that hangs or is frozen stay as
//! they were, and so prove nothing.
//!
//! The service accepts connections at an abstract socket, and closes them. It does so on the thread that
//! runs the hooks.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use super::{Statuses, started_at};

/// The time in which a hook service must respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a failure to accept a connection, as for lack of descriptors.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Responds to the pings of other processes. Never returns.
pub(in crate::hook) async fn answer_pings() {
    // Hooks work without the socket, which only their status needs.
    let Ok(listener) = listen() else {
        return std::future::pending().await;
    };

    loop {
        if listener.accept().await.is_err() {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}

/// Pings the processes of `hooks`, and marks the hooks whose process does not respond. This blocks.
pub fn mark_unresponsive(hooks: &mut Statuses) {
    let processes = BTreeSet::from_iter(hooks.values().filter_map(|hook| hook.process));
    let deadline = Instant::now() + RESPONSE_TIMEOUT;

    // Use threads, because even the connection blocks once the backlog of a frozen process is full.
    let pings = Vec::from_iter(processes.into_iter().map(|process| {
        let (sender, ended) = mpsc::channel();
        thread::spawn(move || sender.send(ping(process)));
        (process, ended)
    }));

    for (process, ended) in pings {
        // A failed ping says nothing, because the process may be in another network namespace.
        let result = ended.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        if matches!(result, Err(RecvTimeoutError::Timeout)) {
            for hook in hooks.values_mut() {
                hook.is_unresponsive |= hook.process == Some(process);
            }
        }
    }
}

fn listen() -> io::Result<tokio::net::UnixListener> {
    let id = std::process::id();
    let listener = UnixListener::bind_addr(&to_address((id, started_at(id).unwrap_or_default()))?)?;
    listener.set_nonblocking(true)?;
    tokio::net::UnixListener::from_std(listener)
}

fn ping(process: (u32, u64)) -> io::Result<usize> {
    UnixStream::connect_addr(&to_address(process)?)?.read(&mut [0])
}

fn to_address((id, started): (u32, u64)) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("etcd-hooks/{id}/{started}"))
}
