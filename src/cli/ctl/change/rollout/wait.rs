//! `etcdctl rollout wait`: waits until the hosts have applied the present keys.

use std::time::Duration;

use oxetcd_agent::hook::{find_if_empty, has_keys};
use oxetcd_fleet::rollout::{Group, ListedRollout, Overview};
use oxetcd_system::host::stderr;
use oxetcd_template::watched::subject::Subject;

use crate::Exit;
use crate::frame::session::Session;
use crate::wait::deadline::WaitDeadline;
use crate::wait::explain::{describe, to_line};
use crate::wait::follow::{AwaitedHooks, NEW_HOOK_DELAY, await_new_hooks};
use crate::wait::observer::await_keys;
use crate::wait::progress::open_live_lines;
use crate::wait::selection::RolloutSelection;

/// Runs `etcdctl rollout wait`. `resolve` reads the selection, given all rollouts.
pub(crate) async fn run(
    session: &Session,
    resolve: impl Fn(&Overview) -> RolloutSelection,
    limit: Option<Duration>,
) -> Result<(), Exit> {
    let deadline = WaitDeadline::new(limit);
    let find = |overview: Overview| AwaitedHooks::find_named(session, resolve(&overview), overview);
    let mut found = find(session.client.fetch_rollouts().await?).await;
    if found.is_err() && deadline.remaining() > NEW_HOOK_DELAY {
        await_new_hooks(session).await;
        found = find(session.client.fetch_rollouts().await?).await;
    }
    let (hooks, overview) = found?;

    check_keyspace(session, &hooks, &overview).await?;
    warn_of_unfollowed(session, &hooks, &overview).await;

    let live = open_live_lines(session);
    let report = Box::pin(await_keys(session, &hooks, overview, deadline)).await?;
    drop(live);
    report.print(session).await
}

/// Fails if the key seems to have been written with the wrong API. For example, all selected hooks
/// watch the key in v2, but it exists only in v3.
///
/// Without this check, the wait would succeed although the hosts have rendered only their
/// templates' default values.
async fn check_keyspace(
    session: &Session,
    hooks: &AwaitedHooks,
    overview: &Overview,
) -> Result<(), Exit> {
    let selection = &hooks.selection;
    let mut lines = Vec::new();
    for (group, recursive) in list_groups(hooks, overview) {
        let subject = Subject {
            api: group.api,
            key: selection
                .to_key(group.api)
                .unwrap_or_else(|| group.key.clone()),
            recursive,
        };
        let found = find_if_empty(&session.client, &subject).await;
        match found.map_err(|error| Exit::refused(error.explain(&subject)))? {
            Some(cause) => lines.push(format!("{}: {}", describe(group), to_line(&cause))),
            None => return Ok(()),
        }
    }

    Err(Exit::incomplete(format!(
        "the rollout has no keys\n{}",
        lines.join("\n")
    )))
}

/// Warns if the selected key exists in a keyspace (v2 or v3) that none of the rollouts watches. The
/// operator may have changed the key in the wrong keyspace.
async fn warn_of_unfollowed(session: &Session, hooks: &AwaitedHooks, overview: &Overview) {
    let selection = &hooks.selection;
    let is_selected_by_key_only = matches!(
        selection,
        RolloutSelection::Named {
            api: None,
            hook: None,
            ..
        }
    );
    if !is_selected_by_key_only {
        return;
    }

    for (api, key) in selection.list_prefixes() {
        let subject = Subject {
            api,
            key,
            recursive: true,
        };
        let is_unwatched = list_groups(hooks, overview).all(|(group, _)| group.api != api);
        if is_unwatched && matches!(has_keys(&session.client, &subject).await, Ok(Some(true))) {
            stderr::line(format_args!(
                "etcdctl: warning: the {} keyspace also has keys at {:?}, which no rollout follows",
                api.name(),
                subject.key
            ));
        }
    }
}

/// Lists the hooks that the command line names, each with whether it may watch the keys below its key.
fn list_groups<'a>(
    hooks: &'a AwaitedHooks,
    overview: &'a Overview,
) -> impl Iterator<Item = (&'a Group, bool)> {
    let rollouts = overview.rollouts.iter();
    rollouts
        .map(|ListedRollout { group, hosts, .. }| (group, hosts.iter().any(|host| host.recursive)))
        .chain(hooks.plain.iter().map(|group| (group, true)))
}
