//! Compares two versions of a hook, to find the commands that the edit makes necessary.

use std::path::PathBuf;

use oxetcd_fleet::rollout::UntriedSteps;

use crate::schema::file::Hook;
use crate::schema::path_item::PathItem;
use crate::schema::template::Template;
use crate::site::find_announcer;

/// The commands that a host runs for a change of a site's hook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Steps {
    /// Whether the service lists a new package. The command also runs if the host lacks one.
    pub packages: bool,
    pub prepare: bool,
    pub check: bool,
    pub command: bool,
}

/// Returns the commands that a host runs to go from `old` to `new`, which is a site's hook.
/// `changed_paths` must not include the files of announcers.
pub fn predict_steps(old: Option<&Hook>, new: &Hook, changed_paths: &[PathBuf]) -> Steps {
    let prepare = new.prepare.is_some() && old.is_none_or(|old| old.prepare != new.prepare);
    let untried = old.map_or(UntriedSteps::Checks, |old| compare_in_site(old, new));

    let changes_service = prepare
        || has_new_start_command(old, new)
        || untried == UntriedSteps::Command
        || !changed_paths.is_empty();
    let takes_turn = prepare || untried != UntriedSteps::None || !changed_paths.is_empty();
    Steps {
        packages: !new.list_added_packages(old).is_empty(),
        prepare,
        check: takes_turn && new.files.check.is_some(),
        command: changes_service && !new.words.is_empty(),
    }
}

/// Returns whether `new` has a `before-start` or an `after-start` that `old` lacks.
pub fn has_new_start_command(old: Option<&Hook>, new: &Hook) -> bool {
    let known = old.map(list_start_commands).unwrap_or_default();
    let mut pairs = list_start_commands(new).into_iter().zip(known);
    pairs.any(|(command, known)| command.is_some() && command != known)
}

/// Returns `before-start` and `after-start`.
pub fn list_start_commands(hook: &Hook) -> [Option<&str>; 2] {
    match &hook.site {
        Some(site) => [site.before_start.as_deref(), site.after_start.as_deref()],
        None => [None, None],
    }
}

/// Compares two versions of which at least one belongs to a site.
pub fn compare_in_site(old: &Hook, new: &Hook) -> UntriedSteps {
    // An adoption rewrites every setting, so only the files show whether the service changes.
    if old.site_name() != new.site_name() {
        return UntriedSteps::Checks;
    }

    let has_other_default_mode = new.list_dests().any(|dest| {
        let modes = old.find_default_mode(dest).zip(new.find_default_mode(dest));
        modes.is_some_and(|(before, after)| before != after)
    });
    let has_other_start_commands = list_start_commands(old) != list_start_commands(new);
    if has_other_default_mode || has_other_start_commands {
        return UntriedSteps::Command;
    }

    // Only the host knows whether it lacks a new package, and so whether the command must run.
    let steps = compare(old, new);
    let has_same_announcer = find_announcer(old) == find_announcer(new);
    if has_same_announcer && new.list_added_packages(Some(old)).is_empty() {
        steps
    } else {
        steps.max(UntriedSteps::Checks)
    }
}

pub fn compare(old: &Hook, new: &Hook) -> UntriedSteps {
    let find_old = |template: &Template| old.find_template(&template.dest);

    // Run the hook's command if a template's `mode` or `owner` was edited. The command typically
    // restarts the service, and only a restart shows whether the service can still read its files.
    let has_other_access = new.templates.iter().any(|template| {
        find_old(template)
            .is_some_and(|earlier| earlier.mode != template.mode || earlier.owner != template.owner)
    });
    let find_old_item = |item: &PathItem| old.find_path_item(&item.dest);
    let has_other_access = has_other_access
        || new.paths.iter().any(|item| {
            find_old_item(item)
                .is_some_and(|earlier| earlier.mode != item.mode || earlier.owner != item.owner)
        });
    let has_other_variables = old.environment.len() != new.environment.len()
        || new
            .environment
            .iter()
            .any(|variable| !old.environment.contains(variable));
    if old.words != new.words || old.user != new.user || has_other_variables || has_other_access {
        return UntriedSteps::Command;
    }

    let has_other_file_check = new.templates.iter().any(|template| {
        template.check.as_ref() != find_old(template).and_then(|earlier| earlier.check.as_ref())
    }) || new.paths.iter().any(|item| {
        item.check.as_ref() != find_old_item(item).and_then(|earlier| earlier.check.as_ref())
    });
    let has_other_checks =
        old.verify != new.verify || old.files.check != new.files.check || has_other_file_check;
    if has_other_checks && has_checks(new) {
        UntriedSteps::Checks
    } else {
        UntriedSteps::None
    }
}

pub fn has_checks(hook: &Hook) -> bool {
    hook.verify.is_some()
        || hook.files.check.is_some()
        || hook.paths.iter().any(|item| item.check.is_some())
        || hook
            .templates
            .iter()
            .any(|template| template.check.is_some())
}
