//! Writes to stdout and stderr in another thread, so that a log that nobody reads cannot stop the process.
//!
//! While the log keeps up, a write returns when its bytes are written, like an ordinary one.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::process::Stdio;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

use oxetcd_base::util::mutex::lock;

/// The longest wait for a write, after which the log counts as stalled until it has caught up.
const WRITE_TIMEOUT: Duration = Duration::from_millis(100);

/// The time without progress after which [`flush`] gives up.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The time without work after which the thread ends.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of queued bytes from which [`wait_for_room`] waits.
const FULL_BYTES: usize = 256 << 10;

/// The number of queued bytes from which further ones are dropped.
const BYTES_MAX: usize = 4 << 20;

const DROPPED: &[u8] = b"\netcdctl: output is missing here, because the log was not read\n";

static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    pieces: VecDeque::new(),
    bytes: 0,
    is_dropping: false,
    has_thread: false,
});
static ADDED: Condvar = Condvar::new();
static WRITTEN: Condvar = Condvar::new();
static ROOM: Notify = Notify::const_new();

#[derive(Clone, Copy)]
pub enum Stream {
    Stdout,
    Stderr,
}

struct Queue {
    pieces: VecDeque<(Stream, Vec<u8>)>,
    /// The size of `pieces` and of the piece that is being written.
    bytes: usize,
    is_dropping: bool,
    has_thread: bool,
}

impl Stream {
    /// Writes `bytes` after all earlier ones. Waits only briefly, and not at all for a stalled log.
    pub fn write(self, bytes: &[u8]) {
        let mut queue = lock(&QUEUE);
        if !queue.has_thread {
            queue.has_thread = std::thread::Builder::new().spawn(write_queued).is_ok();
        }
        if !queue.has_thread {
            return self.write_directly(bytes);
        }

        if queue.bytes >= BYTES_MAX {
            if !std::mem::replace(&mut queue.is_dropping, true) {
                queue.push(Self::Stderr, DROPPED);
            }
            return;
        }

        let is_stalled = queue.bytes > 0;
        queue.is_dropping = false;
        queue.push(self, bytes);
        if !is_stalled {
            drop(wait(&WRITTEN, queue, WRITE_TIMEOUT, |queue| {
                queue.bytes > 0
            }));
        }
    }

    fn write_directly(self, bytes: &[u8]) {
        // Ignore errors, because there is nobody to tell about a closed log.
        let _ = match self {
            Self::Stdout => io::stdout()
                .write_all(bytes)
                .and_then(|()| io::stdout().flush()),
            Self::Stderr => io::stderr().write_all(bytes),
        };
    }
}

impl From<Stream> for Stdio {
    fn from(stream: Stream) -> Self {
        match stream {
            Stream::Stdout => io::stdout().into(),
            Stream::Stderr => io::stderr().into(),
        }
    }
}

impl Queue {
    fn push(&mut self, stream: Stream, bytes: &[u8]) {
        self.bytes += bytes.len();
        self.pieces.push_back((stream, bytes.to_vec()));
        ADDED.notify_one();
    }
}

/// Waits until the log is at most a little behind. A writer of much output calls this before each write.
pub async fn wait_for_room() {
    loop {
        let written = ROOM.notified();
        if lock(&QUEUE).bytes < FULL_BYTES {
            return;
        }
        written.await;
    }
}

/// Waits until everything is written, unless the log has stalled. Call this before the process exits.
pub fn flush() {
    let mut queue = lock(&QUEUE);
    while queue.bytes > 0 {
        let before = queue.bytes;
        queue = wait(&WRITTEN, queue, FLUSH_TIMEOUT, |queue| {
            queue.bytes == before
        });
        if queue.bytes == before {
            return;
        }
    }
}

fn write_queued() {
    let mut queue = lock(&QUEUE);
    loop {
        queue = wait(&ADDED, queue, IDLE_TIMEOUT, |queue| queue.pieces.is_empty());
        let Some((stream, bytes)) = queue.pieces.pop_front() else {
            queue.has_thread = false;
            return;
        };

        drop(queue);
        stream.write_directly(&bytes);

        queue = lock(&QUEUE);
        queue.bytes -= bytes.len();
        WRITTEN.notify_all();
        ROOM.notify_waiters();
    }
}

/// Waits for at most `timeout` while `condition` holds.
fn wait<'q>(
    signal: &Condvar,
    queue: MutexGuard<'q, Queue>,
    timeout: Duration,
    condition: impl FnMut(&mut Queue) -> bool,
) -> MutexGuard<'q, Queue> {
    let waited = signal.wait_timeout_while(queue, timeout, condition);
    waited.unwrap_or_else(PoisonError::into_inner).0
}
