//! `etcdctl history`: lists and shows recorded changes, and sets which prefixes are tracked.

use std::cmp::Reverse;

use clap::{ArgMatches, Command, CommandFactory, Parser};
use serde_json::json;

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_client::{HistoryError, clean_key};
use oxetcd_fleet::history::{
    HistoryEntry, HistoryPage, HistoryQuery, KeyDiff, TrackedKey, TrackedPrefix,
};
use oxetcd_fleet::rollout::{AutomaticUndo, ChangeOutcome};
use oxetcd_fleet::site_names::{name_key, name_keys, split_commit};
use oxetcd_system::host::stderr;

use super::record_details::{format_hosts, format_omissions};
use super::site_history::{add_public_values, format_site_diff};
use crate::frame::args;
use crate::frame::mode::Mode;
use crate::frame::session::{self, Session};
use crate::frame::site_names::{abbreviate_commit, find_site, name_rollout};
use crate::frame::terminal::diff::{DiffValues, format_key_diff, to_safe_line};
use crate::frame::terminal::table;
use crate::wait::suspects::name_suspects;
use crate::{Exit, GlobalOptions};

/// The maximum number of keys listed in one row of the history table.
const NAMED_MAX: usize = 3;

/// The width within which a row of a site's history names more than one key.
const SITE_KEYS_WIDTH: usize = 60;

const LIMIT_DEFAULT: usize = 100;

#[derive(Parser)]
#[command(
    name = "history",
    about = "Show who changed keys or administered the cluster, and when.",
    after_help = "Examples:\n  etcdctl history shop\n  etcdctl history /config/app\n  etcdctl history --show 14\n\n\
                  It records each write of a permanent key that a state hook watches, that apply or set --wait has written, or that you name with --track. Only root sees administration."
)]
struct HistoryArgs {
    #[arg(
        value_name = "KEY",
        group = "mode",
        help = "Only changes of this key and those below it, or of this service of the site (default: all, and administration)."
    )]
    key: Option<String>,
    #[arg(
        long,
        value_name = "ID",
        group = "mode",
        help = "Show one change with its diff."
    )]
    show: Option<u64>,
    #[arg(
        long,
        value_name = "PREFIX",
        group = "mode",
        help = "Record the changes below this prefix from now on, even if no hook watches it."
    )]
    track: Option<String>,
    #[arg(
        long,
        value_name = "PREFIX",
        group = "mode",
        help = "Stop recording this key or below this prefix, even if a hook watches it, and erase its recorded values."
    )]
    untrack: Option<String>,
    #[arg(
        long,
        group = "mode",
        help = "List the prefixes and keys whose changes are recorded."
    )]
    tracked: bool,
    #[arg(
        long,
        value_name = "API",
        value_parser = Api::NAMES,
        help = "Keyspace (default: both; v2 for --track and --untrack)."
    )]
    api: Option<String>,
    #[arg(
        long,
        value_name = "COUNT",
        help = "Number of changes to list (default: 100)."
    )]
    limit: Option<usize>,
    #[arg(long, value_name = "ID", help = "List only changes before this one.")]
    before: Option<u64>,
    #[arg(long, help = "Leave the values out of --show.")]
    no_values: bool,
    #[arg(
        long,
        requires = "show",
        conflicts_with = "no_values",
        help = "Let --show also print secret values."
    )]
    secrets: bool,
}

/// Returns the clap definition of `etcdctl history`.
pub(crate) fn command() -> Command {
    HistoryArgs::command()
}

/// Lists changes, shows one change, or manages the tracked prefixes, depending on the flags.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let args: HistoryArgs = args::parse(matches)?;

    let given = [&args.key, &args.track, &args.untrack];
    let given = given.into_iter().find_map(Option::as_deref);
    // Accept a `v3:` prefix, because that is how tables print v3 keys.
    let labelled = given.and_then(|key| key.strip_prefix("v3:"));
    let api = (args.api.as_deref().and_then(Api::from_name)).or(labelled.map(|_| Api::V3));
    let key = labelled.or(given);

    if key == Some("") {
        return Err(Exit::usage(
            "history: the key is empty; / stands for all keys",
        ));
    }

    let changes_tracking = args.track.is_some() || args.untrack.is_some();
    if changes_tracking && api.is_none() && global.mode == Mode::Etcd {
        stderr::line(
            "etcdctl: warning: this is a prefix of v2 keys, which etcdctl put does not write; add --api v3 or --api v2",
        );
    }

    session::run_v3(global, async |session| match (args.show, key) {
        (Some(id), _) => show(session, id, &args).await,
        (None, Some(prefix)) if args.key.is_none() => {
            track(
                session,
                api.unwrap_or_default(),
                prefix,
                args.track.is_some(),
            )
            .await
        }
        (None, _) => {
            let query = HistoryQuery {
                key: key.map(str::to_owned),
                api,
                before: args.before,
                limit: if args.tracked { Some(0) } else { args.limit },
                ..HistoryQuery::default()
            };
            let site = global.site.as_deref();
            let page = match site.zip(given) {
                Some((site, service)) if layout::is_valid_name(service) => {
                    fetch_of_service(session, site, service, query).await?
                }
                Some(_) | None => session.client.fetch_history(&query).await?,
            };

            if args.tracked {
                return list_tracked(session, &page);
            }
            list(session, &page, key, site)
        }
    })
}

impl From<HistoryError> for Exit {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Request(error) => error.into(),
            HistoryError::Refused(refusal) => {
                Self::refused(to_safe(&refusal.to_string())).unauthorized_if(refusal.is_denial())
            }
        }
    }
}

fn list_tracked(session: &Session, page: &HistoryPage) -> Result<(), Exit> {
    let mut text = String::new();
    for prefix in &page.tracked {
        text += &format!("{}\n", label(prefix));
    }
    for TrackedKey { api, key } in &page.tracked_keys {
        text += &format!("{} (single key)\n", to_safe(&api.label(key)));
    }
    for watched in &page.watched {
        let key = to_safe(&watched.api.label(&watched.key));
        text += &format!("{key} (watched by a hook)\n");
    }
    for prefix in &page.excluded {
        text += &format!(
            "{} (not recorded, although a hook watches it)\n",
            label(prefix)
        );
    }

    let mut json = json!({ "tracked": page.tracked });
    if !page.watched.is_empty() {
        json["watched"] = json!(page.watched);
    }
    if !page.excluded.is_empty() {
        json["excluded"] = json!(page.excluded);
    }
    if !page.tracked_keys.is_empty() {
        json["trackedKeys"] = json!(page.tracked_keys);
    }
    session.output.print_result(&text, &json)
}

async fn track(session: &Session, api: Api, prefix: &str, is_tracked: bool) -> Result<(), Exit> {
    let prefix = match api {
        Api::V2 => clean_key(prefix),
        Api::V3 => prefix.to_owned(),
    };
    let tracked = TrackedPrefix { api, prefix };
    session.client.set_tracking(&tracked, is_tracked).await?;

    let state = if is_tracked {
        "tracked"
    } else {
        "no longer tracked, and its recorded values are dropped"
    };
    let text = format!("{} is {state}\n", label(&tracked));
    let json = json!({ "api": api, "prefix": tracked.prefix, "tracked": is_tracked });
    session.output.print_result(&text, &json)
}

/// Fetches the changes of a site's service, whose keys are below three prefixes.
async fn fetch_of_service(
    session: &Session,
    site: &str,
    service: &str,
    mut query: HistoryQuery,
) -> Result<HistoryPage, HistoryError> {
    let limit = *query.limit.get_or_insert(LIMIT_DEFAULT);
    let mut merged = HistoryPage::default();

    for prefix in [
        layout::service_prefix(site, service),
        layout::secrets_prefix(site, service),
        layout::hook_key(site, service),
    ] {
        query.key = Some(prefix);
        let page = session.client.fetch_history(&query).await?;
        merged.more |= page.more;
        merged.caller = page.caller;
        merged.tracked = page.tracked;

        for change in page.changes {
            if let Some(known) = merged
                .changes
                .iter_mut()
                .find(|known| known.id == change.id)
            {
                known.key_count += change.key_count;
                known.keys.extend(change.keys);
                known.is_secret |= change.is_secret;
            } else {
                merged.changes.push(change);
            }
        }
    }

    merged.changes.sort_by_key(|change| Reverse(change.id));
    merged.more |= merged.changes.len() > limit;
    merged.changes.truncate(limit);
    Ok(merged)
}

fn list(
    session: &Session,
    page: &HistoryPage,
    key: Option<&str>,
    site: Option<&str>,
) -> Result<(), Exit> {
    let rows: Vec<_> = page
        .changes
        .iter()
        .map(|change| to_row(change, key, site))
        .collect();
    let text = if rows.is_empty() {
        format!(
            "no recorded change that {} may read\n",
            to_safe(&page.caller)
        )
    } else {
        let has_outcomes = page.changes.iter().any(|change| change.outcome.is_some());
        let outcome = if has_outcomes { "OUTCOME" } else { "" };
        table::aligned(["ID", "TIME", "BY", "KEYS", "MESSAGE", outcome], &rows)
    };

    session.output.print_result(&text, &json!(page))?;
    if page.more
        && let Some(last) = page.changes.last()
    {
        stderr::line(format_args!(
            "there are older changes: add --before {}",
            last.id
        ));
    }
    Ok(())
}

fn to_row(change: &HistoryEntry, key: Option<&str>, site: Option<&str>) -> [String; 6] {
    let start = key.map(|key| format!("{}/", key.trim_end_matches('/')));
    let names = change.keys.iter().take(NAMED_MAX).map(|diff| {
        if let Some(name) = site.and_then(|site| name_key(site, &diff.key.to_text())) {
            return to_safe(&name);
        }
        let short = (start.as_ref()).and_then(|start| diff.key.strip_prefix(start.as_bytes()));
        (change.api.unwrap_or_default()).label(&to_safe_line(short.unwrap_or(&diff.key)))
    });
    let mut names = Vec::from_iter(names);
    let mut named = NAMED_MAX;
    while site.is_some() && names.len() > 1 && names.join(", ").len() > SITE_KEYS_WIDTH {
        names.pop();
        named = names.len();
    }

    let names = names.join(", ");
    let keys = match change.key_count {
        0 => "-".to_owned(),
        count if count <= named => names,
        count => format!("{names} and {} more", count - named),
    };

    let (text, commit) = split_commit(change);
    let is_usual = matches!(change.action.as_str(), "apply" | "write");
    let action = (!is_usual).then(|| format_action(change));
    let parts = [
        action,
        commit.map(abbreviate_commit),
        text.lines().next().map(to_safe),
    ];
    let message = Vec::from_iter(parts.into_iter().flatten()).join(": ");

    [
        change.id.to_string(),
        format_time(change),
        format_caller(change),
        keys,
        message,
        name_outcome(change).unwrap_or_default(),
    ]
}

/// Returns a short description of a change's outcome, such as `failed, undone by 8`.
fn name_outcome(change: &HistoryEntry) -> Option<String> {
    let outcome = change.outcome.as_ref()?;
    let mut text = to_safe(&outcome.describe(&change.except_on));

    if let Some(undo) = change.undone_by {
        text += &format!(", undone by {undo}");
    } else if let ChangeOutcome::Superseded { by, .. } = outcome {
        text += &format!(" by {by}");
    }
    Some(text)
}

/// Formats the outcome of a change. After a failure, adds the suspected causes and why an automatic undo was declined.
fn format_outcome(change: &HistoryEntry) -> String {
    let mut lines = Vec::from_iter(name_outcome(change).map(|name| format!("outcome: {name}")));

    if let Some(ChangeOutcome::Failed { suspects, undo }) = &change.outcome {
        lines.extend(name_suspects(suspects));
        if let AutomaticUndo::Declined { reason } = undo {
            lines.push(format!(
                "not undone automatically, because {}",
                to_safe(reason)
            ));
        }
    }
    String::from_iter(lines.into_iter().map(|line| line + "\n")) + &format_hosts(change)
}

async fn show(session: &Session, id: u64, args: &HistoryArgs) -> Result<(), Exit> {
    let hides_values = args.no_values;
    let mut change = session.client.fetch_change(id).await?;
    if change.is_secret && args.secrets {
        change = session.client.fetch_secret_change(id).await?;
    }
    let site = find_site(&change);
    if let Some(site) = &site {
        add_public_values(session, site, &mut change).await?;
    }

    let mut text = format!(
        "change {id}: {}\ntime: {}\nby: {}\n",
        format_action(&change),
        format_time(&change),
        format_caller(&change)
    );
    match change.api {
        Some(Api::V2) => text += &format!("v2 index: {}\n", change.index),
        Some(Api::V3) => text += &format!("v3 revision: {}\n", change.index),
        None => {}
    }
    for line in change.message.iter().flat_map(|message| message.lines()) {
        text += &format!("message: {}\n", to_safe(line));
    }
    text += &match &site {
        Some(site) => name_keys(site, &format_outcome(&change)),
        None => format_outcome(&change),
    };

    let values = if hides_values {
        DiffValues::Hidden
    } else {
        DiffValues::Shown
    };
    for diff in &mut change.keys {
        text += &format_diff(site.as_deref(), diff, values);
        if diff.is_temporary {
            text += "  (got a TTL or a lease)\n";
        } else if diff.was_temporary {
            text += "  (became permanent)\n";
        }
        if hides_values {
            diff.before = None;
            diff.after = None;
        }
    }
    change.has_values &= !hides_values;

    if change.is_secret && !args.secrets {
        let subject = if site.is_some() {
            "the values with ?"
        } else {
            "the values"
        };
        text +=
            &format!("{subject} are secret; to see them: etcdctl history --show {id} --secrets\n");
    }
    if change.keys.iter().any(|diff| diff.is_restricted) {
        text += "the values with ? are shown only to those who may write their keys\n";
    }
    if change.is_partial {
        text += "not all keys and values are kept: they were too large, or have been erased\n";
    }

    let label = match change.undoes {
        Some(_) => "not restored",
        None => "an undo cannot restore",
    };
    text += &format_omissions(label, &change.not_restored);
    session.output.print_result(&text, &json!(change))
}

fn format_diff(site: Option<&str>, diff: &KeyDiff, values: DiffValues) -> String {
    if let Some(text) = site.and_then(|site| format_site_diff(site, diff, values)) {
        return text;
    }
    match (diff.before.as_deref(), diff.after.as_deref()) {
        (None, None) => format!("? {}\n", to_safe_line(&diff.key)),
        (before, after) => format_key_diff(&diff.key, before, after, values),
    }
}

fn format_action(change: &HistoryEntry) -> String {
    let undone = change.undoes.map(|id| format!("of {id}"));
    let object = [&change.subject, &change.file, &undone];
    match object.into_iter().find_map(Option::as_ref) {
        Some(object) => to_safe(&format!("{} {}", change.action, name_rollout(object))),
        None => to_safe(&change.action),
    }
}

fn format_caller(change: &HistoryEntry) -> String {
    match &change.claim {
        Some(claim) => to_safe(&format!("{} (claims {claim})", change.by)),
        None => to_safe(&change.by),
    }
}

fn format_time(change: &HistoryEntry) -> String {
    to_safe(&change.time.replace('T', " "))
}

fn label(tracked: &TrackedPrefix) -> String {
    to_safe(&tracked.api.label(&tracked.prefix))
}

fn to_safe(text: &str) -> String {
    to_safe_line(text.as_bytes())
}
