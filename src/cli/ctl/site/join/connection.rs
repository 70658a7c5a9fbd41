//! One connection of the system's `ssh`, with a shell that runs commands one after another.
//!
//! A request is a line of shell, followed by the input of its command. The response is the command's output, followed by
//! its exit status. The shell ends with its input, so no connection outlives `etcdctl`.

use std::fs::File;
use std::future::pending;
use std::io;
use std::os::unix::fs::FileExt;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::memfd::{MFdFlags, memfd_create};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::prompts;

/// The start of a line that has a fact. It tells a fact from the output of a login script.
pub(super) const FACT_PREFIX: &str = "oxetcd-join ";

/// The exit status of ssh for its own errors.
const CONNECTION_FAILED: i32 = 255;

/// The options without which some settings make ssh refuse a command, or give it a terminal.
const COMMAND_OPTIONS: [&str; 2] = ["-T", "-oRemoteCommand=none"];

/// Settings that would take the shell or its input away, or leave a process behind, and their replacements.
/// An ssh that does not print a setting does not know it. A master connection that the user has opened is still used.
const OVERRIDES: [(&str, &str); 5] = [
    ("controlmaster", "no"),
    // All hosts are connected at once, so a forwarding for several of them can succeed only once.
    ("exitonforwardfailure", "no"),
    ("forkafterauthentication", "no"),
    ("sessiontype", "default"),
    ("stdinnull", "no"),
];

/// The time that a server gets to send its banner, unless the user has set `ConnectTimeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// The time from the banner to the shell, apart from prompts. It is the default `LoginGraceTime` of sshd.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(120);

/// The time that ssh gets to exit after the end of its input or output.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error("cannot run ssh: {0}; install the client of OpenSSH")]
    Start(#[from] io::Error),
    #[error(
        "the SSH connection has failed; check `ssh {destination}`, and set the address and the user in ~/.ssh/config:\n{output}"
    )]
    Failed { destination: String, output: String },
    #[error(
        "the SSH connection has failed: no response within {seconds} s; check `ssh {destination}`. To wait longer, set \
         ConnectTimeout in ~/.ssh/config"
    )]
    Silent { destination: String, seconds: u64 },
    #[error(
        "the login has ended before its command was done; check `echo id | ssh {destination} sh`, or choose another user \
         with --ssh-user:\n{output}"
    )]
    Ended { destination: String, output: String },
}

/// A host, and the options of ssh for it.
pub(super) struct Target {
    pub(super) destination: String,
    /// The user that ssh logs in as.
    pub(super) user: String,
    options: Vec<String>,
    /// The time that a login may take while nobody is asked anything.
    patience: Duration,
}

pub(super) struct Connection {
    destination: String,
    child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
    /// The standard error of ssh. It is a file, so that ssh cannot block on it while another host has its turn.
    log: File,
}

/// The result of a command.
#[derive(Default)]
pub(super) struct Response {
    pub(super) is_success: bool,
    /// The names and values of its facts, in order. They may contain secrets.
    pub(super) facts: Vec<(String, String)>,
    /// Its other lines.
    pub(super) output: Vec<String>,
}

impl Target {
    /// Asks ssh for the user's settings. This opens no connection.
    pub(super) async fn read(host: &str, user: Option<&str>) -> Result<Self, ConnectionError> {
        let destination = user.map_or_else(|| host.to_owned(), |user| format!("{user}@{host}"));

        // Name a command, because ssh refuses ForkAfterAuthentication without one.
        let printed = Command::new("ssh")
            .args(COMMAND_OPTIONS)
            .args(["-G", "--", &destination, "sh"])
            .stdin(Stdio::null())
            .output()
            .await?;

        let settings = String::from_utf8_lossy(&printed.stdout);
        Ok(Self::from_settings(destination, &settings))
    }

    /// Chooses the options for the `settings` that `ssh -G` has printed.
    fn from_settings(destination: String, settings: &str) -> Self {
        let get = |name: &str| {
            let mut lines = settings.lines();
            lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
        };

        let mut options = Vec::new();
        for (name, value) in OVERRIDES {
            if get(name).is_some() {
                options.push(format!("-o{name}={value}"));
            }
        }
        if get("serveraliveinterval") == Some("0") {
            options.push(String::from("-oServerAliveInterval=20"));
        }

        let has_proxy = get("proxyjump").or(get("proxycommand")).is_some();
        let patience = match get("connecttimeout").and_then(|text| text.parse().ok()) {
            Some(seconds) => Duration::from_secs(seconds) + LOGIN_TIMEOUT,
            // Do not set ConnectTimeout, because it would include the time at the prompts of the proxy.
            None if has_proxy => CONNECT_TIMEOUT + LOGIN_TIMEOUT,
            None => {
                options.push(format!("-oConnectTimeout={}", CONNECT_TIMEOUT.as_secs()));
                CONNECT_TIMEOUT + LOGIN_TIMEOUT
            }
        };

        Self {
            user: get("user").unwrap_or("USER").to_owned(),
            destination,
            options,
            patience,
        }
    }
}

impl Connection {
    /// Logs in, and waits until the shell runs.
    pub(super) async fn open(target: &Target) -> Result<Self, ConnectionError> {
        // Keep this on one line and without backslashes, because the user's login shell parses it, which may be csh or fish.
        let shell = format!(
            r#"sh -c 'echo; echo {FACT_PREFIX}status 0; while read -r request; do eval "$request"; done'"#
        );
        let log = memfd_create("ssh", MFdFlags::MFD_CLOEXEC).map_err(io::Error::from)?;
        let log = File::from(log);
        let mut child = Command::new("ssh")
            .args(COMMAND_OPTIONS)
            .args(&target.options)
            .args(["--", &target.destination, &shell])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(log.try_clone()?)
            .kill_on_drop(true)
            .spawn()?;

        let process = child.id().expect("the child has not been awaited");
        let mut connection = Self {
            destination: target.destination.clone(),
            requests: child.stdin.take().expect("stdin is a pipe"),
            responses: BufReader::new(child.stdout.take().expect("stdout is a pipe")),
            child,
            log,
        };

        let greeting = tokio::select! {
            greeting = read_response(&mut connection.responses, &|_| ()) => greeting,
            () = prompts::wait_for_silence(process, target.patience) => {
                prompts::terminate(process);
                return Err(ConnectionError::Silent {
                    destination: connection.destination,
                    seconds: target.patience.as_secs(),
                });
            }
        };
        match greeting {
            Ok(_) => Ok(connection),
            Err(output) => Err(connection.explain_end(output).await),
        }
    }

    pub(super) fn is_open(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Runs a `command` of one line with the parts of `input`. `report` gets each fact `progress` when it arrives.
    pub(super) async fn run(
        &mut self,
        command: &str,
        input: [&[u8]; 2],
        report: &dyn Fn(&str),
    ) -> Result<Response, ConnectionError> {
        // Discard the input that the command has left, because the shell would take it for the next request.
        let size: usize = input.iter().map(|part| part.len()).sum();
        let request = format!(
            "head -c {size} | {{ {command} 2>&1; status=$?; cat >/dev/null; echo; echo {FACT_PREFIX}status $status; }}\n"
        );

        // Ignore a failed write, because the end of the output says why ssh has stopped reading.
        let writing = async {
            for part in [request.as_bytes(), input[0], input[1]] {
                if self.requests.write_all(part).await.is_err() {
                    break;
                }
            }
            pending().await
        };
        let response = tokio::select! {
            response = read_response(&mut self.responses, report) => response,
            never = writing => never,
        };

        match response {
            Ok(response) => Ok(response),
            Err(output) => Err(self.explain_end(output).await),
        }
    }

    /// Logs out.
    pub(super) async fn close(mut self) {
        drop(self.requests);
        let _ = timeout(EXIT_TIMEOUT, self.child.wait()).await;
    }

    /// Returns the error for a connection that has ended after these lines of `output`.
    async fn explain_end(&mut self, mut output: Vec<String>) -> ConnectionError {
        let ended = timeout(EXIT_TIMEOUT, self.child.wait()).await;
        let status = ended.ok().and_then(Result::ok);

        output.extend(self.read_log().lines().map(str::to_owned));
        if output.is_empty() {
            output.extend(status.map(|status| format!("ssh has ended with {status}")));
        }

        let destination = self.destination.clone();
        let output = output.join("\n").trim().replace('\r', "");
        match status.and_then(|status| status.code()) {
            Some(CONNECTION_FAILED) | None => ConnectionError::Failed {
                destination,
                output,
            },
            Some(_) => ConnectionError::Ended {
                destination,
                output,
            },
        }
    }

    fn read_log(&self) -> String {
        const BYTES_MAX: usize = 4096;

        let size = self.log.metadata().map_or(0, |metadata| metadata.len());
        let mut tail = [0; BYTES_MAX];
        let start = size.saturating_sub(BYTES_MAX as u64);
        let length = self.log.read_at(&mut tail, start).unwrap_or(0);
        String::from_utf8_lossy(&tail[..length]).into_owned()
    }
}

/// Reads up to the fact `status`. If the output ends before that, returns its lines as the error.
async fn read_response(
    responses: &mut BufReader<ChildStdout>,
    report: &dyn Fn(&str),
) -> Result<Response, Vec<String>> {
    let mut response = Response::default();
    loop {
        let mut bytes = Vec::new();
        if matches!(
            responses.read_until(b'\n', &mut bytes).await,
            Ok(0) | Err(_)
        ) {
            return Err(response.output);
        }

        let line = String::from_utf8_lossy(&bytes);
        let line = line.trim_end();
        let Some(fact) = line.strip_prefix(FACT_PREFIX) else {
            if !line.is_empty() {
                response.output.push(line.to_owned());
            }
            continue;
        };

        match fact.split_once(' ').unwrap_or((fact, "")) {
            ("status", status) => {
                response.is_success = status == "0";
                return Ok(response);
            }
            ("progress", text) => report(text),
            (name, value) => response.facts.push((name.to_owned(), value.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(settings: &str) -> (String, u64) {
        let target = Target::from_settings(String::from("h1"), settings);
        (target.options.join(" "), target.patience.as_secs())
    }

    #[test]
    fn only_settings_that_ssh_knows_are_overridden() {
        let (options, _) = choose("controlmaster auto\nconnecttimeout 5\n");
        assert_eq!(options, "-ocontrolmaster=no");

        let (options, _) = choose("stdinnull yes\nconnecttimeout 5\n");
        assert_eq!(options, "-ostdinnull=no");
    }

    #[test]
    fn only_a_direct_connection_gets_a_connect_timeout() {
        let direct = (String::from("-oConnectTimeout=20"), 140);
        assert_eq!(choose("connecttimeout none\n"), direct);

        for proxy in ["proxyjump bastion", "proxycommand ssh -W %h:%p bastion"] {
            let unset = format!("connecttimeout none\n{proxy}\n");
            assert_eq!(choose(&unset), (String::new(), 140));

            let set = format!("connecttimeout 300\n{proxy}\n");
            assert_eq!(choose(&set), (String::new(), 420));
        }
    }
}
