//! Hints for an operator who looks into the wrong keyspace. Those that need a request appear on a terminal only.

use std::io::IsTerminal;
use std::time::Duration;

use bytes::Bytes;
use clap::ArgMatches;
use tokio::time::timeout;

use oxetcd_base::proto::RangeRequest;
use oxetcd_client::error_code::NOT_FOUND;
use oxetcd_client::v3::prefix_end;
use oxetcd_client::{Answer, Error, Event, Get};
use oxetcd_system::host::stderr;

use super::etcd;
use crate::frame::global::list_unread_variables;
use crate::frame::mode::Mode;
use crate::frame::session::Session;
use crate::{Exit, GlobalOptions, Output};

/// The timeout for the look into the other keyspace.
const TIMEOUT: Duration = Duration::from_secs(1);

fn is_wanted(output: Output) -> bool {
    output != Output::Json && std::io::stderr().is_terminal()
}

/// Returns whether the user must be told that `ETCDCTL_API=3` alone does not give the command `verb` etcd's meaning.
fn ignores_api_variable(verb: &str, global: &GlobalOptions) -> bool {
    let is_set_alone = global.mode == Mode::Own && global.mode.expects_v3();
    // Only we have `--output json`, with which stderr is JSON.
    is_set_alone && etcd::has(verb) && global.output != Output::Json
}

/// Returns how our command `verb`, with the subcommand `inner`, differs from etcd's. Returns `None` for the commands that
/// change or show the same users, roles and alarms.
fn describe_difference(verb: &str, inner: Option<&str>) -> Option<&'static str> {
    match (verb, inner) {
        ("member" | "snapshot", _) | ("role", Some("get" | "list")) => Some("has oxetcd's output"),
        ("alarm" | "auth" | "user" | "role", _) => None,
        _ => Some("uses the v2 API"),
    }
}

/// Warns, also in scripts, if a command differs from etcd's although `ETCDCTL_API=3` is set.
pub(crate) fn explain_api_variable(verb: &str, inner: Option<&str>, global: &GlobalOptions) {
    if ignores_api_variable(verb, global)
        && let Some(difference) = describe_difference(verb, inner)
    {
        stderr::line(format_args!(
            "warning: ETCDCTL_API=3 has no effect: 'etcdctl {verb}' {difference}; for the command of etcd 3, use \
             'etcdctl v3 {verb}', or {}",
            global.mode.remedy()
        ));
    }
}

/// Adds the setting to the error of a command that [`explain_api_variable`] has not warned of. etcd's form might work, for
/// example with a server that has no v2 API.
pub(crate) fn add_setting(
    mut exit: Exit,
    verb: &str,
    inner: Option<&str>,
    global: &GlobalOptions,
) -> Exit {
    let is_unexplained =
        ignores_api_variable(verb, global) && describe_difference(verb, inner).is_none();
    if is_unexplained && !exit.message.is_empty() {
        exit.message += &suggest_setting(global.mode, verb).unwrap_or_default();
    }
    exit
}

/// Names the variables of etcd's `etcdctl` that are set but not read, if the command is one that etcd has too.
pub(crate) fn explain_variables(mode: Mode, matches: &ArgMatches) -> Option<String> {
    let verb = matches.subcommand_name()?;
    if !mode.lacks_setting() || verb != "v3" && !etcd::has(verb) {
        return None;
    }

    let names = list_unread_variables(matches);
    let (subject, object) = match names.len() {
        0 => return None,
        1 => ("is", "it"),
        _ => ("are", "them"),
    };
    Some(format!(
        "{} {subject} ignored; to use {object}, {}",
        names.join(", "),
        mode.remedy()
    ))
}

/// Returns the lines to add to an error of `verb`, if that has another meaning with the setting.
pub(crate) fn suggest_setting(mode: Mode, verb: &str) -> Option<String> {
    let remedy = mode.remedy();
    let tip = format!("\n\n  tip: for the command of etcd 3, use 'etcdctl v3 {verb}', or {remedy}");
    (mode != Mode::Etcd && etcd::has(verb) && !etcd::is_active(mode, verb, "")).then_some(tip)
}

/// Reads a key of the tree.
///
/// # Errors
///
/// The errors of [`Session::send`], with a hint if the v3 keyspace has that key or keys below it.
pub(crate) async fn read_tree(
    session: &Session,
    key: &str,
    get: &Get,
) -> Result<(Answer, Event), Exit> {
    match session.send(&get.request(key)).await {
        Ok(found) => Ok(found),
        Err(error) => Err(suggest_v3(session, key, error).await),
    }
}

async fn suggest_v3(session: &Session, key: &str, error: Error) -> Exit {
    let is_missing = matches!(&error, Error::Api(error) if error.error_code == NOT_FOUND);
    let mut exit = Exit::from(error);
    if !is_missing || !is_wanted(session.output) {
        return exit;
    }
    let below = Bytes::from(format!("{}/", key.trim_end_matches('/')));
    for (key, range_end, hint) in [
        (
            Bytes::from(key.to_owned()),
            Bytes::new(),
            "this key; use 'etcdctl v3 get'",
        ),
        (
            below.clone(),
            prefix_end(&below),
            "keys below it; use 'etcdctl v3 get --prefix'",
        ),
    ] {
        let request = RangeRequest {
            key,
            range_end,
            count_only: true,
            serializable: true,
            ..RangeRequest::default()
        };
        if matches!(timeout(TIMEOUT, session.client.call(&request)).await, Ok(Ok(found)) if found.count > 0)
        {
            exit.message += &format!("\nhint: the v3 keyspace has {hint}");
            break;
        }
    }
    exit
}

/// Prints a hint if the tree has a key that the v3 keyspace lacks.
pub(super) async fn suggest_tree(mode: Mode, session: &Session, key: &[u8]) {
    let key = str::from_utf8(key).unwrap_or_default();
    if !is_wanted(session.output) || key.trim_matches(['/', '\0']).is_empty() {
        return;
    }
    if let Ok(Ok(event)) = timeout(TIMEOUT, session.client.get(key, &Get::default())).await {
        let (kind, verb) = if event.node.dir {
            ("directory", "ls")
        } else {
            ("key", "get")
        };
        let advice = if mode.expects_v3() {
            String::from(", but v3 commands do not see it")
        } else {
            format!("; use 'etcdctl {verb}'")
        };
        stderr::line(format_args!("hint: the v2 tree has this {kind}{advice}"));
    }
}
