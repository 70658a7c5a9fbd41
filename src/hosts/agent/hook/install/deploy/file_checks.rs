//! Checks new files. A check with `{{path}}` runs before its file is installed. Every other check
//! runs with all files in place.

use std::path::Path;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_base::util::digest::digest;
use oxetcd_fleet::report::TurnStep;
use oxetcd_hookfile::schema::script::to_shell_text;
use oxetcd_hookfile::schema::template::Check;

use super::{Applier, ApplyError, StagedChange, in_thread};
use crate::hook::output::{NewFile, write_new};
use crate::hook::plan::state::FilePlan;
use crate::hook::process::command::{CommandSpec, Outcome};
use crate::hook::record::lock_file::Lock;
use crate::hook::render::prepare::Prepared;

/// The maximum wait for the lock that serializes hooks whose `check` runs the same program. After
/// this time, a hook proceeds without the lock, to avoid a deadlock.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);

/// The extra delay in `lock_service` after it has waited for another hook to release the lock.
///
/// The service could still be reloading, because the other hook's command can return right after
/// sending a reload signal. Without the delay, that reload could read this hook's new files before
/// they are checked.
const RELOAD_GRACE: Duration = Duration::from_secs(1);

impl Applier {
    /// Validates each file in `new` with its `check`, if that has `{{path}}`.
    pub(crate) async fn check_each(&self, new: &[NewFile]) -> Result<(), ApplyError> {
        for file in new {
            let plan = self.plan.find_exact_item(&file.dest);
            let Some(FilePlan {
                check: Some(check),
                check_dir,
                ..
            }) = plan
            else {
                continue;
            };
            if !check.names_path() {
                continue;
            }

            let failed = |error| ApplyError::Write(file.error(error));
            let checked = file.begin_check(check_dir.as_deref()).map_err(failed)?;
            self.check_file(&file.dest, check, &checked.path).await?;
            file.end_check(checked).map_err(failed)?;
        }
        Ok(())
    }

    /// Writes the new files beside the old ones, and runs their checks.
    pub(crate) async fn check_version(
        &self,
        prepared: Prepared,
    ) -> Result<StagedChange, ApplyError> {
        if !self.plan.is_untried(&self.record) {
            return self.write_and_check(prepared).await;
        }

        // The hook has a new definition that has not succeeded on this host yet. Its checks might
        // be different, so run them on copies of the unchanged files too.
        let mut files = prepared.files.clone().unwrap_or_default();
        let change = self.write_and_check(prepared).await?;
        files.retain(|file| {
            let item = self.plan.find_exact_item(&file.dest);
            let has_check = item.is_some_and(|item| item.check.is_some());
            has_check && change.new.iter().all(|new| new.dest != file.dest)
        });

        let copies: Vec<NewFile> = in_thread(move || files.iter().map(write_new).collect()).await?;
        Box::pin(self.check_each(&copies)).await?;
        Ok(change)
    }

    /// Runs the `check` of the file `dest` on `path`.
    async fn check_file(&self, dest: &Path, check: &Check, path: &Path) -> Result<(), ApplyError> {
        let result = self.run_check(self.plan.to_file_check(check, path)).await;
        result.map_err(|outcome| ApplyError::Check(dest.display().to_string(), outcome))
    }

    /// Runs all checks without `{{path}}` against the files already on disk.
    pub(crate) async fn check_in_place(&self) -> Result<(), ApplyError> {
        let files = Vec::from_iter(self.plan.list_checked_in_place());
        self.run_checks_in_place(&files, self.plan.hook_check())
            .await
    }

    async fn run_checks_in_place(
        &self,
        files: &[(&Path, &Check)],
        hook_check: Option<CommandSpec>,
    ) -> Result<(), ApplyError> {
        for &(dest, check) in files {
            self.check_file(dest, check, dest).await?;
        }
        if let Some(check) = hook_check {
            let result = self.run_check(check).await;
            result.map_err(|outcome| self.to_check_error(outcome))?;
        }
        Ok(())
    }

    /// Installs the new files provisionally, and runs the checks that need them in place. The hook's
    /// `check` runs only if its command is due, and a file's `check` only if that file or the hook's
    /// definition is new. Does nothing if the checks have already passed.
    ///
    /// The old files are restored if a check fails. They are also restored if `change` is dropped
    /// without a call to [`Applier::replace`].
    pub(crate) async fn check_together(&self, change: &mut StagedChange) -> Result<(), ApplyError> {
        match &change.installed {
            Some(installed) if installed.is_intact() => return Ok(()),
            // Postpone the change, because a new file was modified after its check. For example,
            // the running service may have saved its old settings over the file.
            Some(_) => {
                let reason = "another program has changed a new file after its check";
                return Err(ApplyError::Postponed(reason.to_owned()));
            }
            None => {}
        }

        let is_command_due = change.needs_command() || self.record.is_command_pending;
        let hook_check = if is_command_due {
            self.plan.hook_check()
        } else {
            None
        };

        let mut files = Vec::from_iter(self.plan.list_checked_in_place());
        if !self.plan.is_untried(&self.record) {
            files.retain(|(dest, _)| change.new.iter().any(|new| new.dest == *dest));
        }
        if files.is_empty() && hook_check.is_none() {
            return Ok(());
        }

        change.service_lock = self.lock_service().await?;
        let mut installed = change.install_provisionally(&self.plan).await?;

        let Err(failure) = Box::pin(self.run_checks_in_place(&files, hook_check)).await else {
            installed.mark_passed();
            change.installed = Some(installed);
            return Ok(());
        };

        if let Err(error) = in_thread(move || installed.revert()).await {
            if let ApplyError::Check(_, outcome) | ApplyError::HookCheck(outcome) = &failure {
                self.log(&format!("the check of the new files {outcome}"));
            }
            return Err(error);
        }
        Err(failure)
    }

    fn to_check_error(&self, outcome: Outcome) -> ApplyError {
        if self.plan.hook.has_files() {
            ApplyError::HookCheck(outcome)
        } else {
            ApplyError::CheckWithoutFiles(outcome)
        }
    }

    async fn run_check(&self, spec: CommandSpec) -> Result<(), Outcome> {
        self.runner.output.begin_step(TurnStep::Check);
        self.runner.output.take();
        self.runner.run(spec).await
    }

    /// Takes an exclusive lock that serializes all hooks whose `check` runs the same program, such
    /// as `nginx`.
    ///
    /// New files are installed before they are checked. Without the lock, another hook could make
    /// that program load the unchecked files.
    pub(crate) async fn lock_service(&self) -> Result<Option<Lock>, ApplyError> {
        let first_file = self.plan.list_checked_in_place().next();
        let file_check = first_file.map(|(_, check)| check.command(""));
        let Some(check) = self.plan.hook.files.check.clone().or(file_check) else {
            return Ok(None);
        };

        let program = digest([find_program(&check).as_bytes()]);
        let path = self
            .plan
            .state
            .with_file_name(format!(".{program:.16}.check"));
        if let Ok(lock) = Lock::take(&path) {
            return Ok(Some(lock));
        }

        let waited = timeout(LOCK_WAIT_MAX, self.runner.lock(&path)).await;
        let lock = waited.unwrap_or(Ok(None))?;
        if lock.is_some() {
            sleep(RELOAD_GRACE).await;
        }
        Ok(lock)
    }
}

/// Returns the file name of the program that a command runs. For a shell command line, uses the
/// line's first word.
fn find_program(words: &[String]) -> &str {
    let start = to_shell_text(words).or(words.first().map(String::as_str));
    let path = start.and_then(|text| text.split_whitespace().next());
    path.and_then(|path| path.rsplit('/').next())
        .unwrap_or_default()
}
