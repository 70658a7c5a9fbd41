//! Asks on a terminal before a command removes a directory or a range of keys that hooks watch.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, stderr, stdin};

use bytes::Bytes;
use clap::ArgMatches;

use oxetcd_base::api::Api;
use oxetcd_base::util::plural::counted;
use oxetcd_fleet::history::APPLY_KEYS_MAX;
use oxetcd_fleet::report::events::EventQuery;
use oxetcd_fleet::rollout::{HookStage, ProgressQuery};

use super::stored::list_roots;
use super::{Edit, KeyWrite, Keys, flags};
use crate::Exit;
use crate::frame::session::Session;
use crate::frame::terminal::diff::to_safe_line;
use crate::frame::terminal::question::confirm;

/// The hosts of each hook.
type HookHosts = BTreeMap<String, BTreeSet<String>>;

/// Returns whether a person is there to answer, and `write` may remove many keys.
pub(super) fn is_needed(matches: &ArgMatches, write: &KeyWrite<'_>) -> bool {
    list_wide_removals(write).next().is_some()
        && !flags::has_consent(matches)
        && stdin().is_terminal()
        && stderr().is_terminal()
}

/// Names the hooks that watch the keys which `write` removes, and fails unless the person agrees.
pub(super) async fn ask(session: &Session, write: &KeyWrite<'_>) -> Result<(), Exit> {
    let session = &session.with_secrecy(true);
    let mut removed = BTreeSet::new();
    for keys in list_wide_removals(write) {
        match keys.read(&session.client, write.api).await {
            Ok(stored) => removed.extend(stored.into_iter().map(|found| found.key)),
            // A caller who may only write the keys cannot learn their hooks either.
            Err(exit) if exit.is_unauthorized => {}
            Err(exit) => return Err(exit),
        }
    }
    if removed.is_empty() {
        return Ok(());
    }

    let hooks = find_hooks(session, write.api, &removed).await?;
    if hooks.is_empty() {
        return Ok(());
    }

    let mut question = format!(
        "This removes {}, and these hooks act on that:\n",
        counted(removed.len(), "key", "keys")
    );
    for (name, hosts) in &hooks {
        let hosts = counted(hosts.len(), "host", "hosts");
        question += &format!("  {} on {hosts}\n", to_safe_line(name.as_bytes()));
    }
    if confirm(question + "Remove the keys? [y/N] ").await? {
        return Ok(());
    }
    Err(Exit::refused(
        "the removal was declined, so nothing was changed",
    ))
}

fn list_wide_removals<'w>(write: &'w KeyWrite<'_>) -> impl Iterator<Item = &'w Keys> {
    write.list_all_edits().filter_map(|edit| match edit {
        Edit::Remove(keys @ (Keys::Tree(_) | Keys::Range { .. })) => Some(keys),
        Edit::Remove(Keys::One(_) | Keys::Leased(_))
        | Edit::Put { .. }
        | Edit::Directory { .. } => None,
    })
}

/// Finds the state hooks and the event hooks that watch `keys`. etcd has none.
async fn find_hooks(
    session: &Session,
    api: Api,
    keys: &BTreeSet<Bytes>,
) -> Result<HookHosts, Exit> {
    let mut hooks = HookHosts::new();
    let mut add = |hook: String, host: String| hooks.entry(hook).or_default().insert(host);

    let query = ProgressQuery {
        change: None,
        api,
        prefixes: list_roots(keys.iter().map(Bytes::as_ref)),
    };
    let progress = match session.client.fetch_progress(&query).await {
        Err(error) if error.is_unsupported() => return Ok(HookHosts::new()),
        result => result?,
    };
    for result in progress.hooks {
        if result.stage != HookStage::Removed {
            add(result.group.hook, result.host);
        }
    }

    let names = keys.iter().take(APPLY_KEYS_MAX);
    let query = EventQuery {
        api,
        keys: names
            .map(|key| String::from_utf8_lossy(key).into_owned())
            .collect(),
        ..EventQuery::default()
    };
    for result in session.client.await_events(&query).await?.hooks {
        add(result.hook, result.host);
    }
    Ok(hooks)
}
