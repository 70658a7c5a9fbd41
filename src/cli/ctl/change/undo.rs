//! `etcdctl undo`: reverts a recorded change by making a new one.

use std::collections::BTreeSet;

use clap::{ArgMatches, Command, CommandFactory, Parser};
use serde_json::json;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_base::util::plural::counted;
use oxetcd_fleet::change_details::Omissions;
use oxetcd_fleet::history::{AppliedChange, HistoryEntry, HistoryQuery, KeyDiff, UndoRequest};
use oxetcd_fleet::masking::Secrets;
use oxetcd_site::keys_file::list_parents;

use super::ChangeFlags;
use super::awaited::{Awaited, WaitSubject, list_changed_keys};
use super::record_details::format_omissions;
use super::site_undo::refuse_retirement;
use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::frame::site_names::{find_site, name_keys_in_error};
use crate::wait::change::ChangeWait;
use crate::wait::change::instances::Bystanders;
use crate::wait::change::report::ChangeReport;
use crate::wait::change::verb::Verb;
use crate::wait::deadline::WaitDeadline;
use crate::wait::events::AwaitedEvents;
use crate::wait::follow::AwaitedHooks;
use crate::wait::steps::show_output_option;
use crate::wait::suspects::read_change;
use crate::{Exit, GlobalOptions};

/// The maximum number of keys that `undo --wait` lists individually when it looks up the affected
/// hooks.
///
/// A larger change is looked up by the recorded prefixes and keys that include its keys. If there
/// are none, all keys are listed anyway.
const AWAITED_KEYS_MAX: usize = 16;

#[derive(Parser)]
#[command(
    name = "undo",
    about = "Take back a change of services or keys, as a new change.",
    after_help = "Example: etcdctl undo 14 --wait\n\n\
                  It refuses if one of its services or keys has changed since, and names the keys that it cannot restore. Revert the site or the keys file too, or the next apply repeats the change."
)]
struct UndoFlags {
    #[arg(
        value_name = "ID",
        help = "Change to undo, as etcdctl history lists it."
    )]
    id: u64,
    #[command(flatten)]
    change: ChangeFlags,
    #[arg(
        long,
        help = "Undo also if that removes all keys of a prefix, or a service of a site from all its hosts, or if the history lacks some values."
    )]
    force: bool,
}

pub(crate) fn command() -> Command {
    UndoFlags::command().arg(show_output_option())
}

/// Undoes a change and, with `--wait`, waits for the hooks that watch its keys.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let UndoFlags { id, change, force } = args::parse(matches)?;
    let (global, limit) = change.split_timeout(global);
    let request = UndoRequest {
        id,
        force,
        message: change.message.clone().unwrap_or_default(),
    };

    let mut report = ChangeReport::new(global.output);
    let mut site = None;
    let outcome = session::run_v3(&global, async |session| {
        let entry = session.client.fetch_change(id).await?;
        site = find_site(&entry);
        if let Some(site) = &site
            && !force
        {
            refuse_retirement(session, site, entry.clone()).await?;
        }

        let mut awaited = None;
        let mut bystanders = None;
        if change.wait {
            // Skip looking up the affected hooks if the history lacks some of the change's keys or
            // values (`is_partial`). Without `force`, the server will refuse that undo, and say why.
            if let Some(site) = &site {
                awaited = Some(Awaited {
                    state_hooks: Some(AwaitedHooks::find_in_site(session, site).await?),
                    events: AwaitedEvents::default(),
                    are_new: false,
                });
                bystanders = Some(Box::pin(find_bystanders(session, site, &entry)).await);
            } else if let Some(api) = entry.api
                && (force || !entry.is_partial)
            {
                awaited = Some(find_hooks_of(session, api, &entry.keys).await?);
            }
        }

        // Only a site's secrets can be masked. Read them before the undo replaces any.
        let mut secrets = Secrets::default();
        let shows_output = global.shows_output && site.is_some();
        if shows_output && let Some(site) = &site {
            secrets = read_secrets(session, site).await?;
        }
        let session = &session.with_masking(secrets);

        let undone = session.client.undo_change(&request).await?;
        report.add_change("change", &undone, Some(id))?;

        let omissions = read_omissions(session, &undone, &entry).await;
        if !omissions.is_empty() {
            let text = format_omissions("not restored", &omissions);
            report.add("notRestored", &text, json!(omissions))?;
        }

        let Some(awaited) = &awaited else {
            return Ok(());
        };
        let discreet = &session.with_secrecy(entry.is_secret && !shows_output);
        let deadline = WaitDeadline::new(limit);
        let following = Box::pin(async {
            let Some(hooks) = &awaited.state_hooks else {
                return Ok(());
            };
            let mut wait = ChangeWait {
                hooks,
                session: discreet,
                verb: Verb::Undo,
                change: &undone,
                file: None,
                limit,
                report: &mut report,
            };
            wait.follow(deadline.clone()).await
        });

        let events = awaited.follow_events(discreet, undone.index, deadline.clone());
        let (waited, events) = tokio::join!(following, events);
        let waited = awaited.conclude(discreet, waited, events, &mut report);
        if !omissions.is_empty() {
            let keys = counted(omissions.count(), "key was", "keys were");
            report.extend_verdict(&format!("{keys} not restored."));
        }

        let (Some(bystanders), Some(hooks)) = (bystanders, &awaited.state_hooks) else {
            return waited;
        };
        let remaining = limit.and(Some(deadline.remaining()));
        let Some(losses) = Box::pin(bystanders.explain_losses(session, hooks, remaining)).await
        else {
            return waited;
        };
        report.mark_incomplete();
        Err(match waited {
            Ok(()) => Exit::incomplete(format!("change {id} is undone, but {losses}")),
            Err(exit) => exit.with_note(&losses),
        })
    });

    report.finish(match site {
        Some(site) => outcome.map_err(|exit| name_keys_in_error(&site, exit)),
        None => outcome,
    })
}

/// Returns what the change `undo` has not restored of `undone`.
async fn read_omissions(
    session: &Session,
    undo: &AppliedChange,
    undone: &HistoryEntry,
) -> Omissions {
    // The keys are restored already, so do not fail. The undone change has most of the answer.
    let recorded = match undo.id {
        Some(id) => read_change(session, id).await,
        None => None,
    };
    recorded.map_or_else(|| undone.not_restored.clone(), |undo| undo.not_restored)
}

async fn read_secrets(session: &Session, site: &str) -> Result<Secrets, Exit> {
    let client = session.with_secrecy(true).client;
    let stored = client.fetch_site_keys(site).await?;
    let prefix = layout::all_secrets_prefix(site);

    let mut secrets = Secrets::default();
    for (key, json) in &stored.keys {
        if key.starts_with(&prefix) {
            secrets.add_stored(json);
        }
    }
    Ok(secrets)
}

async fn find_bystanders(session: &Session, site: &str, change: &HistoryEntry) -> Bystanders {
    let keys = Vec::from_iter(change.keys.iter().map(|diff| diff.key.to_text()));
    let touched = keys.iter().filter_map(|key| layout::parse_key(key)?.1);
    Bystanders::find(session, site, &touched.collect()).await
}

/// Finds the hooks that watch the keys of a change. Fails if there is none.
async fn find_hooks_of(session: &Session, api: Api, keys: &[KeyDiff]) -> Result<Awaited, Exit> {
    let mut paths: Vec<String> = keys
        .iter()
        .map(|diff| diff.key.to_text().into_owned())
        .collect();

    if paths.len() > AWAITED_KEYS_MAX {
        let query = HistoryQuery {
            limit: Some(0),
            ..HistoryQuery::default()
        };
        let page = session.client.fetch_history(&query).await?;
        let prefixes = page.tracked.into_iter().map(|root| (root.api, root.prefix));
        let single_keys = page
            .tracked_keys
            .into_iter()
            .map(|root| (root.api, root.key));
        let watched = page.watched.into_iter().map(|root| (root.api, root.key));

        let mut enclosing: BTreeSet<&str> =
            paths.iter().flat_map(|key| list_parents(key)).collect();
        enclosing.extend(paths.iter().map(String::as_str));
        let roots: BTreeSet<String> = (prefixes.chain(single_keys).chain(watched))
            .filter(|(keyspace, root)| {
                *keyspace == api && enclosing.contains(root.trim_end_matches('/'))
            })
            .map(|(_, root)| root)
            .collect();
        if !roots.is_empty() {
            paths = Vec::from_iter(roots);
        }
    }

    let subject = WaitSubject {
        api,
        roots: &paths,
        keys: list_changed_keys(keys),
        is_single_key: false,
    };
    Box::pin(subject.find_hooks(session)).await
}
