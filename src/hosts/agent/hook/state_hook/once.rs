//! Implements `etcdctl hook write`, which writes a hook's files once, before the service that reads
//! them starts.
//!
//! Only the process that has locked the hook's state file may write the files. If
//! `etcd-hooks.service` holds that lock, `hook write` waits until the files have been written.
//!
//! `hook write` does not wait for the hook's command. That could deadlock, because the command may
//! be restarting the unit that called `hook write`.

use std::fmt::Display;
use std::fs::TryLockError;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use oxetcd_base::util::file_lock::FileLock;
use oxetcd_client::Client;
use oxetcd_fleet::rollout::{Gap, ListedRollout, Phase, View};
use oxetcd_hookfile::render::PrepareError;
use oxetcd_hookfile::schema::directory::PrintLine;
use oxetcd_rollout::host::Progress;
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::Warnings;

use crate::hook::install::deploy::{Applier, ApplyError};
use crate::hook::keys::state::read_parts;
use crate::hook::output::{NEW, to_temporary};
use crate::hook::plan::state::StatePlan;
use crate::hook::process::shutdown::Shutdown;
use crate::hook::record::backup;
use crate::hook::record::claim::claim;
use crate::hook::record::error::StateError;
use crate::hook::record::good::FileSet;
use crate::hook::record::inheritance::inherit_pending_command;
use crate::hook::record::lock_file;
use crate::hook::record::registration::to_group;
use crate::hook::record::state_file::{RecordFile, RenderRecord};
use crate::hook::record::unchecked::has_unchecked_files;
use crate::hook::render::empty_source::wait_for_sources;
use crate::hook::render::prepare::{Prepared, look_up_host, prepare};
use crate::hook::status;
use crate::saved_file;

/// The pause between two attempts to write the files.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The delay before `lock_gate` retries a file lock that is already held.
const GATE_PAUSE: Duration = Duration::from_millis(50);

/// The reason why a hook's files were not written.
#[derive(Debug, thiserror::Error)]
pub enum OnceError {
    /// A temporary obstacle, such as an outage or a halted rollout. Files that the hook has written before stay usable.
    #[error("{0}")]
    Blocked(String),
    /// A failure caused by a template, a `check` command or a problem on this host.
    #[error("{0}")]
    Failed(String),
}

impl OnceError {
    fn blocked(cause: impl Display) -> Self {
        Self::Blocked(cause.to_string())
    }

    fn failed(cause: impl Display) -> Self {
        Self::Failed(cause.to_string())
    }
}

impl From<ApplyError> for OnceError {
    fn from(error: ApplyError) -> Self {
        if matches!(error, ApplyError::Held(_)) {
            Self::blocked(error)
        } else {
            Self::failed(error)
        }
    }
}

/// Writes a hook's files for `etcdctl hook write`, without running the hook's command. If a file
/// changes, marks the command as pending, so that the hook service runs it later.
///
/// A temporary obstacle, such as an outage or a halted rollout, may prevent the write. The call
/// then succeeds if usable files already exist, and otherwise retries until `deadline`.
///
/// # Errors
///
/// - [`OnceError::Blocked`]: the files are still missing at the deadline.
/// - [`OnceError::Failed`]: a template, a check or this host is at fault. This is not retried.
pub async fn write_once(
    plan: StatePlan,
    client: &Arc<Client>,
    deadline: Instant,
    shutdown: &Shutdown,
    print: PrintLine,
) -> Result<(), OnceError> {
    let plan = Arc::new(plan);
    let mut last_cause = String::new();

    loop {
        let cause = match Box::pin(try_write(&plan, client, shutdown, print)).await {
            Err(OnceError::Blocked(cause)) => cause,
            done => return done,
        };

        // Stop waiting if usable files already exist, because the service can start with them. Also
        // accept the files of the hook's previous definition: if the output paths were edited, the
        // service uses the old paths until this host gets its turn.
        if has_usable_files(&plan) || plan.previous.as_deref().is_some_and(has_usable_files) {
            print(
                Some(&plan.name),
                &format!("keeping the present files: {cause}"),
            );
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(OnceError::Blocked(cause));
        }
        if cause != last_cause {
            print(Some(&plan.name), &format!("waiting for the files: {cause}"));
            last_cause = cause;
        }

        tokio::select! {
            () = sleep(RETRY_PAUSE) => {}
            () = shutdown.requested() => return Err(OnceError::Blocked(last_cause)),
        }
    }
}

/// Waits until no `etcdctl hook write` is working on this hook, and locks out new ones until the
/// returned guard is dropped.
///
/// The hook service calls this at startup. It would otherwise fail if it found the hook's state
/// file locked by `hook write`.
pub(crate) async fn lock_gate(plan: &StatePlan) -> Result<FileLock, StateError> {
    let path = plan.state.with_file_name(format!(".{}.gate", plan.name));
    loop {
        match lock_file::lock(&path) {
            Ok(gate) => return Ok(gate),
            Err(TryLockError::WouldBlock) => sleep(GATE_PAUSE).await,
            Err(TryLockError::Error(error)) => return Err(StateError::Lock(path, error)),
        }
    }
}

async fn try_write(
    plan: &Arc<StatePlan>,
    client: &Arc<Client>,
    shutdown: &Shutdown,
    print: PrintLine,
) -> Result<(), OnceError> {
    let _gate = lock_gate(plan).await.map_err(OnceError::failed)?;
    let (file, mut record) = match RecordFile::open(&plan.state, &plan.subject.label()) {
        Ok(opened) => opened,
        Err(StateError::InUse(_)) => return Err(OnceError::Blocked(describe_service(plan))),
        Err(error) => return Err(OnceError::failed(error)),
    };
    record.adapt(plan).map_err(OnceError::failed)?;

    inherit_pending_command(plan, &file, &mut record).map_err(OnceError::failed)?;
    let _claims = claim(plan).map_err(OnceError::failed)?;
    for line in backup::clear_directories(plan, &record) {
        print(Some(&plan.name), &line);
    }

    let stage = shutdown.stage.clone();
    let mut applier = Applier::new(Arc::clone(plan), client.clone(), file, record, stage, print);
    applier.runner.context.clear();

    if plan.must_prepare(&applier.record) {
        if applier.record.has_never_passed() || plan.lacks_owner {
            return Err(OnceError::blocked(
                "only etcd-hooks.service runs the hook's `prepare`, and it is not running",
            ));
        }
        return restore_lost_files(&mut applier).await;
    }

    // Only `etcd-hooks.service` can take a turn, or try a failed release again.
    let needs_turn = plan.at_once.is_some() && !is_first_run(&applier);
    if needs_turn || plan.rolls_back && applier.record.has_failed() {
        return write_passed_release(&mut applier).await;
    }

    let prepared = render(&mut applier).await?;
    if plan.at_once.is_some() && client.is_at_oxetcd() {
        check_rollout(&applier, &prepared).await?;
    }
    install(&mut applier, prepared).await
}

/// Returns whether this is the hook's first run on this host: its state file records no earlier
/// change, and all its output files are missing.
fn is_first_run(applier: &Applier) -> bool {
    let record = &applier.record;
    let has_acted = !record.has_never_passed()
        || record.had_other_key
        || !matches!(record.progress, None | Some(Progress::Settled));
    !has_acted && applier.plan.lacks_all_files()
}

/// Writes the release that last passed here with the present expiring keys, as the hook service
/// does while a newer release is held back. Falls back to the last good files.
async fn write_passed_release(applier: &mut Applier) -> Result<(), OnceError> {
    let Applier { plan, record, .. } = &*applier;
    let is_unfinished = matches!(
        record.progress,
        Some(Progress::Changing(_) | Progress::Failed { .. })
    );
    let is_left_to_service = is_unfinished && has_usable_files(plan);
    let can_refresh = plan.refreshes() && record.ledger.passed.is_some() && !is_left_to_service;

    if can_refresh
        && let Ok(latest) = render(applier).await
        && Box::pin(refresh(applier, &latest)).await.is_ok()
    {
        return Ok(());
    }
    restore_lost_files(applier).await
}

async fn refresh(applier: &mut Applier, latest: &Prepared) -> Result<(), OnceError> {
    let plan = applier.to_passed_plan();
    let refreshed = applier.render_passed_release(latest).await?;

    let present_plan = std::mem::replace(&mut applier.plan, plan);
    let installed = install(applier, refreshed).await;
    applier.plan = present_plan;
    installed?;

    // Make the hook service run the command in a refresh, because it may get no turn.
    if applier.record.is_command_pending {
        applier.record.ledger.has_untried_facts = true;
        applier.save().await?;
    }
    Ok(())
}

/// Restores the last good files if they are missing. For example, files in `/run` are lost at each
/// reboot.
async fn restore_lost_files(applier: &mut Applier) -> Result<(), OnceError> {
    let needs_service = OnceError::blocked(
        "only etcd-hooks.service can change the hook's files now, and it is not running",
    );
    if applier.record.has_never_passed() || has_usable_files(&applier.plan) {
        return Err(needs_service);
    }

    if applier.plan.rolls_back && applier.lacks_good_files().await {
        let latest = render(applier).await.ok();
        Box::pin(applier.renew_good_files(latest.as_ref())).await?;
        applier.record.is_command_pending = true;
        applier.save().await?;
        return Ok(applier.restore().await?);
    }

    // There is no saved copy of the missing output files, so render them from the current keys.
    let prepared = render(applier).await?;
    let is_settled = matches!(applier.record.progress, None | Some(Progress::Settled));
    let is_unchanged = prepared.files.as_ref().is_ok_and(|files| {
        files
            .iter()
            .all(|file| applier.record.files.get(&file.dest) == Some(&file.content.to_digest()))
    });
    // Only recreate what the hook last wrote, and leave real changes to `etcd-hooks.service`. So
    // refuse if the rendered files differ, or if an earlier change has failed or is unfinished.
    if !is_settled || !is_unchanged {
        return Err(needs_service);
    }
    install(applier, prepared).await
}

/// Reads the current keys from the cluster, and renders the hook's templates.
async fn render(applier: &mut Applier) -> Result<Prepared, OnceError> {
    let Applier { plan, client, .. } = &*applier;
    let subjects = plan.watched_subjects();

    let mut warnings = Warnings::default();
    let parts = read_parts(client, &subjects, 0, &[], &mut warnings).await;
    let parts =
        parts.map_err(|error| OnceError::Blocked(format!("cannot read the keys: {error}")))?;
    for (part, subject) in parts.iter().zip(&subjects) {
        if let Some(warning) = part.coverage.describe(subject) {
            applier.log(&format!("warning: {warning}"));
        }
    }

    let tree = Arc::new(Tree::join(parts));
    if plan.is_outdated_in(&tree) {
        return Err(OnceError::blocked(
            "the hook has changed in the cluster, and only etcd-hooks.service takes the new version",
        ));
    }

    look_up_host(plan, &tree, client)
        .await
        .map_err(OnceError::blocked)?;
    let mut prepared = prepare(Arc::clone(plan), Arc::clone(&tree), Ok(())).await;
    while wait_for_sources(plan, &prepared, applier.print).await {
        prepared = prepare(Arc::clone(plan), Arc::clone(&tree), Ok(())).await;
    }
    Box::pin(prepared.consult(plan, &tree, client)).await;
    if let Err(error) = &prepared.files
        && matches!(**error, PrepareError::Lost(_))
    {
        return Err(OnceError::blocked(error));
    }

    prepared.record(plan, &tree).map_err(|error| {
        OnceError::Failed(format!(
            "cannot record the keys in the state directory: {error}"
        ))
    })?;
    if let Some(hold) = &prepared.hold {
        return Err(OnceError::Blocked(hold.describe()));
    }
    prepared.warnings.extend(warnings.all().iter().cloned());
    Box::pin(applier.follow_facts(&prepared)).await;
    Ok(prepared)
}

/// Checks that the hook's first run on this host may write the files in `prepared` without a
/// rollout turn. Fails if, for example, the rollout is halted or paused.
async fn check_rollout(applier: &Applier, prepared: &Prepared) -> Result<(), OnceError> {
    // Refuse if the user lacks permission to read some of the hook's keys. The cluster hides the
    // rollout from that user, so the rollout's state cannot be checked.
    if prepared.is_partial || matches!(prepared.gap, Some(Gap::Below | Gap::Stale)) {
        return Err(OnceError::blocked(
            "the user may read only a part of the keys, so the state of the rollout is unknown; start etcd-hooks.service",
        ));
    }

    let overview = applier.client.fetch_rollouts().await;
    let overview = overview.map_err(OnceError::blocked)?;
    let group = to_group(&applier.plan.name, &applier.plan.subject);
    let rollout = overview
        .rollouts
        .iter()
        .find(|listed| listed.group == group);

    match rollout.and_then(|rollout| find_obstacle(rollout, &prepared.state)) {
        Some(obstacle) => Err(OnceError::Blocked(format!(
            "{obstacle}; see etcdctl rollout status, or start etcd-hooks.service"
        ))),
        None => Ok(()),
    }
}

/// Returns why a newly added host must wait for a turn, or `None` if it may apply the keys right
/// away. `state` is the digest of the keys.
fn find_obstacle(rollout: &ListedRollout, state: &str) -> Option<&'static str> {
    if rollout.halt.is_some() {
        return Some("the rollout is halted");
    }
    if rollout.paused_at.is_some() {
        return Some("the rollout is paused");
    }

    let to_view = |state: &str| View {
        state: state.to_owned(),
        ..View::default()
    };
    let is_applied = rollout.hosts.iter().all(|host| {
        host.phase == Phase::Applied && to_view(&host.state).has_values_of(&to_view(state))
    });
    if is_applied {
        None
    } else {
        Some("not all hosts of the rollout have applied the present keys")
    }
}

/// Validates the newly rendered files with the hook's checks, and installs them. If any file
/// changes, marks the hook's command as pending, without running it.
async fn install(applier: &mut Applier, prepared: Prepared) -> Result<(), OnceError> {
    for warning in &prepared.warnings {
        applier.log(&format!("warning: {warning}"));
    }

    applier.runner.output.learn_secrets(&prepared.secrets);
    applier.refresh_context();
    let mut change = applier.write_and_check(prepared).await?;
    applier.replace(&mut change).await?;
    change.wait_until_durable().await?;
    applier.save().await?;

    applier.log_written(&change);
    Ok(())
}

/// Returns whether the files that the hook last wrote or restored are in place. The caller need not
/// hold the lock on the hook's state file.
fn has_usable_files(plan: &StatePlan) -> bool {
    if has_unchecked_files(plan) {
        return false;
    }

    let record: RenderRecord = saved_file::peek(&plan.state).unwrap_or_default();

    // After a failed change, do not require the files that the change added, because a rollback
    // deletes them. A service that runs `hook write` in `ExecStartPre` would wait for those files,
    // so the rollback could not restart it.
    let has_rolled_back = plan.rolls_back && record.has_failed();
    if has_rolled_back && !plan.has_lost_volatile_files(&record) && has_good_files(plan, &record) {
        return true;
    }

    // Require a file to exist only if the hook has written it before. The file of a newly added
    // template may be missing until the hook gets its rollout turn.
    let mut dests = plan
        .files
        .iter()
        .filter(|file| !file.is_absent())
        .map(|file| &file.dest);
    let exists = |dest: &PathBuf| dest.symlink_metadata().is_ok();
    let written: Vec<&PathBuf> = dests
        .clone()
        .filter(|dest| record.files.contains_key(*dest))
        .collect();
    if written.is_empty() {
        // The state file lists no output files yet, so infer whether they were written. The hook
        // sets `is_command_pending` just before it renames its temporary files into place. If that
        // flag is set and no temporary file is left, the renames are complete.
        let is_replaced = |dest: &PathBuf| exists(dest) && !to_temporary(dest, NEW).exists();
        let only_removes = dests.clone().next().is_none() && !record.has_never_passed();
        only_removes || record.is_command_pending && dests.all(is_replaced)
    } else {
        written.iter().all(|dest| exists(dest))
    }
}

fn has_good_files(plan: &StatePlan, record: &RenderRecord) -> bool {
    match (FileSet::load(plan, record), FileSet::capture(plan)) {
        (Ok(good), Ok(present)) => good.is_within(&present),
        (Err(_), _) | (_, Err(_)) => false,
    }
}

/// Returns the message that `etcdctl hook write` shows if it cannot write the files because the
/// hook service is running. Appends the hook's status detail, such as why it is waiting.
fn describe_service(plan: &StatePlan) -> String {
    let status = status::read(&plan.state.with_extension("status"));
    let mut status = status.unwrap_or_default();
    status.running_since = None;

    match status.detail(status::now()).as_str() {
        "" => String::from("the hook service manages them"),
        detail => format!("the hook service manages them ({detail})"),
    }
}
