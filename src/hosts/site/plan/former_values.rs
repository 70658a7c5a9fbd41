//! Keeps a public value that becomes a secret out of the removed lines of a plan.

use oxetcd_fleet::masking::Secrets;
use oxetcd_template::site::VarValue;

use super::model::{Action, CommandKind, FileChange, Plan, PlanInput};
use super::version::Keys;

const REMARK: &str = "*** hides old text that may now be a secret";

/// The start of a secret's expression in a diff.
pub(super) const MASK: &str = "<secret ";

/// Returns whether the added lines of `file` have more secrets than the removed lines.
pub(super) fn has_gained_mask(file: &FileChange) -> bool {
    let diff = file.diff.as_deref().unwrap_or_default();
    let count_masks = |sign: char| {
        let lines = diff.lines().filter(|line| line.starts_with(sign));
        lines.flat_map(|line| line.matches(MASK)).count()
    };
    count_masks('+') > count_masks('-')
}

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

/// Cuts each removed line of `file` where an added line has one more secret, such as a new entry of a mapping.
pub(super) fn hide_replaced_values(file: &mut FileChange) {
    let diff = file.diff.clone().unwrap_or_default();
    let added = diff.lines().filter_map(|line| line.strip_prefix('+'));
    let masked = Vec::from_iter(added.filter(|line| line.contains(MASK)));

    rewrite_removed_lines(file, |line| {
        let count = line.matches(MASK).count();
        for new in masked
            .iter()
            .filter(|new| new.matches(MASK).count() > count)
        {
            for (position, _) in new.match_indices(MASK) {
                let start = &new[..position];
                let rest = line.strip_prefix(start).unwrap_or_default();
                if !rest.is_empty() && !rest.starts_with(MASK) {
                    return format!("{start}***");
                }
            }
        }
        line.to_owned()
    });
}

/// Masks the `known` secrets in the old text of every service. If one is unknown, any old text may be its value.
pub(super) fn hide_values(plan: &mut Plan, known: &Secrets, is_any_unknown: bool) {
    for change in &mut plan.changes {
        let effect = &mut change.effect;
        for file in effect.files.iter_mut().chain(&mut effect.announcers) {
            if is_any_unknown {
                hide_removed_lines(file);
            }
            rewrite_removed_lines(file, |line| known.mask(line));
        }

        // A service that leaves a host runs its stored check, which is old text too.
        for command in &mut effect.commands {
            if effect.action == Action::Remove && command.kind == CommandKind::Check {
                command.text = if is_any_unknown {
                    REMARK.to_owned()
                } else {
                    known.mask(&command.text)
                };
            }
        }
    }
}

/// Adds the new and the stored values of `secrets` to `known`. This searches all of the site's public files.
pub(super) fn add_values(known: &mut Secrets, secrets: &Keys, input: &PlanInput<'_>) {
    let public = input.list_public_texts();

    for (key, value) in secrets {
        let stored = input.stored.keys.get(key);
        if stored != Some(value) {
            known.add_stored(value);
        }

        // Skip a part that stays public, such as a user's name, because it would obscure every later edit.
        let stored: Option<VarValue> = stored.and_then(|json| serde_json::from_slice(json).ok());
        for part in stored.iter().flat_map(VarValue::list_scalars) {
            let text = part.to_text().unwrap_or_default();
            if !public.iter().any(|content| content.contains(&text)) {
                known.add_stored(part.to_json().as_bytes());
            }
        }
    }
}

fn rewrite_removed_lines(file: &mut FileChange, rewrite: impl Fn(&str) -> String) {
    // The former checks are the only details that may have a password.
    for detail in &mut file.details {
        if let Some((name @ ("health" | "primary"), edit)) = detail.split_once(' ')
            && let Some((old, new)) = edit.rsplit_once(" -> ")
        {
            *detail = format!("{name} {} -> {new}", rewrite(old));
        }
    }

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
