//! Capture of a command's last output, for failure reports. All output still reaches this process's stdout and stderr.

use std::io::{self, Write};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::watch;

use oxetcd_fleet::rollout::OUTPUT_BYTES_MAX;

/// The maximum number of output lines in a failure report.
const LINES_MAX: usize = 10;

/// The maximum wait for remaining output after the command has exited.
const LINGER: Duration = Duration::from_millis(100);

/// A buffer with the last bytes of a command's combined stdout and stderr. Clones share the buffer.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutputTail(Arc<Mutex<Vec<u8>>>);

impl OutputTail {
    pub(super) fn push(&self, bytes: &[u8]) {
        let mut tail = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        tail.extend_from_slice(bytes);
        let excess = tail.len().saturating_sub(OUTPUT_BYTES_MAX);
        tail.drain(..excess);
    }

    /// Returns the whole buffer, and keeps it.
    pub(super) fn peek(&self) -> String {
        let tail = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&tail).into_owned()
    }

    /// Empties the buffer and returns its last lines.
    pub(super) fn take(&self) -> String {
        let bytes = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let text = String::from_utf8_lossy(&bytes);
        let text = text.trim_end();

        let by_lines = text
            .rmatch_indices('\n')
            .nth(LINES_MAX - 1)
            .map_or(0, |(at, _)| at + 1);
        let by_bytes = text.ceil_char_boundary(text.len().saturating_sub(OUTPUT_BYTES_MAX));
        text[by_lines.max(by_bytes)..].to_owned()
    }

    /// Copies a command's output from `pipe` to `sink`, and keeps its last bytes in this buffer.
    /// Returns when the pipe is closed, or shortly after the command has ended.
    pub(super) async fn relay(
        &self,
        pipe: Option<impl AsyncRead + Unpin + TryInto<Stdio, Error = io::Error>>,
        mut sink: impl Write + Into<Stdio>,
        mut has_ended: watch::Receiver<bool>,
    ) {
        let Some(mut pipe) = pipe else {
            return;
        };

        let copying = async {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
                self.push(&buffer[..count]);
                // Ignore write errors, so that a closed log does not fail the command.
                let _ = sink.write_all(&buffer[..count]).and_then(|()| sink.flush());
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
}
