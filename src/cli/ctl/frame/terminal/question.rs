//! Asks the operator for consent.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};

use crate::Exit;

/// Asks a question on the terminal, and returns whether the reply is yes. Fails without a terminal.
pub(crate) async fn confirm(question: String) -> Result<bool, Exit> {
    // Ask on another thread, so that the connections to the cluster are served meanwhile.
    let asked = tokio::task::spawn_blocking(move || read_reply(&question)).await;
    let reply = asked
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(|error| {
            Exit::refused(format!("cannot ask on the terminal: {error}; pass --yes"))
        })?;

    Ok(matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Asks on the controlling terminal, because stdin may carry the secrets.
fn read_reply(question: &str) -> io::Result<String> {
    let mut terminal = File::options().read(true).write(true).open("/dev/tty")?;
    terminal.write_all(question.as_bytes())?;

    let mut reply = String::new();
    BufReader::new(terminal).read_line(&mut reply)?;
    Ok(reply)
}
