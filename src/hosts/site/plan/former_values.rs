//! Keeps a public value that becomes a secret out of the removed lines of a plan.

use oxetcd_fleet::masking::Secrets;

use super::model::{FileChange, Plan};
use super::version::Keys;

const REMARK: &str = "*** hides old text that may now be a secret";

/// Cuts each removed line of `file` where it differs from the added lines. This needs no secret's
/// value, so it works for every role and for every encoding.
pub(super) fn hide_removed_lines(file: &mut FileChange) {
    let diff = file.diff.clone().unwrap_or_default();
    let added = Vec::from_iter(diff.lines().filter_map(|line| line.strip_prefix('+')));

    rewrite_removed_lines(file, |line| {
        if line.trim().is_empty() {
            return line.to_owned();
        }

        // Cut only after a separator, because the first letters of two values may agree by chance.
        let starts = line
            .match_indices([' ', '\t', '=', ':'])
            .map(|(end, _)| &line[..=end]);
        let public = starts.take_while(|start| added.iter().any(|new| new.starts_with(start)));
        format!("{}***", public.last().unwrap_or_default())
    });
}

/// Masks each of the known `secrets` that is not `stored` yet, in whichever file had its value.
pub(super) fn mask_new_secrets(plan: &mut Plan, secrets: &Keys, stored: &Keys) {
    let mut new = Secrets::default();
    for (key, value) in secrets {
        if stored.get(key) != Some(value) {
            new.add_stored(value);
        }
    }

    for change in &mut plan.changes {
        for file in &mut change.effect.files {
            rewrite_removed_lines(file, |line| new.mask(line));
        }
    }
}

fn rewrite_removed_lines(file: &mut FileChange, rewrite: impl Fn(&str) -> String) {
    let Some(diff) = &mut file.diff else {
        return;
    };

    let lines = diff.split('\n').map(|line| match line.strip_prefix('-') {
        Some(removed) => format!("-{}", rewrite(removed)),
        None => line.to_owned(),
    });
    let rewritten = Vec::from_iter(lines).join("\n");

    if rewritten != *diff && !file.details.iter().any(|detail| detail == REMARK) {
        file.details.push(REMARK.to_owned());
    }
    *diff = rewritten;
}
