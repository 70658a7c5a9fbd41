//! Capture of a hook's steps and of their last output, for its host's report. The captured text has a
//! site's secrets masked. All output still reaches this process's stdout and stderr unchanged.

use std::io;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use console::strip_ansi_codes;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::watch;

use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::masking::{LINE_BREAKS, Secrets};
use oxetcd_fleet::report::{Activity, TurnStep};
use oxetcd_fleet::rollout::OUTPUT_BYTES_MAX;
use oxetcd_hookfile::schema::turn::ShowOutput;
use oxetcd_system::host::log_queue::{self, Stream};

use super::step_log::{StepLog, TrialStyle};
use crate::hook::status;

/// The maximum number of output lines in a failure report.
const LINES_MAX: usize = 10;

/// The size of the buffer. It exceeds that of a report, because secrets are masked in whole lines.
const BUFFER_BYTES: usize = 32 << 10;

/// The maximum wait for remaining output after the command has exited.
const LINGER: Duration = Duration::from_millis(100);

/// A buffer with the last bytes of a command's combined stdout and stderr. Clones share the buffer.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutputTail(Arc<Mutex<Capture>>);

#[derive(Debug, Default)]
struct Capture {
    bytes: Vec<u8>,
    /// Whether `bytes` has lost its start, and so may begin within a secret.
    is_cut: bool,
    secrets: Arc<Secrets>,
    steps: StepLog,
    /// The last line of the running step. It outlasts `bytes`, which each command empties.
    last_line: Option<String>,
    /// Whether `bytes` may have a later line than `last_line`.
    has_new_output: bool,
}

impl Capture {
    /// Returns the buffer from the first position that cannot be within a secret.
    fn to_text(&self) -> String {
        let text = String::from_utf8_lossy(&self.bytes);
        if self.secrets.is_empty() {
            return text.into_owned();
        }

        // Remove colors, because a program may highlight a part of a secret.
        let text = strip_ansi_codes(&text);
        if self.is_cut {
            let (_, whole_lines) = text.split_once(LINE_BREAKS).unwrap_or_default();
            return whole_lines.to_owned();
        }
        text.into_owned()
    }

    fn refresh_last_line(&mut self) {
        if !std::mem::take(&mut self.has_new_output) || !self.steps.is_running() {
            return;
        }

        // An unfinished line may end within a secret.
        let mut text = self.to_text();
        if !self.secrets.is_empty() {
            text.truncate(text.rfind(LINE_BREAKS).unwrap_or(0));
        }

        let mut lines = text.rsplit(LINE_BREAKS).map(strip_ansi_codes);
        if let Some(line) = lines.find(|line| !line.trim().is_empty()) {
            self.last_line = Some(self.secrets.mask(line.trim()));
        }
    }
}

impl OutputTail {
    pub(crate) fn push(&self, bytes: &[u8]) {
        let mut capture = lock(&self.0);
        capture.bytes.extend_from_slice(bytes);
        capture.has_new_output = true;

        let excess = capture.bytes.len().saturating_sub(BUFFER_BYTES);
        capture.bytes.drain(..excess);
        capture.is_cut |= excess > 0;
    }

    /// Returns the whole buffer without masking, and keeps it.
    pub(crate) fn peek(&self) -> String {
        String::from_utf8_lossy(&lock(&self.0).bytes).into_owned()
    }

    /// Empties the buffer and returns its last lines.
    pub(crate) fn take(&self) -> String {
        let mut capture = lock(&self.0);
        capture.refresh_last_line();
        let text = capture.to_text();
        capture.bytes = Vec::new();
        capture.is_cut = false;

        let text = text.trim_end();
        let by_lines = text
            .rmatch_indices('\n')
            .nth(LINES_MAX - 1)
            .map_or(0, |(at, _)| at + 1);
        let text = capture.secrets.mask(&text[by_lines..]);

        let by_bytes = text.ceil_char_boundary(text.len().saturating_sub(OUTPUT_BYTES_MAX));
        text[by_bytes..].to_owned()
    }

    /// Discards the unfinished line of a command that was killed, because that may end within a secret.
    pub(crate) fn discard_unfinished_line(&self) {
        let mut capture = lock(&self.0);
        if !capture.secrets.is_empty() {
            let is_break = |byte: &u8| LINE_BREAKS.contains(&char::from(*byte));
            let end = capture.bytes.iter().rposition(is_break);
            capture.bytes.truncate(end.map_or(0, |at| at + 1));
        }
    }

    /// Masks `secrets` from now on. The earlier ones stay masked, because a rollback uses them.
    pub(crate) fn learn_secrets(&self, secrets: &Secrets) {
        Arc::make_mut(&mut lock(&self.0).secrets).merge(secrets);
    }

    pub(crate) fn secrets(&self) -> Arc<Secrets> {
        Arc::clone(&lock(&self.0).secrets)
    }

    /// Returns a separate buffer that masks the same secrets, and whose commands are no steps.
    pub(crate) fn fork(&self) -> Self {
        let fork = Self::default();
        lock(&fork.0).secrets = self.secrets();
        fork
    }

    pub(crate) fn begin_trial(&self, style: TrialStyle) {
        lock(&self.0).steps.begin_trial(style, status::now() * 1000);
    }

    pub(crate) fn end_trial(&self) {
        lock(&self.0).steps.end_trial(Instant::now());
    }

    /// Attributes the time and the output from now on to `step`.
    pub(crate) fn begin_step(&self, step: TurnStep) {
        let mut capture = lock(&self.0);
        if capture.steps.begin_step(step, Instant::now()) {
            capture.last_line = None;
            capture.has_new_output = false;
        }
    }

    pub(crate) fn end_step(&self) {
        lock(&self.0).steps.end_step(Instant::now());
    }

    /// Continues the steps of `earlier`, which belongs to the hook that this one has replaced.
    pub(crate) fn inherit(&self, earlier: &Self) {
        earlier.end_trial();
        let steps = std::mem::take(&mut lock(&earlier.0).steps);
        lock(&self.0).steps = steps;
        self.learn_secrets(&earlier.secrets());
    }

    /// Returns the recent steps for the host's report, or `None` if the hook is idle.
    pub(super) fn to_activity(&self, audience: ShowOutput) -> Option<Activity> {
        // The only other owner is the hook, which may have been ended within a step.
        if Arc::strong_count(&self.0) == 1 {
            self.end_trial();
        }

        let mut capture = lock(&self.0);
        let steps = capture.steps.list(Instant::now());
        if steps.is_empty() {
            return None;
        }

        let mut output = None;
        if capture.steps.is_running() && audience != ShowOutput::Nobody {
            capture.refresh_last_line();
            output.clone_from(&capture.last_line);
        }
        Some(Activity {
            steps,
            output,
            is_for_readers: audience == ShowOutput::Readers,
        })
    }

    /// Copies a command's output from `pipe` to `sink`, and keeps its last bytes in this buffer.
    /// Returns when the pipe is closed, or shortly after the command has ended.
    pub(crate) async fn relay(
        &self,
        pipe: Option<impl AsyncRead + Unpin + TryInto<Stdio, Error = io::Error>>,
        sink: Stream,
        mut has_ended: watch::Receiver<bool>,
    ) {
        let Some(mut pipe) = pipe else {
            return;
        };

        let mut end = has_ended.clone();
        let copying = async {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
                self.push(&buffer[..count]);
                sink.write(&buffer[..count]);

                // Let a stalled log hold up only a command that still has more to print.
                tokio::select! {
                    () = log_queue::wait_for_room() => {}
                    _ = end.wait_for(|has_ended| *has_ended) => {}
                }
                tokio::task::yield_now().await;
            }
        };
        let lingering = async {
            let _ = has_ended.wait_for(|has_ended| *has_ended).await;
            tokio::time::sleep(LINGER).await;
        };

        tokio::select! {
            biased;
            () = copying => return,
            () = lingering => {}
        }

        // The command has ended, but a background process that it started still has the pipe open.
        // Let `cat` take over reading, so that the background process does not get SIGPIPE after
        // this program exits.
        if let Ok(pipe) = pipe.try_into() {
            let _ = Command::new("cat")
                .stdin::<Stdio>(pipe)
                .stdout(sink)
                .process_group(0)
                .spawn();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_is_bounded_in_lines_and_in_bytes_of_text() {
        let tail = OutputTail::default();
        (1..=12).for_each(|number| tail.push(format!("{number}\n").as_bytes()));
        assert_eq!(tail.take(), "3\n4\n5\n6\n7\n8\n9\n10\n11\n12");
        tail.push(&[0xff; 5000]);
        assert_eq!(tail.take(), "\u{fffd}".repeat(OUTPUT_BYTES_MAX / 3));
        assert_eq!(tail.take(), "");
    }

    /// Returns a buffer in the step `prepare` of a service with one secret.
    fn start_with_secret() -> OutputTail {
        let mut secrets = Secrets::default();
        secrets.add_stored(br#"{"text":"hunter2-hunter3"}"#);

        let tail = OutputTail::default();
        tail.learn_secrets(&secrets);
        tail.begin_trial(TrialStyle {
            is_rollback: false,
            keeps_ended: true,
        });
        tail.begin_step(TurnStep::Prepare);
        tail
    }

    #[test]
    fn no_cut_leaves_a_part_of_a_secret() {
        let tail = start_with_secret();
        for limit in [OUTPUT_BYTES_MAX, BUFFER_BYTES] {
            tail.push(format!("hunter2-hunter3{}\nend", ".".repeat(limit - 12)).as_bytes());
            let text = tail.take();
            assert!(text.ends_with("end") && !text.contains("hunter"), "{limit}");
        }
    }

    #[test]
    fn neither_a_color_nor_a_kill_leaves_a_part_of_a_secret() {
        let tail = start_with_secret();
        tail.push(b"\x1b[31mhunter2\x1b[0m-hunter3\nagain hunter2-");
        tail.discard_unfinished_line();
        assert_eq!(tail.take(), "***");
    }

    #[test]
    fn the_last_line_is_whole_masked_and_of_the_running_step() {
        let tail = start_with_secret();
        let reporter = tail.clone();
        let read = |audience| {
            reporter
                .to_activity(audience)
                .expect("it is present")
                .output
        };

        tail.push(b"10%\r\x1b[1m20%\x1b[0m\n\nkey hunter2-");
        assert_eq!(read(ShowOutput::Root).as_deref(), Some("20%"));
        tail.push(b"hunter3\n");
        tail.take();
        assert_eq!(read(ShowOutput::Root).as_deref(), Some("key ***"));
        assert_eq!(read(ShowOutput::Nobody), None);

        tail.begin_step(TurnStep::Restart);
        assert_eq!(read(ShowOutput::Root), None);
    }
}
