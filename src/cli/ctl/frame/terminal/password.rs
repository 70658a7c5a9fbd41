//! Reads a password from a file, a pipe or the terminal.

use std::io::{self, BufRead, IsTerminal, Read, Write, stderr, stdin};
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use clap::ArgMatches;
use nix::sys::signal::{SigSet, Signal, raise};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};

use oxetcd_base::util::user_file;
use oxetcd_system::host::stderr;

use crate::Exit;
use crate::frame::args;

/// The size limit of a password file, in bytes.
const SIZE_MAX: u64 = 16 << 10;

/// The length at which Linux cuts off a line of a terminal, with its newline.
const TERMINAL_LINE_BYTES: usize = 4096;

/// The signals that end or suspend the program at the prompt.
const SIGNALS: [Signal; 5] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGTSTP,
];

/// The time between two checks for them.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(50);

/// Reads the password on the first line of a file. Further lines must be blank or comments.
pub(crate) fn read_file(path: &Path) -> Result<String, Exit> {
    let text = user_file::read(path, SIZE_MAX).map_err(Exit::cannot("read", path.display()))?;
    let mut lines = text.lines().zip(1..);
    let (password, _) = lines.next().unwrap_or_default();
    match lines.find(|(line, _)| !user_file::strip_comment(line).trim().is_empty()) {
        Some((_, number)) => Err(Exit::usage(format!(
            "{}:{number}: unexpected text; the password must be alone on the first line",
            path.display()
        ))),
        None => Ok(password.trim_end_matches('\r').to_owned()),
    }
}

/// Reads a password from stdin: on a terminal with a prompt and without echo.
///
/// # Errors
///
/// Stdin cannot be read, or ends before the password.
pub(crate) fn ask(prompt: &str) -> Result<String, Exit> {
    let read = if stdin().is_terminal() {
        read_hidden(prompt, read_line)
    } else {
        read_line()
    };
    match read {
        Ok(line) if line.is_empty() => Err(Exit::usage("cannot read the password: stdin is empty")),
        Ok(line) => Ok(line.trim_end_matches(['\n', '\r']).to_owned()),
        Err(error) => Err(Exit::usage(format!("cannot read the password: {error}"))),
    }
}

/// Reads a password as [`ask`] does. Scripts get the prompt as a line on stdout, as from etcd's program.
///
/// # Errors
///
/// As for [`ask`].
pub(crate) fn ask_as_etcd(prompt: &str) -> Result<String, Exit> {
    if !stdin().is_terminal() {
        super::output::print(&format!("{prompt}\n"))?;
    }
    ask(prompt)
}

/// Reads the value for `--secret`, if that is given.
///
/// # Errors
///
/// The value is empty, stdin cannot be read, or `--debug` is set.
pub(crate) fn read_secret(is_debug: bool, matches: &ArgMatches) -> Result<Option<Vec<u8>>, Exit> {
    if !matches.get_flag("secret") {
        return Ok(None);
    }
    if is_debug {
        return Err(Exit::usage(
            "--debug would print the value of --secret; leave one out",
        ));
    }
    let value = if stdin().is_terminal() {
        read_hidden("Value: ", read_only_line)
            .map_err(Exit::cannot("read", "the value"))?
            .into_bytes()
    } else {
        args::read_stdin()?
    };
    let line = value
        .strip_suffix(b"\r\n")
        .or_else(|| value.strip_suffix(b"\n"));
    match line.unwrap_or(&value) {
        [] => Err(Exit::refused("Value required")),
        value => Ok(Some(value.to_vec())),
    }
}

/// Reads one line and no more: a value may follow it.
pub(crate) fn read_line() -> io::Result<String> {
    let mut line = Vec::new();
    stdin()
        .lock()
        .take(SIZE_MAX + 1)
        .read_until(b'\n', &mut line)?;
    user_file::read_from(line.as_slice(), SIZE_MAX)
}

/// Reads a line from the terminal, and fails if that is only a part of what was pasted. The caller restores the settings.
fn read_only_line() -> io::Result<String> {
    let line = read_line()?;
    // A pause of 0.1 s ends the input, so that the shell does not get the rest of a secret.
    let mut settings = tcgetattr(stdin())?;
    settings.local_flags.remove(LocalFlags::ICANON);
    settings.control_chars[SpecialCharacterIndices::VMIN as usize] = 0;
    settings.control_chars[SpecialCharacterIndices::VTIME as usize] = 1;
    tcsetattr(stdin(), SetArg::TCSANOW, &settings)?;
    let rest = user_file::read_bytes_from(stdin(), args::INPUT_BYTES_MAX)?;
    if line.len() >= TERMINAL_LINE_BYTES || !rest.trim_ascii().is_empty() {
        return Err(io::Error::other(
            "the prompt takes one line of less than 4 KiB; use a pipe or `< FILE`",
        ));
    }
    Ok(line)
}

/// Reads a line without echo. Signals are held back until the echo is restored, which requires that no other thread
/// accepts them.
fn read_hidden(prompt: &str, read: fn() -> io::Result<String>) -> io::Result<String> {
    let shown = tcgetattr(stdin())?;
    let mut hidden = shown.clone();
    hidden.local_flags.remove(LocalFlags::ECHO);
    let signals = SigSet::from_iter(SIGNALS);
    let pending = SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
    let hide = || {
        signals.thread_block()?;
        tcsetattr(stdin(), SetArg::TCSAFLUSH, &hidden)?;
        // Without a terminal for messages the prompt is not needed.
        let _ = write!(stderr(), "{prompt}");
        nix::Result::Ok(())
    };
    let show = || {
        stderr::line("");
        tcsetattr(stdin(), SetArg::TCSAFLUSH, &shown).and(signals.thread_unblock())
    };
    hide()?;
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || sender.send(read()));
    loop {
        if let Ok(line) = lines.recv_timeout(SIGNAL_INTERVAL) {
            show()?;
            return line;
        }
        if let Some(signal) = pending.read_signal()? {
            show()?;
            raise(Signal::try_from(signal.ssi_signo.cast_signed())?)?;
            hide()?;
        }
    }
}
