//! Support in `etcdctl hook` for hooks that are defined in keys. The definitions are read from the
//! copies that the hook service saves on this host.

use std::path::Path;
use std::sync::Arc;

use oxetcd_agent::hook::status::{self, list_source_problems};
use oxetcd_client::Client;
use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::opt_in::read_opt_in;
use oxetcd_hookfile::schema::stored::read_key_hooks;

use crate::GlobalOptions;
use crate::frame::session::Session;
use crate::frame::terminal::log::print_line;

/// Adds the hooks that are defined in keys to `hooks`, using their saved copies in the `state`
/// directory. Prints a warning if the copies cannot be read.
pub(super) fn add(hooks: &mut HookDirectory, state: &Path) {
    match read_key_hooks(hooks.path(), state) {
        Ok(key_hooks) => hooks.add_key_hooks(key_hooks),
        Err(error) => print_line(
            None,
            &format!("warning: hooks from keys are left out: {error}"),
        ),
    }
}

/// Returns the errors that keep this host from loading hooks from keys. Looks for errors in the
/// `hooks-from` file and in the hook service's status. Prints less serious problems as warnings.
pub(super) fn check(directory: &Path, state: &Path) -> Vec<String> {
    match read_opt_in(directory) {
        Ok(Some(_)) => {}
        Ok(None) => return Vec::new(),
        Err(error) => return vec![error.to_string()],
    }

    let status = status::read_all(state)
        .unwrap_or_default()
        .remove(SOURCE_NAME);
    let Some(status) = status.filter(|status| status.process.is_some()) else {
        print_line(
            Some(SOURCE_NAME),
            "warning: the hook service is not running, so the keys may hold newer hooks",
        );
        return Vec::new();
    };

    let problems = status.hooks_from.iter().flat_map(list_source_problems);
    if status.is_failing_source() {
        return problems
            .map(|problem| format!("{SOURCE_NAME}: error: {problem}"))
            .collect();
    }

    for problem in problems {
        print_line(Some(SOURCE_NAME), &format!("warning: {problem}"));
    }
    Vec::new()
}

/// Returns a client restricted to the endpoints that prove the server's identity (the Unix socket,
/// or TLS with a CA). Returns `None` if `client` has no such endpoint.
///
/// The default endpoints include a plain HTTP port. While the daemon is down, any local user could
/// bind that port and serve forged hooks.
pub(super) fn to_verified_client(global: &GlobalOptions, client: &Client) -> Option<Arc<Client>> {
    let members = client.list_verified_endpoints();
    if members.is_empty() {
        return None;
    }

    let options = GlobalOptions {
        members,
        sync: false,
        ..global.clone()
    };
    Some(Session::new(&options).client)
}
