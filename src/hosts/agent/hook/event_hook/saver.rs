//! Writes an event hook's state file in the background, so that the hook never blocks on the disk.
//! Updates that arrive during a write are batched into the next write.
//!
//! The file records which key changes the hook has handled. A change stays in the hook's queue
//! until that record is on disk, so a crash repeats only queued changes.

use std::io;
use std::time::Duration;

use tokio::task::JoinHandle;

use oxetcd_template::watched::subject::Subject;

use super::ledger::Ledger;
use super::state::{self, EventStateFile};

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A background writer that batches updates to the state file. It does nothing if the watch has no state file.
pub(crate) struct Saver {
    subject: Subject,
    /// The state file. `None` while the background task `work` owns it, or if the watch has no
    /// state file.
    state: Option<EventStateFile>,
    work: Option<JoinHandle<(EventStateFile, io::Result<()>)>>,
    /// The lines to append in the next write.
    lines: String,
    /// The keys whose handled changes are recorded in `lines`. Those changes stay in the hook's
    /// queue until `lines` is on disk.
    keys: Vec<String>,
    /// The keys whose changes are being saved by the current background write.
    saving: Vec<String>,
    /// Whether the next write must replace the state file instead of appending to it.
    rewrite: bool,
}

impl Saver {
    /// Creates a saver, which writes nothing if `state` is `None`.
    pub(crate) fn new(subject: Subject, state: Option<EventStateFile>) -> Self {
        Self {
            subject,
            state,
            work: None,
            lines: String::new(),
            keys: Vec::new(),
            saving: Vec::new(),
            rewrite: true,
        }
    }

    /// Returns whether saving is disabled, as it is for a watch without a state file.
    pub(crate) fn is_off(&self) -> bool {
        self.state.is_none() && self.work.is_none()
    }

    /// Returns whether all handled changes are on disk, with no write running or requested.
    pub(crate) fn is_idle(&self) -> bool {
        let has_pending_write = self.work.is_some() || !self.keys.is_empty() || self.rewrite;
        self.is_off() || !has_pending_write
    }

    /// Buffers `lines` for the next write to the state file.
    ///
    /// Pass `key` if the lines record that a change of that key was handled. [`Saver::saved`]
    /// returns the key once the lines are on disk, so that the key's next change can run.
    pub(crate) fn add(&mut self, lines: &str, key: Option<String>) {
        if !self.is_off() {
            self.lines.push_str(lines);
            self.keys.extend(key);
        }
    }

    /// Makes the next write replace the whole file instead of appending to it.
    pub(crate) fn request_rewrite(&mut self) {
        self.rewrite = true;
    }

    /// Discards the pending writes at shutdown, leaving the final write to [`Saver::finish`].
    pub(crate) fn cancel(&mut self) {
        self.rewrite = false;
        self.lines.clear();
        self.keys.clear();
    }

    /// Starts writing the state file in the background, if a write is needed and none is in
    /// progress.
    ///
    /// `ledger` must include the changes in all buffered lines, because the file may be rewritten
    /// from `ledger` instead of appended to.
    pub(crate) fn start(&mut self, ledger: &Ledger) {
        if self.lines.is_empty() && !self.rewrite {
            return;
        }
        let Some(mut state) = self.state.take() else {
            return;
        };

        let rewrite = self.rewrite || state.is_long(ledger);
        let text = if rewrite {
            state::format_all(&self.subject, ledger)
        } else {
            std::mem::take(&mut self.lines)
        };

        self.lines.clear();
        self.rewrite = false;
        self.saving.append(&mut self.keys);

        self.work = Some(tokio::task::spawn_blocking(move || {
            let outcome = if rewrite {
                state.replace(&text)
            } else {
                state.append(&text)
            };
            if outcome.is_err() {
                std::thread::sleep(RETRY_AFTER);
            }
            (state, outcome)
        }));
    }

    /// Waits for the write in progress, and returns the keys whose changes it has recorded. A failed write
    /// will be retried. Never completes if there is no such write. Cancel safe.
    pub(crate) async fn saved(&mut self) -> io::Result<Vec<String>> {
        let Some(work) = &mut self.work else {
            return std::future::pending().await;
        };

        let outcome = work.await;
        self.work = None;
        let outcome = match outcome {
            Ok((state, outcome)) => {
                self.state = Some(state);
                outcome
            }
            Err(error) => Err(io::Error::other(error)),
        };

        self.rewrite |= outcome.is_err();
        outcome.map(|()| std::mem::take(&mut self.saving))
    }

    /// Rewrites the hook's whole state file from `ledger`, and blocks until that is done. Do not
    /// call this during a background write.
    ///
    /// # Errors
    ///
    /// The system's error if the file cannot be written, synced or renamed.
    pub(crate) fn finish(&mut self, ledger: &Ledger) -> io::Result<()> {
        match &mut self.state {
            Some(state) => state.replace(&state::format_all(&self.subject, ledger)),
            None => Ok(()),
        }
    }
}
