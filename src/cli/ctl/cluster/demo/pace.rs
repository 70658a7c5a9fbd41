//! The pauses of the demo, which let a person read each screen before the next one comes.

use std::io::{self, IsTerminal};
use std::thread;

use nix::unistd::{getpgrp, tcgetpgrp};
use tokio::sync::oneshot;

use super::sandbox::{DemoError, say};

/// Returns whether a person is there to read the output.
pub(super) fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Waits for Enter if there is a terminal. `action` says what then happens.
pub(super) async fn pause(action: &str) -> Result<(), DemoError> {
    // Skip the pause in a background job, because reading the terminal would stop it.
    let is_in_background = tcgetpgrp(io::stdin()).is_ok_and(|group| group != getpgrp());
    if !has_terminal() || is_in_background {
        return Ok(());
    }
    say(&format!("\nPress Enter to {action}."))?;

    // Use a detached thread, because the read cannot be cancelled, and must not delay the exit after a signal.
    let (sender, has_read) = oneshot::channel();
    thread::Builder::new().spawn(move || sender.send(io::stdin().read_line(&mut String::new())))?;

    // Go on after any input, and also at its end.
    let _ = has_read.await;
    Ok(())
}
