//! The limits of hooks on a server that is etcd itself, behind a proxy without gRPC, and on a host without a daemon.

use std::path::Path;
use std::time::Duration;

use clap::ArgMatches;
use tokio::time::timeout;

use oxetcd_base::api::Api;
use oxetcd_base::proto::MemberListRequest;
use oxetcd_client::other_etcd::{OtherEtcd, find_other_etcd};
use oxetcd_client::{RecordError, v3};
use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::opt_in::read_opt_in;

use crate::GlobalOptions;
use crate::frame::mode::Mode;
use crate::frame::session::{self, Session};
use crate::frame::terminal::log::print_line;

/// The longest wait for a server, in a command that also works without one.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the server if it responds, and is not oxetcd.
pub(crate) async fn find(global: &GlobalOptions) -> Option<OtherEtcd> {
    let client = Session::new(global).client;
    timeout(TIMEOUT, find_other_etcd(&client)).await.ok()?
}

/// Does the same as [`find`] for a command that needs no client configuration. Returns `None` if that is invalid.
pub(super) fn find_anonymously(mode: Mode, matches: &ArgMatches) -> Option<OtherEtcd> {
    let global = GlobalOptions::read_anonymous(mode, matches).ok()?;
    session::runtime().ok()?.block_on(find(&global))
}

/// Returns an error for each setting of a hook with which it cannot run on that server.
pub(super) fn list_errors(server: &OtherEtcd, name: &str, hook: &Hook) -> Vec<String> {
    let member = &server.member;
    let mut errors = Vec::new();
    if hook.api == Api::V2 && !server.has_v2 {
        errors.push(format!(
            "{name}: error: it watches v2 keys, but the etcd at {member} serves only v3; add `api: v3`"
        ));
    }
    errors
}

/// Returns an error for each v3 hook among `names`, if the server responds but does not speak gRPC.
pub(super) async fn check_grpc(
    global: &GlobalOptions,
    hooks: &HookDirectory,
    names: &[String],
) -> Vec<String> {
    let is_v3 = |name: &&String| hooks.read(name).is_ok_and(|hook| hook.api == Api::V3);
    let of_v3 = Vec::from_iter(names.iter().filter(is_v3));
    if of_v3.is_empty() {
        return Vec::new();
    }

    let (client, request) = (Session::new(global).client, MemberListRequest::default());
    let answer = timeout(TIMEOUT, Box::pin(client.call(&request))).await;
    let Ok(Err(error @ v3::Error::NotServed(_))) = answer else {
        return Vec::new();
    };

    let describe = |name: &String| {
        format!("{name}: error: {error}; name the members themselves, or let their proxy pass gRPC")
    };
    of_v3.into_iter().map(describe).collect()
}

/// Warns of each of the hooks `names` that takes turns, if this host cannot take them.
pub(super) async fn warn_of_turns(global: &GlobalOptions, hooks: &HookDirectory, names: &[String]) {
    let takes_turns = |name: &&String| hooks.read(name).is_ok_and(|hook| hook.takes_turns());
    let in_turns = Vec::from_iter(names.iter().filter(takes_turns));
    if in_turns.is_empty() {
        return;
    }

    let client = Session::new(global).client;
    let answer = timeout(TIMEOUT, client.fetch_own_name()).await;
    if !matches!(answer, Ok(Err(RecordError::Hostless(_)))) {
        return;
    }

    for name in in_turns {
        let text = "warning: this host takes no turns, because the hook reaches no member or worker on it; run a worker here";
        print_line(Some(name), text);
    }
}

/// Returns the warnings about a hook that runs on that server.
pub(super) fn list_warnings(hook: &Hook) -> Vec<String> {
    let mut warnings = hook.list_warnings();
    if hook.takes_turns() {
        warnings.push(String::from(
            "the hosts take no turns, because the server is not oxetcd",
        ));
    }
    if !hook.after.is_empty() {
        warnings.push(String::from(
            "`after` waits only for the hooks of this host, because the server is not oxetcd",
        ));
    }
    warnings
}

/// Returns an error if the hook directory opts in to hooks from keys.
pub(super) fn check_opt_in(server: &OtherEtcd, directory: &Path) -> Option<String> {
    read_opt_in(directory).ok()??;
    Some(format!(
        "{SOURCE_NAME}: error: hooks from keys and sites need oxetcd, but {} is etcd; remove that file",
        server.member
    ))
}
