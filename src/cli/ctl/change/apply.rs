//! `etcdctl apply`: makes the cluster's keys match a keys file, in one change.

use std::time::Duration;

use clap::{ArgMatches, Args, Command, CommandFactory, Parser};
use serde_json::json;
use tokio::time::timeout;

use oxetcd_base::access::site_layout::{FILE_LABEL, parse_assignments_key};
use oxetcd_base::util::plural::counted;
use oxetcd_fleet::history::{AppliedChange, ApplyRequest, KeyDiff, PlannedChange};

use super::ChangeFlags;
use super::awaited::{Awaited, WaitSubject, list_changed_keys, repeat_value};
use super::check::{CheckedChange, check_change};
use super::file::{KeysFileFlags, LoadedKeys};
use super::file_checkout::OlderCheckout;
use super::first::check_first;
use super::key_write::check_support;
use super::own_host::refuse_unseen_hook;
use super::queue::QueueWait;
use super::write::PendingWrite;
use crate::frame::args;
use crate::frame::open_cluster::{self, ALLOW_OPEN};
use crate::frame::session::{self, Session};
use crate::frame::terminal::diff::to_safe_line;
use crate::wait::applied_file::{AppliedFile, name_input};
use crate::wait::change::ChangeWait;
use crate::wait::change::interruption::explain_interruptions;
use crate::wait::change::report::ChangeReport;
use crate::wait::explain::RESPONSE_TIMEOUT;
use crate::wait::progress::print_progress;
use crate::{Exit, GlobalOptions};

const FILE_HELP: &str = "\
Examples:
  etcdctl apply
  etcdctl apply keys.yaml -m 'Move to 8081' --undo-on-failure
  sops -d secrets.sops.yaml | etcdctl apply --secrets -

For a site, it shows the plan and asks on a terminal. --wait and --undo-on-failure are then always on.

A keys file lists all keys below its prefixes:

  api: v2                          # or v3
  keys:
    /config/app:                   # this file owns everything below
      port: 8081
      app.conf: !file app.conf.j2  # relative to this file
      www: !dir www                # one key for each file

Other keys below a prefix are removed, unless they are hidden or have a TTL or a lease. The first apply of a file refuses \
to remove any. A scalar is stored as it is typed, \
and a list as JSON. With --wait, it exits with 5 if a hook fails, a value of the file is reverted or the time is over, also after an undo. \
A top-level `secret: true` acts as --no-values, and hides the values in the history too.";

pub(super) const UNDO_HELP: &str = "If a host fails, restore the old values, unless another change may be the cause. \
     Waits first for open changes of the same hooks. Implies --wait.";

pub(super) const NOW_HELP: &str =
    "Do not wait for open changes, as for a repair. An automatic undo may then be impossible.";

#[derive(Parser)]
#[command(name = "apply", about = "Apply a site, or make prefixes equal to a keys file, in one change.", after_help = FILE_HELP)]
struct ApplyFlags {
    #[command(flatten)]
    input: KeysFileFlags,
    #[command(flatten)]
    job: JobFlags,
    #[arg(
        long,
        help = "Let a keys file remove keys from a prefix that it has not owned so far."
    )]
    take_over: bool,
    #[arg(
        long,
        value_name = "HOST",
        help = "Make this host the first healthy one to try the change, in each hook that takes turns."
    )]
    first: Option<String>,
}

// The flags that say how to write and await a change. This is not a doc comment, because clap would show that as help text.
#[derive(Args)]
pub(super) struct JobFlags {
    #[command(flatten)]
    pub(crate) change: ChangeFlags,
    #[arg(long, help = UNDO_HELP)]
    pub(crate) undo_on_failure: bool,
    #[arg(long, help = NOW_HELP)]
    pub(crate) now: bool,
}

/// A change that was written, with what the job had found out before the write.
struct WrittenChange {
    change: AppliedChange,
    checked: CheckedChange,
    awaited: Option<Awaited>,
}

pub(crate) fn command() -> Command {
    ApplyFlags::command().arg(open_cluster::flag())
}

/// Applies a keys file and, with `--wait`, waits for the hooks that watch its keys.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let ApplyFlags {
        input,
        job,
        take_over,
        first,
    } = args::parse(matches)?;
    let mut keys = input.load(global)?;
    keys.takes_over = take_over;
    keys.allows_open = matches.get_flag(ALLOW_OPEN);
    keys.first = first;
    run_job(global, job, keys)
}

/// Applies a keys file, or the write of a command.
pub(super) fn run_job(
    global: &GlobalOptions,
    mut flags: JobFlags,
    mut keys: LoadedKeys<'_>,
) -> Result<(), Exit> {
    flags.change.wait |= flags.undo_on_failure;
    let (mut global, limit) = flags.change.split_timeout(global);
    global.hides_values = keys.hides_values();

    let mut report = ChangeReport::new(global.output);
    explain_interruptions(global.output);
    let outcome = session::run_v3(&global, async |session| {
        apply(session, &flags, &mut keys, limit, &mut report).await
    });
    report.finish(outcome)
}

async fn apply(
    session: &Session,
    flags: &JobFlags,
    keys: &mut LoadedKeys<'_>,
    limit: Option<Duration>,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    if keys.is_secret() {
        // An unsupported cluster might show the values in its history.
        session.client.check_cluster_support().await?;
        if !keys.allows_open {
            open_cluster::refuse(session, "these secrets").await?;
        }
    }

    if keys.find_own_request().is_some() {
        Box::pin(check_support(session)).await?;
    }

    let mut queue = QueueWait::new(flags.now, limit);
    let written = loop {
        let attempt = try_write(session, flags, keys, &mut queue, report);
        if let Some(written) = Box::pin(attempt).await.transpose() {
            break written;
        }
        let noun = name_input(&keys.wanted);
        print_progress(session, &format!("comparing the {noun} again"));
        report.clear();
    };
    queue
        .leave(session, keys.wanted.api, &keys.wanted.list_roots())
        .await;

    let WrittenChange {
        change,
        mut checked,
        awaited,
    } = written?;
    let Some(awaited) = &awaited else {
        return report_change(keys, &change, report);
    };

    let wanted = &keys.wanted;
    let session = &session.with_secrecy(checked.plan.is_secret);
    let index = match wanted.keys.as_slice() {
        [(key, value)] if is_repetition(keys, &change, awaited) => {
            let index = repeat_value(session, wanted.api, key, value.0.clone()).await?;
            report.add_json("change", json!(AppliedChange { index, ..change }));
            index
        }
        _ => {
            report_change(keys, &change, report)?;
            change.index
        }
    };

    let file = AppliedFile {
        session,
        wanted,
        plan: &checked.plan,
        index: change.index,
        is_site: false,
    };
    let following = Box::pin(async {
        let Some(hooks) = &awaited.state_hooks else {
            return Ok(());
        };
        let mut wait = ChangeWait {
            session,
            hooks,
            verb: queue.to_verb(flags.undo_on_failure),
            change: &change,
            file: Some(&file),
            limit,
            report: &mut *report,
        };
        wait.follow(queue.deadline()).await
    });

    let (result, events) = tokio::join!(
        checked.unused.guard_wait(session, following),
        awaited.follow_events(session, index, queue.deadline())
    );
    let result = awaited.conclude(session, result, events, report);
    if awaited.state_hooks.is_none() {
        return result;
    }

    // Print any template warnings that have appeared since the change was applied. Use a timeout,
    // because the cluster may have stopped responding while this command waited for the hosts.
    let _ = timeout(RESPONSE_TIMEOUT, checked.warnings.print_new(session, keys)).await;
    result
}

/// Returns whether a single key has kept its value, although the user wants its event hooks to run.
fn is_repetition(keys: &LoadedKeys<'_>, change: &AppliedChange, awaited: &Awaited) -> bool {
    let is_left_out = keys.find_own_request().is_none() && change.id.is_none();
    keys.wanted.single_key().is_some() && is_left_out && awaited.events.has_hooks
}

fn report_change(
    keys: &LoadedKeys<'_>,
    change: &AppliedChange,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    if change.id.is_none() && keys.find_own_request().is_some() {
        let text = "done; no permanent key has changed, so the history records nothing\n";
        return report.add("change", text, json!(change));
    }
    report.add_change("change", change, None)
}

/// Compares the file with the keys, checks the difference, and writes it. Returns `None` if the
/// comparison must be repeated, because the job has waited for a new hook or in the queue, or another job went first.
async fn try_write(
    session: &Session,
    flags: &JobFlags,
    keys: &mut LoadedKeys<'_>,
    queue: &mut QueueWait,
    report: &mut ChangeReport,
) -> Result<Option<WrittenChange>, Exit> {
    let checked = check_change(session, keys, report).await?;
    let wanted = &keys.wanted;
    let session = &session.with_secrecy(checked.plan.is_secret);

    keys.check_commit(session, &checked.plan, OlderCheckout::Refuse)
        .await?;
    if keys.is_file() {
        refuse_removal_from_site(&checked.plan)?;
    }
    if !keys.takes_over {
        refuse_foreign_removals(&checked.plan)?;
    }

    if flags.undo_on_failure && !keys.is_file() {
        refuse_irreversible(&checked.plan)?;
    }

    if let Some(host) = &keys.first
        && !checked.plan.keys.is_empty()
    {
        let changed = list_changed_keys(&checked.plan.keys);
        Box::pin(check_first(session, wanted.api, changed, host)).await?;
    }

    let mut awaited = None;
    if flags.change.wait {
        let roots = wanted.list_roots();
        if roots.is_empty() {
            return Err(Exit::refused(
                "nothing was changed, because the command writes no key, and so has no hook to wait for",
            ));
        }
        Box::pin(refuse_unseen_hook(session, wanted.api, &roots)).await?;
        let subject = WaitSubject {
            api: wanted.api,
            roots: &roots,
            keys: match wanted.single_key() {
                Some(key) => vec![key.to_owned()],
                None => list_changed_keys(&checked.plan.keys),
            },
            is_single_key: wanted.single_key().is_some(),
        };
        let hooks = Box::pin(subject.find_hooks(session)).await?;
        if hooks.are_new {
            return Ok(None);
        }
        awaited = Some(hooks);
    }

    // Only a state hook can cause an undo.
    let has_state_hooks = awaited
        .as_ref()
        .is_some_and(|hooks| hooks.state_hooks.is_some());
    let is_guarded = flags.undo_on_failure && has_state_hooks;
    let request = ApplyRequest {
        wanted: wanted.clone(),
        expect: Some(checked.plan.state.clone()),
        message: keys.add_commit(flags.change.message.as_deref().unwrap_or_default()),
        undo_on_failure: is_guarded,
        secret: keys.is_secret() && keys.is_file(),
        first: keys.first.clone(),
        ..ApplyRequest::default()
    };

    keys.mark_secrets(session).await?;
    let write = PendingWrite {
        request,
        plan: &checked.plan,
        watched: &checked.watched,
        own_request: keys.find_own_request(),
    };
    let sent = write
        .send(session, queue, report, |error| keys.explain(error))
        .await?;
    Ok(sent.map(|change| WrittenChange {
        change,
        checked,
        awaited,
    }))
}

/// Fails if the cluster could not undo the write of a command, because it restores only permanent values.
fn refuse_irreversible(plan: &PlannedChange) -> Result<(), Exit> {
    let was_permanent = |diff: &KeyDiff| diff.before.is_some() && !diff.was_temporary;
    let is_permanent = |diff: &KeyDiff| diff.after.is_some() && !diff.is_temporary;
    let mut diffs = plan.keys.iter();

    let reason = if diffs
        .clone()
        .any(|diff| diff.was_temporary && is_permanent(diff))
    {
        "the key has a TTL or a lease, which an undo could not restore"
    } else if !plan.keys.is_empty() && !diffs.any(|diff| was_permanent(diff) || is_permanent(diff))
    {
        "the write changes only keys with a TTL or a lease, which are never undone"
    } else {
        return Ok(());
    };
    Err(Exit::refused(format!(
        "{reason}, so nothing was changed: use --wait instead of --undo-on-failure"
    )))
}

/// Fails if a keys file would remove what a site has applied, because the hosts would then retire those services.
fn refuse_removal_from_site(plan: &PlannedChange) -> Result<(), Exit> {
    let removed = plan.keys.iter().filter(|diff| diff.after.is_none());
    let mut sites = removed.filter_map(|diff| {
        // The history knows no owner of a site that was imported.
        let by_owner = diff
            .other_file
            .as_ref()
            .and_then(|file| file.strip_prefix(FILE_LABEL));
        by_owner.or_else(|| parse_assignments_key(str::from_utf8(&diff.key).ok()?))
    });

    match sites.next() {
        Some(site) => Err(Exit::refused(format!(
            "nothing was changed, because this file would remove keys of the site {}, whose hosts would retire its \
             services; give the file another prefix. To remove a service, take it out of the site, and apply that",
            to_safe_line(site.as_bytes())
        ))),
        None => Ok(()),
    }
}

/// Fails if a keys file would remove keys that were there before it owned their prefix.
fn refuse_foreign_removals(plan: &PlannedChange) -> Result<(), Exit> {
    let keys = &plan.foreign_removals;
    match keys.first() {
        Some(first) => Err(Exit::refused(format!(
            "nothing was changed, because this file would remove {} from a prefix that it does not own yet ({}{}); \
             add the keys to the file, as etcdctl export --format keys prints them, or pass --take-over to remove them",
            counted(keys.len(), "key", "keys"),
            to_safe_line(first),
            if keys.len() > 1 { ", ..." } else { "" },
        ))),
        None => Ok(()),
    }
}
