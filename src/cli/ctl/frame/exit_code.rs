//! The exit codes of `etcdctl`, and the line on stderr.

use std::fmt::Display;
use std::io;

use serde_json::json;

use oxetcd_client::error_code::{LEADER_ELECTION, RAFT_INTERNAL, UNAUTHORIZED};
use oxetcd_client::{Answer, ApiError, Cause, Error, v3};
use oxetcd_system::host::client_name;
use oxetcd_system::net::ConnectError;

/// Invalid arguments.
const USAGE: u8 = 1;

/// No member could be reached.
const UNREACHABLE: u8 = 2;

/// A certificate was not accepted.
const UNAUTHENTICATED: u8 = 3;

/// The cluster refused the request, or sent no response.
const REFUSED: u8 = 4;

/// A check of the cluster failed, as in etcdctl 2.
const UNHEALTHY: u8 = 5;

/// `diff` found a difference. diff(1) and kubectl use 1, which is an error here.
const DIFFERENT: u8 = 6;

/// The beginning of a line for people, with two spaces as in 0.4.
const PREFIX: &str = "Error:  ";

/// The beginning of the error of 0.4 for a request that reached no member.
const NO_MEMBER: &str = "501: All the given peers are not reachable";

/// The failure of a command: a line on stderr, and the exit code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exit {
    /// 1 for invalid arguments or a local error, 2 if no member could be reached, 3 if a certificate was not
    /// accepted, 4 if the cluster refused the request, 5 if it is unhealthy; 0 for success.
    pub code: u8,
    /// The line; empty for none.
    pub message: String,
    /// The last line of a wait that has failed, which says what is in force. `message` then has the details.
    pub(crate) verdict: Option<Box<str>>,
    /// The API's error, if it is one.
    api: Option<ApiError>,
    /// Whether the cluster refused the caller, with status 401.
    pub(crate) is_unauthorized: bool,
    /// Whether the command has done nothing, because its endpoint does not serve the v2 API.
    pub(crate) lacks_v2_api: bool,
}

impl Exit {
    /// Invalid arguments, or a local error.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        // It may quote an argument, such as a secret in place of its file.
        Self::error(USAGE, oxetcd_base::util::redact::message(&message.into()))
    }

    /// Returns whether a member has refused a v2 request because it has no leader, or got no response from the quorum.
    pub(crate) fn lacks_quorum(&self) -> bool {
        let code = self.api.as_ref().map(|error| error.error_code);
        matches!(code, Some(RAFT_INTERNAL | LEADER_ELECTION))
    }

    /// Converts a local error whose text is the whole message.
    pub(crate) fn from_local(error: impl Display) -> Self {
        Self::usage(error.to_string())
    }

    /// Returns the conversion of an I/O error to `cannot VERB OBJECT: ERROR`.
    pub(crate) fn cannot(verb: &'static str, object: impl Display) -> impl Fn(io::Error) -> Self {
        move |error| Self::usage(format!("cannot {verb} {object}: {error}"))
    }

    /// No member could be reached.
    pub(crate) fn unreachable(message: impl Into<String>) -> Self {
        Self::error(UNREACHABLE, message)
    }

    /// A certificate was not accepted.
    pub(crate) fn unauthenticated(message: impl Into<String>) -> Self {
        Self::error(UNAUTHENTICATED, message)
    }

    /// The cluster refused the request, or a required argument is missing.
    pub(crate) fn refused(message: impl Into<String>) -> Self {
        Self::error(REFUSED, message)
    }

    /// Fails if a check of the cluster did; the output has the reason.
    pub(crate) fn unless_healthy(is_healthy: bool) -> Result<(), Self> {
        is_healthy.ok_or_else(|| Self::plain(UNHEALTHY, ""))
    }

    /// Creates the failure of a rollout that has not reached all hosts.
    pub(crate) fn incomplete(message: impl Into<String>) -> Self {
        Self::error(UNHEALTHY, message)
    }

    /// Creates the failure of a wait that ends with `verdict`, below the lines of `details`.
    pub(crate) fn from_verdict(details: &[String], verdict: &str) -> Self {
        Self::plain(UNHEALTHY, details.join("\n")).with_verdict(verdict)
    }

    pub(crate) fn with_verdict(mut self, verdict: &str) -> Self {
        self.verdict = Some(verdict.into());
        self
    }

    /// Creates the status of a `diff` that has printed a difference.
    pub(crate) fn different() -> Self {
        Self::plain(DIFFERENT, "")
    }

    /// More than one cluster responded.
    pub(crate) fn split(message: impl Into<String>) -> Self {
        Self::error(UNHEALTHY, message)
    }

    /// A line without the prefix `Error:`.
    pub(crate) fn plain(code: u8, message: impl Into<String>) -> Self {
        let message = message.into();
        Self {
            code,
            message,
            verdict: None,
            api: None,
            is_unauthorized: false,
            lacks_v2_api: false,
        }
    }

    /// Notes whether the cluster refused the caller.
    pub(crate) fn unauthorized_if(self, is_unauthorized: bool) -> Self {
        Self {
            is_unauthorized,
            ..self
        }
    }

    /// Replaces the message, and keeps the exit code.
    pub(crate) fn with_reason(self, reason: &str) -> Self {
        Self::error(self.code, reason)
    }

    /// Appends `note` to the message, on a line of its own.
    pub(crate) fn with_note(mut self, note: &str) -> Self {
        self.message += &format!("\n{note}");
        self
    }

    /// Returns the line without `Error:`, for use inside another message.
    pub(crate) fn reason(&self) -> &str {
        self.message.trim_prefix(PREFIX)
    }

    /// Returns the message, followed by any verdict.
    pub(crate) fn to_text(&self) -> String {
        match &self.verdict {
            Some(verdict) => format!("{}\n{verdict}", self.message)
                .trim_start()
                .to_owned(),
            None => self.message.clone(),
        }
    }

    /// The error as a JSON object, on one line.
    pub(crate) fn to_json(&self) -> String {
        let text = self.to_text();
        let message = text.trim_prefix(PREFIX);
        let mut object = json!({ "exitCode": self.code, "message": message });
        if let Some(error) = &self.api {
            object["errorCode"] = json!(error.error_code);
            object["message"] = json!(error.message);
            object["cause"] = json!(error.cause);
            object["index"] = json!(error.index);
        }
        object.to_string()
    }

    /// Success without output.
    pub(crate) fn success() -> Self {
        Self::plain(0, "")
    }

    /// For a response that is not a success: the API's error, or the status and body.
    pub(crate) fn from_answer(answer: &Answer) -> Self {
        if let Ok(error) = serde_json::from_slice::<ApiError>(&answer.body) {
            return Self::from(error);
        }
        if answer.read_refusal().is_some() {
            return Self::from(answer.to_error());
        }
        let text = String::from_utf8_lossy(&answer.body);
        Self::refused(format!(
            "{}: response with status {}: {}",
            answer.member,
            answer.status,
            text.trim()
        ))
        .unauthorized_if(answer.status == 401)
    }

    /// Fails with the error of a response that is not a success.
    pub(crate) fn unless_success(answer: &Answer) -> Result<(), Self> {
        if answer.is_success() {
            return Ok(());
        }
        Err(Self::from_answer(answer))
    }

    fn error(code: u8, message: impl Into<String>) -> Self {
        Self::plain(code, format!("{PREFIX}{}", message.into()))
    }
}

impl From<Error> for Exit {
    fn from(error: Error) -> Self {
        match error {
            // The line of 0.4, which says enough about a closed port.
            Error::NoMember(tried) => {
                let causes = tried
                    .iter()
                    .filter(|(_, cause)| *cause != Cause::Connect(ConnectError::Refused));
                let causes: String = causes
                    .map(|(member, cause)| format!("\n{}: {cause}", member.url()))
                    .collect();
                Self::refused(format!(
                    "{NO_MEMBER} \
                     (Tried to connect to each peer twice and failed) [0]{causes}"
                ))
            }
            Error::Api(error) => {
                // The cause may quote a stored value.
                client_name::note_user_text(&error.cause);
                Self {
                    api: Some(error.clone()),
                    is_unauthorized: error.error_code == UNAUTHORIZED,
                    ..Self::refused(error.to_string())
                }
            }
            Error::InvalidResponse { status: 404, .. } => Self {
                lacks_v2_api: true,
                ..Self::refused(error.to_string())
            },
            Error::NoResponse { .. } | Error::InvalidResponse { .. } => {
                Self::refused(error.to_string())
            }
        }
    }
}

impl From<v3::Error> for Exit {
    fn from(error: v3::Error) -> Self {
        if let v3::Error::Client(error) = error {
            return error.into();
        }
        Self::refused(error.to_string())
    }
}

impl From<ApiError> for Exit {
    fn from(error: ApiError) -> Self {
        Self::from(Error::Api(error))
    }
}

/// Printing failed. A closed pipe is not an error: its reader needs no more output.
impl From<io::Error> for Exit {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Self::success()
        } else {
            Self::usage(format!("cannot write to stdout: {error}"))
        }
    }
}
