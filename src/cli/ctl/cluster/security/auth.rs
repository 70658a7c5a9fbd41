//! `etcdctl auth`, and what the commands for users and roles have in common. Messages and exit statuses are those of
//! etcdctl 2.3.

use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command};
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use oxetcd_client::Answer;

use crate::frame::args;
use crate::frame::session::{self, Session, print_done};
use crate::{Exit, GlobalOptions};

/// The exit status of these commands for any error.
const FAILED: u8 = 1;

/// An error of the endpoints for users and roles.
#[derive(Deserialize)]
struct ErrorJson {
    message: String,
}

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("auth")
        .about("Enable or disable access control.")
        .subcommand_required(true)
        .after_help("Example: etcdctl auth enable")
        .subcommands([
            Command::new("enable")
                .about("Enable access control; the user root must exist.")
                .after_help(
                    "Example: etcdctl auth enable\n\
                     Callers without a user then have only the rights that you grant to the role guest.",
                ),
            Command::new("disable")
                .about("Disable access control. Users and roles are kept.")
                .after_help("Example: etcdctl -u root auth disable"),
        ])
}

/// Enable or disable access control.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let (method, done) = match matches.subcommand_name() {
        Some("disable") => (Method::DELETE, "Authentication Disabled"),
        _ => (Method::PUT, "Authentication Enabled"),
    };
    session::run(global, async |session| {
        send(session, method, "enable", None).await?;
        print_done(session, done)
    })
}

/// The argument with the name of a user or a role.
pub(crate) fn name(placeholder: &'static str, help: &'static str) -> Arg {
    args::required("name", placeholder, help).value_parser(NonEmptyStringValueParser::new())
}

/// The name of a user or a role; empty for a command without one.
pub(crate) fn read_name(matches: &ArgMatches) -> &str {
    let name = matches.try_get_one::<String>("name").ok().flatten();
    name.map_or("", String::as_str)
}

/// Sends a request to `path` below `/v2/auth`.
///
/// # Errors
///
/// The errors of the client, or the message of a response that is not a success.
pub(crate) async fn send(
    session: &Session,
    method: Method,
    path: &str,
    json: Option<Value>,
) -> Result<Answer, Exit> {
    let answer = session
        .request(method, &format!("/v2/auth/{path}"), json)
        .await?;
    expect(&answer)?;
    Ok(answer)
}

/// Returns whether the user or the role at `path` can be read.
pub(super) async fn exists(session: &Session, path: &str) -> Result<bool, Exit> {
    let answer = session.fetch(&format!("/v2/auth/{path}")).await?;
    Ok(answer.is_success())
}

/// The path of a user or a role.
pub(crate) fn path(kind: &str, name: &str) -> String {
    format!("{kind}/{}", utf8_percent_encode(name, NON_ALPHANUMERIC))
}

/// Check that a request succeeded.
///
/// # Errors
///
/// The message in the response.
fn expect(answer: &Answer) -> Result<(), Exit> {
    if answer.is_success() {
        return Ok(());
    }
    let message = match serde_json::from_slice::<ErrorJson>(&answer.body) {
        Ok(error) => error.message,
        Err(_) => format!("{}: response with status {}", answer.member, answer.status),
    };
    Err(fail(message).unauthorized_if(answer.status == 401))
}

/// Parses the JSON of a successful response.
///
/// # Errors
///
/// The message in the response; it is not the expected JSON.
pub(crate) fn parse<T: DeserializeOwned>(answer: &Answer) -> Result<T, Exit> {
    expect(answer)?;
    let parsed = serde_json::from_slice(&answer.body);
    parsed.map_err(|error| fail(format!("{}: invalid response: {error}", answer.member)))
}

/// Prints the response: `text`, or its JSON.
///
/// # Errors
///
/// The response is not JSON, or stdout cannot be written.
pub(crate) fn print_answer(session: &Session, answer: &Answer, text: &str) -> Result<(), Exit> {
    session.output.print_result(text, &parse::<Value>(answer)?)
}

/// A message, as etcdctl 2.3 prints it.
pub(crate) fn fail(message: impl Into<String>) -> Exit {
    Exit::plain(FAILED, message)
}
