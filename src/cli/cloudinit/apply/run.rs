//! Runs the external commands of a cloud-config plan, such as `useradd` and `systemctl`.

use std::io::Write;
use std::process::Stdio;

use oxetcd_system::host::stderr;

use super::error::Error;
use crate::plan::Command;

/// Runs `command`, and writes `command.input` to its stdin.
///
/// # Errors
///
/// - [`Error::Start`]: the program cannot be started, or waited for.
/// - [`Error::Command`]: the program's exit status is not 0.
pub(super) fn run(command: &Command) -> Result<(), Error> {
    // Pass a password hash through stdin, because every user can see process arguments.
    match split_password(command) {
        Some((without, setting)) => {
            run_one(&without)?;
            run_one(&setting)
        }
        None => run_one(command),
    }
}

/// Splits a `useradd` command in two, to keep the password hash out of the process list. Returns
/// `useradd` without the hash, and a `chpasswd` that reads the hash from stdin. Returns `None` if
/// there is no password.
fn split_password(command: &Command) -> Option<(Command, Command)> {
    const LOCKED: &str = "*";
    let at = 1 + command.words.iter().position(|word| word == "--password")?;
    let hash = command.words.get(at).filter(|hash| *hash != LOCKED)?;
    let user = command.words.last()?;

    let setting = Command {
        input: format!("{user}:{hash}"),
        ..Command::new(["chpasswd", "-e"])
    };
    let mut without = command.clone();
    without.words[at] = String::from(LOCKED);
    Some((without, setting))
}

fn run_one(command: &Command) -> Result<(), Error> {
    let Some((program, arguments)) = command.words.split_first() else {
        return Ok(());
    };

    let shown = command.words.join(" ");
    stderr::line(format_args!("etcd-cloudinit: run {shown}"));
    let start = |error| Error::Start {
        command: shown.clone(),
        error,
    };
    let mut child = std::process::Command::new(program)
        .args(arguments)
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::piped())
        .stdout(Stdio::inherit())
        .stderr(Stdio::inherit())
        .spawn()
        .map_err(start)?;

    if let Some(mut stdin) = child.stdin.take() {
        // Ignore write errors, because the exit status shows whether the command failed.
        let _ = stdin.write_all(command.input.as_bytes());
    }

    let status = child.wait().map_err(start)?;
    if status.success() {
        Ok(())
    } else {
        Err(Error::Command {
            command: shown,
            status,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_not_an_argument() {
        let command = Command::new(["useradd", "--password", "$6$hash", "--create-home", "elroy"]);
        let (without, setting) = split_password(&command).expect("a password");
        assert_eq!(
            without.words,
            ["useradd", "--password", "*", "--create-home", "elroy"]
        );
        assert_eq!(
            (setting.words.join(" ").as_str(), setting.input.as_str()),
            ("chpasswd -e", "elroy:$6$hash")
        );
        assert_eq!(split_password(&without), None);
    }
}
