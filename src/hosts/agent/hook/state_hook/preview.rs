//! Dry-runs hooks, and shows the changes that they would make to their files as diffs.

use std::collections::btree_map::{BTreeMap, Entry};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use similar::TextDiff;

use oxetcd_base::access::site_layout::secrets_prefix;
use oxetcd_base::secrecy::has_private_key;
use oxetcd_client::Client;
use oxetcd_hookfile::render::PrepareError;
use oxetcd_hookfile::schema::directory::PrintLine;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_template::sandbox::Batch;
use oxetcd_template::text::TEXT_BYTES_MAX;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::Warnings;

use crate::hook::keys::state::{KeyReadError, read_parts};
use crate::hook::output::has_attributes;
use crate::hook::plan::state::{BALANCER_WARNING, StatePlan};
use crate::hook::record::access;
use crate::hook::render::prepare::{look_up_host, prepare};
use crate::hook::render::removals::list_prunable;
use crate::hook::render::secrecy::SecretTemplates;

/// The number of unchanged lines that a diff shows before and after each change.
const CONTEXT: usize = 3;

/// The time budget for all diffs of a dry run. A minimal diff takes quadratic time to find.
/// When the budget runs out, diffs are still correct but may be longer.
const DIFF_TIME_MAX: Duration = Duration::from_secs(1);

/// The time budget that each file's diff gets even when `DIFF_TIME_MAX` is used up. It is enough to
/// find the minimal diff of a small change.
const DIFF_TIME_MIN: Duration = Duration::from_millis(20);

/// The maximum number of lines of both versions for which a diff is shown. A diff takes several times
/// the memory of a short line.
const DIFF_LINES_MAX: usize = 500_000;

const TOO_LARGE: &str = "too large for a diff";
const HAS_SECRET: &str = "a diff could show a secret";

/// A file that a hook would write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    pub path: PathBuf,
    /// A unified diff for a template, and one line for another path. Empty if nothing would change.
    pub diff: String,
}

/// A key and its new value. `None` means that the key is removed.
pub type KeyChange<'a> = (&'a [u8], Option<&'a [u8]>);

/// A dry-run renderer for hooks. If several hooks watch the same keys, it reads those keys only
/// once.
#[derive(Default)]
pub struct Previewer<'a> {
    trees: BTreeMap<Vec<Subject>, Arc<Tree>>,
    changes: Vec<(&'a str, Option<&'a [u8]>)>,
    /// Whether the new values in `changes` may be secret.
    hides_changes: bool,
    /// The total time spent computing diffs so far, which counts against `DIFF_TIME_MAX`.
    diff_time: Duration,
    /// The guard with which all hooks share one rendering process.
    _batch: Batch,
}

impl<'a> Previewer<'a> {
    /// Creates a previewer that renders as if these changes were applied.
    pub fn after(changes: &[KeyChange<'a>], hides_changes: bool) -> Self {
        let changes = changes
            .iter()
            .filter_map(|&(key, value)| Some((str::from_utf8(key).ok()?, value)));
        Self {
            changes: changes.collect(),
            hides_changes,
            ..Self::default()
        }
    }

    /// Returns whether the hook described by `plan` watches one of the changed keys.
    pub fn is_affected(&self, plan: &StatePlan) -> bool {
        let has_change =
            |subject: &Subject| self.changes.iter().any(|(key, _)| subject.has_key(key));
        plan.subjects().iter().any(has_change)
    }

    /// Renders a hook's templates, and prints any warnings. The outer error is a failure to read the keys,
    /// and the inner error is a failure to render.
    pub async fn preview(
        &mut self,
        plan: &StatePlan,
        client: &Arc<Client>,
        print: PrintLine,
    ) -> Result<Result<Vec<Preview>, Arc<PrepareError>>, Box<KeyReadError>> {
        let warn = |text: &String| print(Some(&plan.name), &format!("warning: {text}"));
        let tree = match self.trees.entry(plan.subjects()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let mut warnings = Warnings::default();
                let mut parts = read_parts(client, new.key(), 0, &[], &mut warnings).await?;
                for (part, subject) in parts.iter_mut().zip(new.key()) {
                    part.coverage.describe(subject).iter().for_each(warn);
                    for (key, value) in self.changes.iter().filter(|(key, _)| subject.has_key(key))
                    {
                        part.assume(key, *value, &mut warnings);
                    }
                }
                warnings.all().iter().for_each(warn);
                new.insert(Arc::new(Tree::join(parts)))
            }
        };

        if plan.hook.takes_turns_for_expiring_keys()
            && !plan.follows_services()
            && tree.has_transient_keys()
        {
            warn(&BALANCER_WARNING.to_owned());
        }

        // Ignore a failed lookup here, because `prepare` reports it below.
        let _ = look_up_host(plan, tree, client).await;
        let mut prepared = prepare(Arc::new(plan.clone()), Arc::clone(tree), Ok(())).await;
        Box::pin(prepared.consult(plan, tree, client)).await;
        if self.hides_changes {
            let is_changed = |key: &str| self.changes.iter().any(|(changed, _)| *changed == key);
            SecretTemplates::select(&plan.name, &plan.hook, is_changed).hide_in(&mut prepared);
        }

        prepared.warnings.iter().for_each(warn);
        if let Some(hold) = &prepared.hold {
            warn(&format!("held: {}", hold.describe()));
        }

        if let Ok(files) = &prepared.files
            && let Some((dest, reason)) = access::find_refusal(plan, files)
        {
            return Ok(Err(Arc::new(PrepareError::Refused(dest, reason))));
        }

        let pruned = list_prunable(plan, &prepared).into_iter();
        // The files of a site's service, and those of a held hook, do not list their secrets.
        let hides_all = prepared.hold.is_some() || watches_site_secrets(plan);
        Ok(prepared.files.map(|mut paths| {
            paths.extend(pruned.map(|dest| Rendered::new(dest, Content::Absent)));
            self.compare_all(plan, paths, hides_all)
        }))
    }

    /// Compares each path with the disk. Leaves out the unchanged paths of a copied tree.
    fn compare_all(
        &mut self,
        plan: &StatePlan,
        paths: Vec<Rendered>,
        hides_all: bool,
    ) -> Vec<Preview> {
        let items = plan.hook.list_dests().count();
        let with_secrets = access::list_files_with_secrets(plan);
        let mut previews = Vec::new();

        for (index, path) in paths.into_iter().enumerate() {
            let preview = if index < plan.hook.templates.len() {
                let is_hidden = hides_all || with_secrets.contains(&path.dest);
                self.compare(path, is_hidden)
            } else {
                summarize(path)
            };
            if index < items || !preview.diff.is_empty() {
                previews.push(preview);
            }
        }
        previews
    }

    fn compare(&mut self, file: Rendered, is_hidden: bool) -> Preview {
        // Read only regular files, because reading a pipe or a device might never end.
        let found = file.dest.metadata().ok().filter(|found| found.is_file());
        let old = match found {
            Some(found) if found.len() > TEXT_BYTES_MAX as u64 => {
                return omit_diff(file.dest, TOO_LARGE);
            }
            Some(_) => std::fs::read(&file.dest).unwrap_or_default(),
            None => Vec::new(),
        };
        if old == file.content.as_bytes() {
            return Preview {
                path: file.dest,
                diff: String::new(),
            };
        }

        // Masking would miss a secret that the template has encoded, and the earlier value in the old file.
        let has_key = has_private_key(&old) || has_private_key(file.content.as_bytes());
        if is_hidden || has_key || !file.secrets.is_empty() {
            return omit_diff(file.dest, HAS_SECRET);
        }
        let bytes = old.iter().chain(file.content.as_bytes());
        if bytes
            .filter(|byte| matches!(byte, b'\n' | b'\r'))
            .nth(DIFF_LINES_MAX)
            .is_some()
        {
            return omit_diff(file.dest, TOO_LARGE);
        }

        let old = String::from_utf8_lossy(&old).into_owned();
        let new = String::from_utf8_lossy(file.content.as_bytes()).into_owned();

        let began = Instant::now();
        let timeout = DIFF_TIME_MAX
            .saturating_sub(self.diff_time)
            .max(DIFF_TIME_MIN);
        let diff = TextDiff::configure()
            .timeout(timeout)
            .diff_lines(&old, &new);
        self.diff_time += began.elapsed();

        let path = file.dest.display().to_string();
        let diff = diff
            .unified_diff()
            .context_radius(CONTEXT)
            .header(&path, &path)
            .to_string();
        Preview {
            path: file.dest,
            diff,
        }
    }
}

/// Returns whether a site's service has secrets, in this version or in the one whose files are in place.
fn watches_site_secrets(plan: &StatePlan) -> bool {
    let has_secrets = |hook: &Hook| {
        let prefix = hook
            .site_name()
            .map(|site| secrets_prefix(site, &plan.name));
        prefix.is_some_and(|prefix| hook.key == prefix || hook.more_keys.contains(&prefix))
    };
    has_secrets(&plan.hook)
        || plan
            .read_previous_version()
            .as_ref()
            .is_some_and(has_secrets)
}

fn omit_diff(path: PathBuf, reason: &str) -> Preview {
    let diff = format!("{}: render its template; {reason}\n", path.display());
    Preview { path, diff }
}

/// Describes the change of a path without its content, because a copy is often binary or secret.
fn summarize(path: Rendered) -> Preview {
    let found = path.dest.symlink_metadata().ok();
    let (is_current, action) = match &path.content {
        Content::File(bytes) => {
            let is_file = found.as_ref().is_some_and(|found| found.is_file());
            let is_equal =
                is_file && std::fs::read(&path.dest).is_ok_and(|old| old[..] == bytes[..]);
            (is_equal, String::from("copy from its key"))
        }
        Content::Directory => (
            found.as_ref().is_some_and(|found| found.is_dir()),
            String::from("create the directory"),
        ),
        Content::Link(target) => (
            path.dest.read_link().is_ok_and(|old| old == *target),
            format!("link to {}", target.display()),
        ),
        Content::Absent => (found.is_none(), String::from("remove")),
    };

    let has_other_access =
        found.is_some_and(|found| !has_attributes(&found, path.mode, path.owner));
    let diff = if !is_current {
        format!("{}: {action}\n", path.dest.display())
    } else if has_other_access {
        format!("{}: set the mode and the owner\n", path.dest.display())
    } else {
        String::new()
    };
    Preview {
        path: path.dest,
        diff,
    }
}
