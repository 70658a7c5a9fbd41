//! Runs the steps of `host.sh` as root on a host, through the system's `ssh`.
//!
//! The script, its variables, the package and the password of sudo all travel on standard input.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::process::Stdio;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::package::Package;
use crate::terminal::password;

const SCRIPT: &str = include_str!("host.sh");
const FACT_PREFIX: &str = "oxetcd-join ";

/// The exit status of ssh for its own errors.
const CONNECTION_FAILED: i32 = 255;

/// Time limits for a host that does not respond. Each applies only if `ssh -G` prints the line for "unset".
const DEFAULT_LIMITS: [(&str, &str); 2] = [
    ("connecttimeout none", "-oConnectTimeout=20"),
    ("serveraliveinterval 0", "-oServerAliveInterval=20"),
];

const AS_ROOT: &str =
    r#"sh -c 'test "$(id -u)" = 0 || set -- env LC_ALL=C sudo -n "$@"; exec "$@"' sh"#;

/// With `-k`, sudo always reads the password, which therefore never reaches the shell.
const AS_ROOT_WITH_PASSWORD: &str = "sudo -k -S -p ''";

/// The findings of a step, by name. They may contain secrets.
pub(super) type Facts = BTreeMap<String, String>;

#[derive(Debug, thiserror::Error)]
pub(super) enum SshError {
    #[error("cannot run ssh: {0}; install the client of OpenSSH")]
    Start(#[from] io::Error),
    #[error(
        "the SSH connection has failed; check `ssh {destination}`, and set the address and the user in ~/.ssh/config:\n{output}"
    )]
    Connection { destination: String, output: String },
    #[error(
        "cannot become root; log in as root or as a user of sudo, with --ssh-user or in ~/.ssh/config:\n{0}"
    )]
    NotRoot(String),
    #[error("{0}")]
    Step(String),
}

impl SshError {
    /// Returns whether sudo or sudo-rs has asked for a password.
    pub(super) fn needs_password(&self) -> bool {
        matches!(self, Self::NotRoot(output)
            if output.contains("password is required") || output.contains("authentication is required"))
    }
}

pub(super) struct Ssh {
    destination: String,
    options: Vec<&'static str>,
    sudo_password: Option<String>,
}

impl Ssh {
    pub(super) async fn new(host: &str, user: Option<&str>) -> Result<Self, SshError> {
        let destination = user.map_or_else(|| host.to_owned(), |user| format!("{user}@{host}"));
        let printed = Command::new("ssh")
            .args(["-G", "--", &destination])
            .stdin(Stdio::null())
            .output()
            .await?;
        let configuration = String::from_utf8_lossy(&printed.stdout);

        let mut options = vec!["-T", "-oRemoteCommand=none"];
        for (unset, option) in DEFAULT_LIMITS {
            if configuration.lines().any(|line| line == unset) {
                options.push(option);
            }
        }
        Ok(Self {
            destination,
            options,
            sudo_password: None,
        })
    }

    /// Finds the password of sudo. Tries the `last` one that the operator has entered, and otherwise asks.
    pub(super) async fn authenticate(&mut self, last: &mut Option<String>) -> Result<(), SshError> {
        if let Some(password) = last {
            let result = self.try_password(password).await;
            if result.is_ok() || !io::stdin().is_terminal() {
                return result;
            }
        }

        let entered = password::ask(&format!("Password of sudo on {}: ", self.destination))
            .map_err(|exit| {
                SshError::NotRoot(format!("sudo needs a password: {}", exit.reason()))
            })?;
        self.try_password(last.insert(entered)).await
    }

    /// Sends the password alone, because sudo would take further lines for further attempts.
    async fn try_password(&mut self, password: &str) -> Result<(), SshError> {
        self.sudo_password = Some(password.to_owned());
        self.execute("", &[]).await.map(drop)
    }

    /// Runs the function `step_STEP` with these variables.
    pub(super) async fn run(
        &self,
        step: &str,
        variables: &[(&str, String)],
        package: Option<&Package>,
    ) -> Result<Facts, SshError> {
        let format = package.map_or("", |package| package.format);
        let content = package
            .map(|package| package.content.as_slice())
            .unwrap_or_default();

        let mut script = format!("{SCRIPT}\nformat={format} size={}\n", content.len());
        for (name, value) in variables {
            script += &format!("{name}='{}'\n", value.replace('\'', r"'\''"));
        }
        script += &format!("step_{step}\n");
        self.execute(&script, content).await
    }

    async fn execute(&self, script: &str, input: &[u8]) -> Result<Facts, SshError> {
        let (as_root, head) = match &self.sudo_password {
            Some(password) => (AS_ROOT_WITH_PASSWORD, format!("{password}\n{script}")),
            None => (AS_ROOT, script.to_owned()),
        };

        // Read the script byte by byte, so that the rest of the input is left for the script itself.
        let command = format!(
            r#"{as_root} sh -c 'echo; echo {FACT_PREFIX}root yes; eval "$(dd bs=1 count={} 2>/dev/null)"'"#,
            script.len()
        );
        let mut child = Command::new("ssh")
            .args(&self.options)
            .args(["--", &self.destination, &command])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;

        // Ignore a failed write, because the exit status says why the host has stopped reading.
        let mut stdin = child.stdin.take().expect("stdin is a pipe");
        let writing = async move {
            stdin.write_all(head.as_bytes()).await?;
            stdin.write_all(input).await
        };
        let (_, ended) = tokio::join!(writing, child.wait_with_output());
        let ended = ended?;

        let facts = parse_facts(&String::from_utf8_lossy(&ended.stdout));
        let output = match String::from_utf8_lossy(&ended.stderr).trim() {
            "" => format!("ssh has ended with {}", ended.status),
            text => text.replace('\r', ""),
        };
        match ended.status.code() {
            Some(CONNECTION_FAILED) | None => Err(SshError::Connection {
                destination: self.destination.clone(),
                output,
            }),
            Some(_) if !facts.contains_key("root") => Err(SshError::NotRoot(output)),
            Some(0) => Ok(facts),
            Some(_) => Err(SshError::Step(output)),
        }
    }
}

fn parse_facts(output: &str) -> Facts {
    let pairs = output
        .lines()
        .filter_map(|line| line.strip_prefix(FACT_PREFIX)?.split_once(' '));
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}
