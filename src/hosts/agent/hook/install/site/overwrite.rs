//! Keeps a site from replacing a differing file that no hook has written, unless it is a package's
//! default.

use std::fs;
use std::path::Path;
use std::time::Duration;

use similar::TextDiff;

use oxetcd_hookfile::wanted::{Content, Rendered};

use super::replaceable::ReplaceableFiles;
use crate::hook::install::deploy::{ApplyError, in_thread};
use crate::hook::install::setup::defaults;
use crate::hook::output::{self, WriteError, is_in_place};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::owned::OwnedPaths;
use crate::hook::record::state_file::RenderRecord;

/// The size of the largest file that is compared line by line.
const COMPARED_BYTES_MAX: u64 = 1 << 20;

/// The size at which the differences are cut, because they travel in the host's report.
const DIFF_BYTES_MAX: usize = 8 << 10;

/// The time after which a diff need not be minimal.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// Records the files that `prepare` has installed, even if it has failed.
pub(crate) async fn note_prepared_files(plan: &StatePlan) -> Result<(), ApplyError> {
    if !plan.is_service() {
        return Ok(());
    }
    let state = plan.state.clone();
    in_thread(move || ReplaceableFiles::update(&state, ReplaceableFiles::end_prepare)).await
}

/// Returns [`ApplyError::Foreign`] if writing `paths` needs `overwrite`.
pub(crate) fn find_refusal(
    plan: &StatePlan,
    record: &RenderRecord,
    mut paths: Vec<Rendered>,
    precedes_prepare: bool,
) -> Result<Option<ApplyError>, WriteError> {
    paths.retain(|path| {
        matches!(path.content, Content::File(_) | Content::Link(_))
            && !record.files.contains_key(&path.dest)
    });
    if paths.is_empty() || plan.hook.site.as_ref().is_none_or(|site| site.overwrites) {
        return Ok(None);
    }

    let replaceable = ReplaceableFiles::load(&plan.state);
    let is_default = defaults::to_test(&plan.state);
    let has_default =
        |dest: &Path| read_content(dest).is_some_and(|found| is_default(dest, &found));
    let (vacant, refused): (Vec<&Rendered>, Vec<&Rendered>) =
        OwnedPaths::select_foreign(&plan.state, &paths)
            .into_iter()
            .partition(|path| {
                replaceable.allows(&path.dest) || is_in_place(path) || has_default(&path.dest)
            });

    if let Some(first) = refused.first() {
        return Ok(Some(ApplyError::Foreign {
            path: first.dest.clone(),
            diff: describe_all(&refused),
            remedy: choose_remedy(first),
        }));
    }
    if precedes_prepare {
        ReplaceableFiles::update(&plan.state, |files| {
            files
                .vacant
                .extend(vacant.iter().map(|path| path.dest.clone()));
        })?;
    }
    Ok(None)
}

fn choose_remedy(refused: &Rendered) -> &'static str {
    if matches!(refused.content, Content::File(_)) && refused.dest.is_symlink() {
        "the host has a link there, so copy it as a link (cp -a) and set `keep-links: true`, or set `overwrite: true` to make it a file"
    } else {
        "correct the site's copy, or set `overwrite: true`"
    }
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

#[cfg(test)]
mod tests {
    use super::*;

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
