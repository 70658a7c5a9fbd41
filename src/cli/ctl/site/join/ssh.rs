//! Runs the steps of `host.sh` as root on a host, all over one SSH connection.
//!
//! The script, its variables, the package and the password of sudo all travel on standard input.

use std::cell::Cell;
use std::io::{self, IsTerminal};

use data_encoding::BASE64;

use super::connection::{Connection, ConnectionError, FACT_PREFIX, Target};
use super::label_with_host;
use super::package::Package;
use crate::frame::session::Session;
use crate::frame::terminal::password;
use crate::wait::progress::print_progress;

const SCRIPT: &str = include_str!("host.sh");

const AS_ROOT: &str =
    r#"sh -c 'test "$(id -u)" = 0 || set -- env LC_ALL=C sudo -n "$@"; exec "$@"' sh"#;

/// With `-k`, sudo always reads the password, which therefore never reaches the shell.
const AS_ROOT_WITH_PASSWORD: &str = "sudo -k -S -p ''";

/// The findings of a step, each with a name. They may contain secrets.
pub(super) struct Facts(Vec<(String, String)>);

#[derive(Debug, thiserror::Error)]
pub(super) enum SshError {
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error(
        "cannot become root; log in as root or as a user of sudo, with --ssh-user or in ~/.ssh/config:\n{0}"
    )]
    NotRoot(String),
    #[error(
        "cannot become root, because sudo has the setting requiretty, and a terminal cannot carry the package; add \
         `Defaults:{user} !requiretty` with visudo, or log in as root"
    )]
    RequiresTerminal { user: String },
    #[error(
        "the step `{0}` has not confirmed its end; check that sudo passes its input on, with `echo id | sudo sh`"
    )]
    Unconfirmed(&'static str),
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
    host: String,
    session: Session,
    target: Target,
    /// The connection, while no step uses it.
    idle: Cell<Option<Connection>>,
    sudo_password: Option<String>,
}

impl Ssh {
    /// Prepares the connection, which the first step opens. The progress of the steps is printed as `session` says.
    pub(super) async fn new(
        session: &Session,
        host: &str,
        user: Option<&str>,
    ) -> Result<Self, SshError> {
        Ok(Self {
            host: host.to_owned(),
            session: session.clone(),
            target: Target::read(host, user).await?,
            idle: Cell::new(None),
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

        let prompt = format!("Password of sudo on {}: ", self.target.destination);
        let entered = password::ask(&prompt).map_err(|exit| {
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
        step: &'static str,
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
        script += &format!("step_{step}\nfact done {step}\n");

        // Do not rely on the exit status alone, because a script that has not arrived succeeds too.
        let facts = self.execute(&script, content).await?;
        if facts.get("done") != Some(step) {
            return Err(SshError::Unconfirmed(step));
        }
        Ok(facts)
    }

    pub(super) async fn close(&self) {
        if let Some(connection) = self.idle.take() {
            connection.close().await;
        }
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
        let report = |text: &str| print_progress(&self.session, &label_with_host(&self.host, text));
        let mut connection = self.take_connection().await?;
        let response = connection
            .run(&command, [head.as_bytes(), input], &report)
            .await?;
        self.idle.set(Some(connection));

        let facts = Facts(response.facts);
        let output = response.output.join("\n");
        if facts.has("root") && response.is_success {
            Ok(facts)
        } else if facts.has("root") && output.is_empty() {
            Err(SshError::Step(String::from(
                "a step has failed without a message; see the journal of this host",
            )))
        } else if facts.has("root") {
            Err(SshError::Step(output))
        } else if output.contains("must have a tty") {
            let user = self.target.user.clone();
            Err(SshError::RequiresTerminal { user })
        } else {
            Err(SshError::NotRoot(output))
        }
    }

    /// Returns the idle connection, or else a new one. A server may close a connection while other hosts have their turn.
    async fn take_connection(&self) -> Result<Connection, ConnectionError> {
        if let Some(mut connection) = self.idle.take()
            && connection.is_open()
        {
            return Ok(connection);
        }
        Connection::open(&self.target).await
    }
}

impl Facts {
    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Lists the values of a fact that may have several lines, and is therefore sent in Base64.
    pub(super) fn list_texts(&self, name: &str) -> Vec<String> {
        let named = self.0.iter().filter(|(other, _)| other == name);
        named
            .map(|(_, encoded)| BASE64.decode(encoded.as_bytes()).unwrap_or_default())
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .collect()
    }
}
