//! Derives a host's file changes and commands from two renderings of a service.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::health::HealthSetting;
use oxetcd_hookfile::schema::site::{SiteSettings, is_announcer_path};
use oxetcd_hookfile::site::find_announcer;
use oxetcd_hookfile::steps::predict_steps;
use oxetcd_hookfile::units::UnitFile;
use oxetcd_hookfile::wanted::Content;

use super::diff::{format_diff, to_text};
use super::model::{
    Action, CommandKind, Effect, FileChange, IF_PATHS_CHANGE, PlannedCommand, to_command,
};
use super::rendering::{HostRendering, PathState};
use super::units::{Edit, shorten};

const UNKNOWN_SECRET: &str = "it uses a secret that is missing or unreadable";
const UNKNOWN_ATTRIBUTE: &str = "unless the path already has this mode and owner";
const IF_MISSING: &str = "those that the host lacks";
const IF_UNPREPARED: &str = "unless it has run on the host before";
const IF_CREATED: &str = "if the site has created the unit";
const IF_RUNNING: &str = "if the unit keeps running and can reload";

/// A comparer of renderings. It keeps the last diff of each path, which most hosts share.
#[derive(Default)]
pub(super) struct Comparer(BTreeMap<PathBuf, CachedDiff>);

struct CachedDiff {
    old: Content,
    new: Content,
    text: Option<String>,
}

impl Comparer {
    /// Returns the effect of `new` on a host that runs `old`, or that lacks the service.
    pub(super) fn compare(
        &mut self,
        old: Option<&HostRendering<'_>>,
        new: &HostRendering<'_>,
    ) -> Effect {
        let no_paths = BTreeMap::new();
        let old_paths = old.map_or(&no_paths, |old| &old.paths);
        let mut files = Vec::new();
        let mut announcers = Vec::new();
        let mut certain = Vec::new();

        for path in BTreeSet::from_iter(old_paths.keys().chain(new.paths.keys())) {
            let before = old_paths.get(path);
            let after = new.paths.get(path);
            let Some(change) = self.compare_path(path, before, after) else {
                continue;
            };
            if is_announcer_path(path) {
                announcers.push(describe_announcer(path, change.action));
                continue;
            }

            // The host may have a new path already, and may have adopted a path that leaves.
            if before.is_some() && after.is_some() && change.unknown.is_none() {
                certain.push(path.clone());
            }
            files.push(change);
        }

        let mut possible = Vec::from_iter(files.iter().map(|file| file.path.clone()));
        // The instances of another service can differ from the expected ones when the host renders them.
        if old.is_some_and(|old| old.hook.backends() != new.hook.backends()) {
            possible.extend(new.paths.keys().cloned());
        }

        let edit = Edit {
            old: old.map(|old| old.hook),
            new: new.hook,
            certain: &certain,
            possible: &possible,
        };
        let mut commands = list_stops(&files);
        commands.extend(list_commands(&edit, &announcers));
        commands.extend(edit.list_activations(&files));
        for file in &mut files {
            file.details.extend(edit.describe_untouched_unit(file));
        }

        // The announcer checks all listed units, so it changes whenever that list does.
        if let Some(mut announcer) = compare_announcers(edit.old, Some(new.hook)) {
            announcer
                .details
                .extend(edit.describe_dropped_units(&files));
            announcers.push(announcer);
        }

        Effect {
            action: if old.is_some() {
                Action::Change
            } else {
                Action::Add
            },
            unknown: None,
            files,
            announcers,
            commands,
        }
    }

    fn compare_path(
        &mut self,
        path: &Path,
        old: Option<&PathState>,
        new: Option<&PathState>,
    ) -> Option<FileChange> {
        let exists = |state: &&PathState| state.rendered.content != Content::Absent;
        let before = old.filter(exists);
        let Some(after) = new.filter(exists) else {
            let was_absent = old.is_some() && before.is_none();
            if was_absent {
                return None;
            }
            if new.is_none() {
                return Some(describe_pruned(path));
            }
            return Some(to_change(path, Action::Remove));
        };

        let mut change = match before {
            Some(before) => compare_existing(path, before, after)?,
            None => describe_new(path, after),
        };

        // Leave the diff of a file with a secret to `secret_files`.
        let has_secret = after.has_secret || before.is_some_and(|before| before.has_secret);
        let old_content = before.map_or(Some(&Content::Absent), |before| before.public.as_ref());
        if !has_secret && let (Some(old), Some(new)) = (old_content, &after.public) {
            change.diff = self.diff(path, old, new);
        }
        if after.has_secret && change.unknown.is_none() {
            change.details.push("uses a secret".to_owned());
        }
        Some(change)
    }

    fn diff(&mut self, path: &Path, old: &Content, new: &Content) -> Option<String> {
        if let Some(cached) = self.0.get(path)
            && cached.old == *old
            && cached.new == *new
        {
            return cached.text.clone();
        }

        let text = format_diff(old.as_bytes(), new.as_bytes());
        let cached = CachedDiff {
            old: old.clone(),
            new: new.clone(),
            text: text.clone(),
        };
        self.0.insert(path.to_owned(), cached);
        text
    }
}

/// Returns the effect of retiring a service. `hook` is `None` if the stored hook is invalid.
pub(super) fn retire(hook: Option<&Hook>) -> Effect {
    let mut effect = Effect {
        action: Action::Remove,
        unknown: None,
        files: Vec::new(),
        announcers: Vec::new(),
        commands: Vec::new(),
    };
    let Some(hook) = hook else {
        return effect;
    };

    let paths = BTreeSet::from_iter(hook.list_dests().filter(|path| !hook.wants_absent(path)));
    let pruned = paths.into_iter().map(describe_pruned);
    (effect.announcers, effect.files) = pruned.partition(|file| is_announcer_path(&file.path));
    effect
        .announcers
        .extend(compare_announcers(Some(hook), None));
    effect.commands = list_stops(&effect.files);

    if !hook.site_units().is_empty() {
        let check = find_text(hook.files.check.as_deref());
        effect
            .commands
            .extend(check.map(|text| to_command(CommandKind::Check, text, Some(IF_RUNNING))));
        let units = hook.site_units().iter();
        for unit in units.filter(|unit| unit.ends_with(".service")) {
            let reload = to_command(CommandKind::Reload, shorten(unit), Some(IF_RUNNING));
            effect.commands.push(reload);
        }
    }
    effect
}

/// Describes a path that leaves its service. Only the host has recorded whether it created the path.
fn describe_pruned(path: &Path) -> FileChange {
    let mut change = to_change(path, Action::Remove);
    change.details.push("unless it was adopted".to_owned());
    change
}

/// Lists the stop of each unit whose file is removed.
fn list_stops(files: &[FileChange]) -> Vec<PlannedCommand> {
    let removed = files.iter().filter(|file| file.action == Action::Remove);
    removed
        .filter_map(|file| to_unit_name(&file.path))
        .map(|unit| to_command(CommandKind::Stop, &unit, Some(IF_CREATED)))
        .collect()
}

/// Returns the change of the unit that a host derives for the service's announcer.
fn compare_announcers(old: Option<&Hook>, new: Option<&Hook>) -> Option<FileChange> {
    let (announcer, action) = match (old.and_then(find_announcer), new.and_then(find_announcer)) {
        (None, Some(added)) => (added, Action::Add),
        (Some(removed), None) => (removed, Action::Remove),
        (Some(before), Some(after)) if before != after => (after, Action::Change),
        (Some(_), Some(_)) | (None, None) => return None,
    };

    let mut change = describe_announcer(&announcer.to_path(), action);
    if action == Action::Change {
        change.details.extend(compare_probes(old?, new?));
    }
    Some(change)
}

fn describe_announcer(path: &Path, action: Action) -> FileChange {
    let mut change = to_change(path, action);
    if action != Action::Remove {
        change.details.push("announces the service".to_owned());
    }
    change
}

/// Describes the edits of the settings that make up the announcer's checks.
fn compare_probes(old: &Hook, new: &Hook) -> Vec<String> {
    let (Some(old), Some(new)) = (&old.site, &new.site) else {
        return Vec::new();
    };

    let mut edits = Vec::new();
    for ((name, before), (_, after)) in describe_probe(old).into_iter().zip(describe_probe(new)) {
        if before != after {
            edits.push(format!("{name} {before} -> {after}"));
        }
    }

    for checks in [[&old.health, &new.health], [&old.primary, &new.primary]] {
        let [old_headers, new_headers] =
            checks.map(|check| Some(&check.as_ref()?.options.as_ref()?.headers));
        for (name, after) in new_headers.into_iter().flatten() {
            let before = old_headers.and_then(|headers| headers.get(name));
            if before.is_some_and(|before| before != after) {
                edits.push(format!("another value of the header {name}"));
            }
        }
    }
    edits
}

fn describe_probe(site: &SiteSettings) -> [(&'static str, String); 4] {
    let settings = [
        ("unit", Some(site.units.join(", "))),
        ("port", site.port.map(|port| port.to_string())),
        ("health", site.health.as_ref().map(HealthSetting::describe)),
        (
            "primary",
            site.primary.as_ref().map(HealthSetting::describe),
        ),
    ];
    settings.map(|(name, value)| (name, value.unwrap_or_else(|| String::from("none"))))
}

fn describe_new(path: &Path, new: &PathState) -> FileChange {
    let mut change = to_change(path, Action::Add);
    change.details.extend(describe_kind(new));

    let unusual_default = new.default_mode.filter(|mode| *mode != 0o644);
    if let Some(mode) = new.rendered.mode.or(unusual_default) {
        change.details.push(format!("mode {mode:04o}"));
    }
    if let Some(owner) = &new.owner {
        change.details.push(format!("owner {owner}"));
    }
    if new.known_inputs.is_some() {
        change.unknown = Some(UNKNOWN_SECRET);
    }
    change
}

/// Compares a path that both versions create. Returns `None` if the host leaves it as it is.
fn compare_existing(path: &Path, old: &PathState, new: &PathState) -> Option<FileChange> {
    let mut change = to_change(path, Action::Change);
    let are_contents_known = old.known_inputs.is_none() && new.known_inputs.is_none();
    let mut is_certain = are_contents_known && old.rendered.content != new.rendered.content;
    if is_certain {
        change.details.extend(describe_kind(new));
    }

    // A host keeps the mode and the owner when their setting is removed.
    let (old_mode, new_mode) = if old.rendered.mode.or(new.rendered.mode).is_some() {
        (old.rendered.mode, new.rendered.mode)
    } else {
        (old.default_mode, new.default_mode)
    };
    let format_mode = |mode: u32| format!("{mode:04o}");
    let attributes = [
        ("mode", old_mode.map(format_mode), new_mode.map(format_mode)),
        ("owner", old.owner.clone(), new.owner.clone()),
    ];
    for (name, before, after) in attributes {
        match (before, after) {
            (Some(before), Some(after)) if before != after => {
                is_certain = true;
                change.details.push(format!("{name} {before} -> {after}"));
            }
            (None, Some(after)) => change.details.push(format!("{name} {after}")),
            (Some(_), Some(_)) | (_, None) => {}
        }
    }

    if old.known_inputs != new.known_inputs {
        change.unknown = Some(UNKNOWN_SECRET);
    } else if !is_certain && change.details.is_empty() {
        return None;
    } else if !is_certain {
        change.unknown = Some(UNKNOWN_ATTRIBUTE);
    }
    Some(change)
}

/// Describes a path whose content a diff cannot show.
fn describe_kind(path: &PathState) -> Option<String> {
    match path.public.as_ref()? {
        Content::Directory => Some("directory".to_owned()),
        Content::Link(target) => Some(format!("link to {}", target.display())),
        Content::File(bytes) if to_text(bytes).is_none() => {
            Some(format!("binary, {} bytes", bytes.len()))
        }
        Content::File(_) | Content::Absent => None,
    }
}

/// Lists the commands before the units that run if the `possible` paths change, and marks those that do not run if
/// only the `certain` paths change.
fn list_commands(edit: &Edit<'_>, announcers: &[FileChange]) -> Vec<PlannedCommand> {
    let Edit { old, new, .. } = *edit;
    let most = predict_steps(old, new, edit.possible);
    // A host may already run a service that is new in the site, as after a rebuild of the cluster.
    let least = predict_steps(old.or(Some(new)), new, edit.certain);

    let steps = [
        (
            CommandKind::Prepare,
            find_text(new.prepare.as_deref()),
            least.prepare,
            most.prepare,
        ),
        (
            CommandKind::Check,
            find_text(new.files.check.as_deref()),
            least.check,
            most.check || !announcers.is_empty(),
        ),
    ];

    let mut commands = Vec::new();
    if most.packages {
        let names = new.list_added_packages(old).join(" ");
        commands.push(to_command(CommandKind::Packages, &names, Some(IF_MISSING)));
    }
    for (kind, text, must_run, may_run) in steps {
        let unknown = if must_run {
            None
        } else if !may_run {
            continue;
        } else if kind == CommandKind::Prepare {
            Some(IF_UNPREPARED)
        } else {
            Some(IF_PATHS_CHANGE)
        };
        commands.extend(text.map(|text| to_command(kind, text, unknown)));
    }
    commands
}

/// Returns the user's text of a command, which is the shell's last argument.
fn find_text(words: Option<&[String]>) -> Option<&str> {
    words?.last().map(String::as_str)
}

/// Returns the name of the unit that `path` defines.
pub(super) fn to_unit_name(path: &Path) -> Option<String> {
    let file = UnitFile::parse_installed(path)?;
    (!file.is_drop_in).then(|| shorten(&file.unit).to_owned())
}

fn to_change(path: &Path, action: Action) -> FileChange {
    FileChange {
        path: path.to_owned(),
        action,
        details: Vec::new(),
        diff: None,
        is_template_diff: false,
        unknown: None,
    }
}
