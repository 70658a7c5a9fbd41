//! Keeps a site from replacing a differing file that no hook has written.
//!
//! `prepare` may install a package with its default files. So `NAME.vacant` lists the paths that
//! were missing before `prepare` ran. It outlasts a failure and a retirement, as the package does.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use similar::TextDiff;

use crate::agent::hook::reconcile::deploy::apply::{ApplyError, Attempt, in_thread};
use crate::agent::hook::reconcile::output::{self, Content, Rendered, WriteError};
use crate::agent::hook::reconcile::plan::StatePlan;
use crate::agent::hook::reconcile::storage::owned::OwnedPaths;
use crate::host::atomic_file;

/// The version of the `NAME.vacant` file format.
const FORMAT: u32 = 1;

/// The size of the largest file that is compared line by line.
const COMPARED_BYTES_MAX: u64 = 1 << 20;

/// The size at which the differences are cut, because they travel in the host's report.
const DIFF_BYTES_MAX: usize = 8 << 10;

/// The time after which a diff need not be minimal.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// The content of `NAME.vacant`.
#[derive(Serialize, Deserialize)]
struct VacantPaths {
    format: u32,
    paths: BTreeSet<PathBuf>,
}

impl Attempt {
    /// Fails with [`ApplyError::Foreign`] if writing `paths` needs `overwrite`.
    pub(crate) async fn refuse_overwrite(
        &self,
        mut paths: Vec<Rendered>,
    ) -> Result<(), ApplyError> {
        if self
            .plan
            .hook
            .site
            .as_ref()
            .is_none_or(|site| site.overwrites)
        {
            return Ok(());
        }
        paths.retain(|path| {
            matches!(path.content, Content::File(_) | Content::Link(_))
                && !self.record.files.contains_key(&path.dest)
        });
        if paths.is_empty() {
            return Ok(());
        }

        let plan = Arc::clone(&self.plan);
        let must_prepare = plan.must_prepare(&self.record);
        match in_thread(move || find_refusal(&plan, &paths, must_prepare)).await? {
            Some(refusal) => Err(refusal),
            None => Ok(()),
        }
    }
}

/// Forgets the vacant paths that the hook has now written.
pub(super) fn forget_vacant(plan: &StatePlan) -> Result<(), WriteError> {
    let mut vacant = load_vacant(plan);
    vacant.retain(|dest| plan.find_item(dest).is_none());
    save_vacant(plan, vacant)
}

fn find_refusal(
    plan: &StatePlan,
    paths: &[Rendered],
    must_prepare: bool,
) -> Result<Option<ApplyError>, WriteError> {
    let mut vacant = load_vacant(plan);
    let (mut refused, missing): (Vec<&Rendered>, Vec<&Rendered>) =
        OwnedPaths::select_foreign(&plan.state, paths)
            .into_iter()
            .partition(|path| path.dest.symlink_metadata().is_ok());
    refused.retain(|path| !vacant.contains(&path.dest) && !path.is_in_place());

    if let Some(first) = refused.first() {
        return Ok(Some(ApplyError::Foreign {
            path: first.dest.clone(),
            diff: describe_all(&refused),
        }));
    }
    if must_prepare {
        vacant.extend(missing.iter().map(|path| path.dest.clone()));
        save_vacant(plan, vacant)?;
    }
    Ok(None)
}

fn describe_all(refused: &[&Rendered]) -> String {
    let mut text = String::new();
    for path in refused {
        let diff = describe(&path.dest, read_content(&path.dest).as_ref(), &path.content);
        for line in diff.split_inclusive('\n') {
            if text.len() + line.len() > DIFF_BYTES_MAX {
                return text + "(more differences follow)\n";
            }
            text.push_str(line);
        }
    }
    text
}

fn describe(dest: &Path, found: Option<&Content>, wanted: &Content) -> String {
    let dest = dest.display();
    let (Some(old), Some(new)) = (found.and_then(to_text), to_text(wanted)) else {
        return format!("{dest} differs, and cannot be compared as text\n");
    };

    let diff = TextDiff::configure()
        .timeout(DIFF_TIMEOUT)
        .diff_lines(old.as_str(), new.as_str());
    format!(
        "--- {dest} (host)\n+++ {dest} (site)\n{}",
        diff.unified_diff()
    )
}

fn read_content(dest: &Path) -> Option<Content> {
    let path = output::open(dest).ok()??;
    if let Ok(target) = fs::read_link(&*path) {
        return Some(Content::Link(target));
    }
    if path.symlink_metadata().ok()?.len() > COMPARED_BYTES_MAX {
        return None;
    }
    Some(Content::File(output::read_file(&path).ok()?.into()))
}

fn to_text(content: &Content) -> Option<String> {
    match content {
        Content::File(bytes) if !bytes.contains(&0) => String::from_utf8(bytes.to_vec()).ok(),
        Content::Link(target) => Some(format!("(a link to {})\n", target.display())),
        Content::File(_) | Content::Directory | Content::Absent => None,
    }
}

/// Reads the vacant paths. An unusable file counts as empty, which allows nothing.
fn load_vacant(plan: &StatePlan) -> BTreeSet<PathBuf> {
    parse_vacant(&fs::read(to_path(plan)).unwrap_or_default())
}

fn parse_vacant(bytes: &[u8]) -> BTreeSet<PathBuf> {
    match serde_json::from_slice::<VacantPaths>(bytes) {
        Ok(stored) if stored.format == FORMAT => stored.paths,
        Ok(_) | Err(_) => BTreeSet::new(),
    }
}

fn save_vacant(plan: &StatePlan, paths: BTreeSet<PathBuf>) -> Result<(), WriteError> {
    if paths == load_vacant(plan) {
        return Ok(());
    }

    let path = to_path(plan);
    let write = || -> io::Result<()> {
        if paths.is_empty() {
            return atomic_file::remove_if_exists(&path);
        }
        let bytes = serde_json::to_vec(&VacantPaths {
            format: FORMAT,
            paths,
        })?;
        atomic_file::write(&path, &bytes, atomic_file::PRIVATE).map(drop)
    };
    write().map_err(|error| WriteError::new(&path, error))
}

fn to_path(plan: &StatePlan) -> PathBuf {
    plan.state.with_extension("vacant")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_allows_nothing() {
        assert!(parse_vacant(br#"{"format":1,"paths":["/etc/a"]}"#).contains(Path::new("/etc/a")));
        assert!(parse_vacant(br#"{"format":2,"paths":["/etc/a"]}"#).is_empty());
    }

    #[test]
    fn the_diff_leads_from_the_host_to_the_site() {
        let found = Content::File("a\nb\n".into());
        let wanted = Content::File("a\nc\n".into());
        assert_eq!(
            describe(Path::new("/x"), Some(&found), &wanted),
            "--- /x (host)\n+++ /x (site)\n@@ -1,2 +1,2 @@\n a\n-b\n+c\n"
        );
    }
}
