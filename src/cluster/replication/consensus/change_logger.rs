//! Logging of audit records at the leader. A dedicated thread writes the lines, so that a slow journal cannot delay
//! heartbeats.

use std::sync::mpsc::{self, Receiver, SyncSender};
use std::time::Duration;

use tracing::{info, warn};

use oxetcd_store::LoggedChange;

/// Maximum number of queued lines. Further lines are dropped, and their count is logged later.
const QUEUED_MAX: usize = 8192;

/// Time for which the logging thread sleeps after draining its queue, so that the driver need not wake it for every line.
const PAUSE: Duration = Duration::from_millis(5);

/// A handle to the thread that prints audit records to the daemon's log. The thread starts when the
/// first record is logged.
#[derive(Default)]
pub(super) struct ChangeLogger {
    queue: Option<SyncSender<(Box<LoggedChange>, usize)>>,
    dropped: usize,
}

impl ChangeLogger {
    pub(super) fn log(&mut self, change: LoggedChange) {
        let queue = self.queue.get_or_insert_with(|| {
            let (sender, receiver) = mpsc::sync_channel(QUEUED_MAX);
            let thread = std::thread::Builder::new().name("history".to_owned());
            if let Err(error) = thread.spawn(move || write_lines(&receiver)) {
                warn!(%error, "cannot log changes; etcdctl history has them");
            }
            sender
        });

        let sent = queue.try_send((Box::new(change), self.dropped));
        self.dropped = if sent.is_ok() { 0 } else { self.dropped + 1 };
    }
}

fn write_lines(queue: &Receiver<(Box<LoggedChange>, usize)>) {
    for first in queue {
        for (change, dropped) in std::iter::once(first).chain(queue.try_iter()) {
            if dropped > 0 {
                warn!(dropped, "changes not logged, because the log is too slow");
            }

            let [claim, comment] = [&change.author.claim, &change.message]
                .map(|text| (!text.is_empty()).then_some(text.as_str()));
            info!(
                id = change.id,
                by = change.author.by.as_str(),
                claim,
                action = change.action.as_str(),
                subject = change.subject.as_str(),
                comment,
                "change recorded"
            );
        }

        std::thread::sleep(PAUSE);
    }
}
