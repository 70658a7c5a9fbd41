//! Asking for a password.

use std::io::{self, IsTerminal, Write, stderr, stdin};

use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};

use crate::ctl::Exit;
use crate::host::stderr;

/// Read a password from stdin: from a terminal with a prompt, and without showing what is typed.
///
/// # Errors
///
/// Stdin cannot be read, or ends before the password.
pub(crate) fn ask(prompt: &str) -> Result<String, Exit> {
    let mut line = String::new();
    let read = if stdin().is_terminal() {
        // Without a terminal for messages the prompt is not needed.
        let _ = write!(stderr(), "{prompt}");
        let read = read_hidden(&mut line);
        stderr::line("");
        read
    } else {
        stdin().read_line(&mut line)
    };
    match read {
        Ok(0) => Err(Exit::usage("cannot read the password: stdin is empty")),
        Ok(_) => Ok(line.trim_end_matches(['\n', '\r']).to_owned()),
        Err(error) => Err(Exit::usage(format!("cannot read the password: {error}"))),
    }
}

fn read_hidden(line: &mut String) -> io::Result<usize> {
    let shown = tcgetattr(stdin())?;
    let mut hidden = shown.clone();
    hidden.local_flags.remove(LocalFlags::ECHO);
    tcsetattr(stdin(), SetArg::TCSAFLUSH, &hidden)?;
    let read = stdin().read_line(line);
    tcsetattr(stdin(), SetArg::TCSAFLUSH, &shown)?;
    read
}
