//! Applies a service's files in `sysusers.d`, `tmpfiles.d` and `sysctl.d`, with the programs that
//! read them at boot.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use oxetcd_hookfile::schema::site::SystemFile;
use oxetcd_hookfile::wanted::{Content, Rendered};

use super::sysctl::OriginalValues;
use crate::hook::install::deploy::runner::CommandRunner;
use crate::hook::output::WriteError;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::command::Outcome;
use crate::hook::record::state_file::RenderRecord;

/// The script that runs one of systemd's programs, some of which are not in any `PATH`.
const LAUNCHER: &str = r#"PATH=$PATH:/usr/bin:/bin:/usr/lib/systemd:/lib/systemd; exec "$@""#;

/// A command that reads temporary copies of files. Dropping it removes the copies.
pub(crate) struct CommandWithCopies {
    pub(crate) words: Vec<String>,
    _directory: TempDir,
}

/// Returns the command that creates the users of the rendered `files`, if a change needs it.
pub(crate) fn to_sysusers_command(
    plan: &StatePlan,
    record: &RenderRecord,
    files: &[Rendered],
) -> Result<Option<CommandWithCopies>, WriteError> {
    let mut sources = Vec::from_iter(files.iter().filter(|file| {
        SystemFile::from_path(&file.dest) == Some(SystemFile::Sysusers)
            && matches!(file.content, Content::File(_))
    }));
    let is_new = |file: &&Rendered| record.files.get(&file.dest) != Some(&file.content.to_digest());
    let is_due = plan.lacks_owner || sources.iter().any(is_new);
    if !plan.is_service() || sources.is_empty() || !is_due {
        return Ok(None);
    }

    // Pass all files in the order of a boot, because one may refer to a group of another.
    sources.sort_by_key(|file| &file.dest);
    let copies = sources
        .iter()
        .map(|file| (file.dest.as_path(), file.content.as_bytes()));
    match CommandWithCopies::new(plan, "systemd-sysusers", copies) {
        Ok(command) => Ok(Some(command)),
        Err(error) => Err(WriteError::new(&plan.state, error)),
    }
}

/// Applies the `sysctl.d` and `tmpfiles.d` files among the `changed` paths.
pub(crate) async fn apply_changed(
    plan: &StatePlan,
    runner: &CommandRunner,
    changed: &BTreeSet<PathBuf>,
) -> Result<(), Outcome> {
    let list_changed = |kind: SystemFile| {
        let paths = changed.iter();
        Vec::from_iter(paths.filter(|path| SystemFile::from_path(path) == Some(kind)))
    };

    let changed = list_changed(SystemFile::Sysctl);
    if !changed.is_empty() {
        let applied = apply_sysctl(plan, runner).await;
        applied.inspect_err(|_| name_failed(runner, &changed))?;
    }

    let mut changed = list_changed(SystemFile::Tmpfiles);
    changed.retain(|path| path.is_file());
    if changed.is_empty() {
        return Ok(());
    }
    let mut words = to_command("systemd-tmpfiles");
    words.push("--create".to_owned());
    words.extend(changed.iter().map(|path| path.display().to_string()));
    let applied = runner.run_step(plan, "systemd-tmpfiles", &words).await;
    applied.inspect_err(|_| name_failed(runner, &changed))
}

async fn apply_sysctl(plan: &StatePlan, runner: &CommandRunner) -> Result<(), Outcome> {
    let mut text = String::new();
    for file in &plan.files {
        if SystemFile::from_path(&file.dest) == Some(SystemFile::Sysctl) {
            text += &String::from_utf8_lossy(&fs::read(&file.dest).unwrap_or_default());
            text.push('\n');
        }
    }

    // Ignore a failed save, because a full disk must not prevent a rollback.
    let mut originals = OriginalValues::load(&plan.state);
    let selection = originals.select(&text, Path::new("/proc/sys"));
    let _ = originals.save(&plan.state);

    let restoration = [(Path::new("originals.conf"), selection.restored.as_bytes())];
    if !selection.restored.is_empty()
        && let Ok(command) = CommandWithCopies::new(plan, "systemd-sysctl", restoration)
    {
        runner
            .run_step(plan, "systemd-sysctl", &command.words)
            .await?;
    }

    // Read all files of the host, so that their precedence holds, but set only these parameters.
    if !selection.prefixes.is_empty() {
        let mut words = to_command("systemd-sysctl");
        let prefixes = selection.prefixes.iter();
        words.extend(prefixes.map(|prefix| format!("--prefix=/{prefix}")));
        runner.run_step(plan, "systemd-sysctl", &words).await?;
    }

    originals.forget_restored(&text);
    let _ = originals.save(&plan.state);
    Ok(())
}

/// Adds the files to the output, from which `apply` finds their sources.
fn name_failed(runner: &CommandRunner, paths: &[&PathBuf]) {
    let paths = Vec::from_iter(paths.iter().map(|path| path.display().to_string()));
    let line = format!("cannot apply {}\n", paths.join(", "));
    runner.output.push(line.as_bytes());
}

fn to_command(program: &str) -> Vec<String> {
    Vec::from(["/bin/sh", "-c", LAUNCHER, "sh", program].map(String::from))
}

impl CommandWithCopies {
    /// Keeps the name of each file, because the program's messages have it.
    fn new<'f>(
        plan: &StatePlan,
        program: &str,
        files: impl IntoIterator<Item = (&'f Path, &'f [u8])>,
    ) -> io::Result<Self> {
        let parent = std::path::absolute(plan.state.with_file_name("."))?;
        let directory = TempDir::with_prefix_in(".copies-", parent)?;

        let mut words = to_command(program);
        for (path, content) in files {
            let copy = directory.path().join(path.file_name().unwrap_or_default());
            fs::write(&copy, content)?;
            words.push(copy.display().to_string());
        }
        Ok(Self {
            words,
            _directory: directory,
        })
    }
}
