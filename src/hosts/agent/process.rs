//! Runs the programs that agents call for their output or their exit status, such as `systemctl`
//! and the health commands of announcers.
//!
//! The process group ends with the call. A hook's own commands may leave a daemon behind, and are
//! terminated gracefully, so `hook::command` supervises those.

use std::io;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures_util::future::join;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::time::timeout;

/// The time to wait for the pipes to close. A process that has left the process group may keep them open.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);

/// A guard that kills a process group on drop.
struct Group(Pid);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = killpg(self.0, Signal::SIGKILL);
    }
}

/// Runs `command`, and passes on its output as that arrives. Kills its process group when it exits,
/// after `limit`, or when the future is dropped.
///
/// # Errors
///
/// [`io::ErrorKind::TimedOut`] after `limit`, or the system's error if the command cannot be started.
pub(crate) async fn run(
    command: &mut Command,
    limit: Duration,
    on_stdout: impl FnMut(&[u8]),
    on_stderr: impl FnMut(&[u8]),
) -> io::Result<ExitStatus> {
    // The process group also keeps a Ctrl-C from killing the program, which would leave its outcome unknown.
    let mut child = command
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()?;
    let group = child.id().map(|id| Group(Pid::from_raw(id.cast_signed())));

    let (mut stdout, mut stderr) = (child.stdout.take(), child.stderr.take());
    let mut reading = Box::pin(join(
        read_pipe(stdout.as_mut(), on_stdout),
        read_pipe(stderr.as_mut(), on_stderr),
    ));
    let mut waiting = pin!(timeout(limit, child.wait()));
    let status = tokio::select! {
        status = &mut waiting => status,
        _ = &mut reading => return waiting.await?,
    };

    drop(group);
    if timeout(OUTPUT_TIMEOUT, reading).await.is_err() {
        // Keep reading, so that a detached process, such as a connection master of ssh, gets no SIGPIPE.
        tokio::spawn(join(read_pipe(stdout, |_| {}), read_pipe(stderr, |_| {})));
    }
    status?
}

/// Runs `command`, and returns its standard output.
///
/// # Errors
///
/// Fails if [`run`] does, or if the command fails. In that case, the message has its exit status and stderr.
pub(crate) async fn read_output(command: &mut Command, limit: Duration) -> io::Result<String> {
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let on_stdout = |bytes: &[u8]| stdout.extend_from_slice(bytes);
    let on_stderr = |bytes: &[u8]| stderr.extend_from_slice(bytes);

    let status = Box::pin(run(command, limit, on_stdout, on_stderr)).await?;
    if !status.success() {
        let reason = String::from_utf8_lossy(&stderr);
        return Err(io::Error::other(format!("{status}: {}", reason.trim())));
    }
    Ok(String::from_utf8_lossy_owned(stdout))
}

async fn read_pipe(pipe: Option<impl AsyncRead + Unpin>, mut on_output: impl FnMut(&[u8])) {
    let Some(mut pipe) = pipe else {
        return;
    };

    let mut buffer = vec![0; 8192];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        on_output(&buffer[..length]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn run_script(script: &str, limit: Duration) -> io::Result<String> {
        read_output(Command::new("/bin/sh").args(["-c", script]), limit).await
    }

    #[tokio::test]
    async fn the_output_is_whole_although_a_child_keeps_the_pipe() {
        let output = run_script("sleep 600 & head -c 300000 /dev/zero", Duration::MAX).await;
        assert_eq!(output.expect("a success").len(), 300_000);
    }

    #[tokio::test]
    async fn a_failure_has_its_reason() {
        let error = run_script("echo no >&2; exit 3", Duration::MAX)
            .await
            .expect_err("a failure");
        assert_eq!(error.to_string(), "exit status: 3: no");
    }

    #[tokio::test]
    async fn the_limit_applies_with_open_and_with_closed_pipes() {
        for script in ["sleep 600", "exec >&- 2>&-; sleep 600"] {
            let result = run_script(script, Duration::from_millis(100)).await;
            assert_eq!(result.expect_err(script).kind(), io::ErrorKind::TimedOut);
        }
    }
}
