//! Predicts what a host does to the units of a service, as far as the site's files tell.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::steps::predict_steps;
use oxetcd_hookfile::units::{UnitFile, asks_for_reload};

use super::model::{Action, CommandKind, FileChange, IF_PATHS_CHANGE, PlannedCommand, to_command};

const IF_RELATED: &str =
    "if it runs, and triggers a listed unit, is wanted by one or is part of one";
const IF_NOT_RESTARTED: &str = "unless it restarts";
const IF_NEW_AND_RELOADS: &str =
    "unless the host already has this state; a running unit that cannot reload is restarted";
const IF_IN_USE: &str = "if it runs, and its file changes";

/// A change of a service on one host.
pub(super) struct Edit<'a> {
    pub(super) old: Option<&'a Hook>,
    pub(super) new: &'a Hook,
    /// The paths that change for sure.
    pub(super) certain: &'a [PathBuf],
    /// The paths that may change, including the certain ones.
    pub(super) possible: &'a [PathBuf],
}

/// The certainty with which a planned command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Chance {
    Never,
    Possible,
    Certain,
}

impl Edit<'_> {
    /// Lists `before-start`, the restarts and reloads, and `after-start`.
    pub(super) fn list_activations(&self, files: &[FileChange]) -> Vec<PlannedCommand> {
        let turn = self.rate(|_| true);
        let (Some(site), true) = (&self.new.site, turn != Chance::Never) else {
            return Vec::new();
        };
        let condition = (turn == Chance::Possible).then_some(IF_PATHS_CHANGE);
        let to_step = |kind, text: Option<&str>| Some(to_command(kind, text?, condition));

        let mut commands = Vec::new();
        commands.extend(to_step(
            CommandKind::BeforeStart,
            site.before_start.as_deref(),
        ));
        for unit in &site.units {
            commands.extend(self.list_for_unit(unit, condition));
        }
        for unit in self.list_unlisted(files) {
            let restart = to_command(CommandKind::Restart, shorten(&unit), Some(IF_RELATED));
            commands.push(restart);
        }
        commands.extend(to_step(
            CommandKind::AfterStart,
            site.after_start.as_deref(),
        ));
        commands
    }

    /// Says so if the unit that `file` configures keeps running with its old settings.
    pub(super) fn describe_untouched_unit(&self, change: &FileChange) -> Option<String> {
        let file = UnitFile::parse_installed(&change.path)?;
        let is_ours = self.is_listed(&file) || self.ships_main_file(&file.unit);
        let has_unit = !self.new.site_units().is_empty();

        let is_untouched = if file.is_drop_in {
            !is_ours || !has_unit
        } else {
            change.action == Action::Change && !has_unit
        };
        // Only the host knows the aliases and the dependencies of a package's unit.
        let exception = if has_unit {
            ", unless it is a listed unit under another name, or follows one"
        } else {
            ""
        };
        is_untouched.then(|| format!("{} is not restarted{exception}", shorten(&file.unit)))
    }

    /// Names the units that leave `restart` or `reload`, but that no removal of a unit file stops.
    pub(super) fn describe_dropped_units(&self, files: &[FileChange]) -> Vec<String> {
        let is_stopped = |unit: &str| {
            let removed = files.iter().filter(|file| file.action == Action::Remove);
            let mut unit_files = removed.filter_map(|file| UnitFile::parse_installed(&file.path));
            unit_files.any(|file| !file.is_drop_in && file.configures(unit))
        };

        let earlier = self.old.map(Hook::site_units).unwrap_or_default();
        earlier
            .iter()
            .filter(|unit| !self.new.site_units().contains(unit) && !is_stopped(unit))
            .map(|unit| shorten(unit))
            .map(|unit| format!("{unit} is no longer listed, and keeps running until you stop it"))
            .collect()
    }

    /// Lists the restart or the reload of a listed unit, or both if only the host can tell.
    fn list_for_unit(&self, unit: &str, condition: Option<&'static str>) -> Vec<PlannedCommand> {
        let overwrites = self.new.site.as_ref().is_some_and(|site| site.overwrites);
        let is_own_file = |path: &Path| {
            let file = UnitFile::parse_installed(path);
            // A new service finds its own unit running only if it may overwrite that unit's file.
            file.is_some_and(|file| {
                file.configures(unit) && (self.old.is_some() || file.is_drop_in || overwrites)
            })
        };
        let own_files = self.rate_paths(is_own_file);

        let restarts = self.new.turn.withdraws;
        let service = if restarts {
            self.rate(|path| !asks_for_reload(self.old, self.new, path))
        } else {
            Chance::Never
        };

        // An unchanged socket stays open, and the host restarts the service behind it instead.
        let is_old_socket = unit.ends_with(".socket")
            && self
                .old
                .is_some_and(|old| old.site_units().iter().any(|listed| listed == unit));
        if is_old_socket && own_files == Chance::Never && self.new.site_units().len() > 1 {
            return Vec::new();
        }

        let to_restart = |reason| to_command(CommandKind::Restart, shorten(unit), reason);
        let to_reload = |reason| to_command(CommandKind::Reload, shorten(unit), reason);
        let may_reload = !restarts
            || self.rate_paths(|path| asks_for_reload(self.old, self.new, path)) != Chance::Never;
        match own_files.max(service) {
            // A host reports whether a unit can reload only once one of its services lists that unit.
            Chance::Never if self.old.is_none() => vec![to_reload(Some(IF_NEW_AND_RELOADS))],
            Chance::Never => vec![to_reload(condition)],
            Chance::Certain => vec![to_restart(None)],
            Chance::Possible if !may_reload => vec![to_restart(Some(IF_PATHS_CHANGE))],
            Chance::Possible => {
                let reason = if restarts { IF_PATHS_CHANGE } else { IF_IN_USE };
                vec![to_restart(Some(reason)), to_reload(Some(IF_NOT_RESTARTED))]
            }
        }
    }

    /// Lists the unlisted units whose main file the service ships, and whose settings change.
    fn list_unlisted(&self, files: &[FileChange]) -> BTreeSet<String> {
        let mut units = BTreeSet::new();
        for change in files {
            if let Some(file) = UnitFile::parse_installed(&change.path)
                && (change.action == Action::Change || file.is_drop_in && self.old.is_some())
                && !self.is_listed(&file)
                && self.ships_main_file(&file.unit)
                && !self.has_timer(&file.unit)
            {
                units.insert(file.unit);
            }
        }
        units
    }

    /// Rates the hook's command, counting only the paths that `counts` accepts.
    fn rate(&self, counts: impl Fn(&Path) -> bool) -> Chance {
        let runs = |old: Option<&Hook>, paths: &[PathBuf]| {
            let paths = Vec::from_iter(paths.iter().filter(|path| counts(path)).cloned());
            predict_steps(old, self.new, &paths).command
        };

        let may_install =
            !self.new.words.is_empty() && !self.new.list_added_packages(self.old).is_empty();

        // A host may already run a service that is new in the site, as after a rebuild of the cluster.
        if runs(self.old.or(Some(self.new)), self.certain) {
            Chance::Certain
        } else if may_install || runs(self.old, self.possible) {
            Chance::Possible
        } else {
            Chance::Never
        }
    }

    /// Rates whether one of the service's paths that `counts` accepts changes.
    fn rate_paths(&self, counts: impl Fn(&Path) -> bool) -> Chance {
        let has_one = |paths: &[PathBuf]| paths.iter().any(|path| counts(path));

        if has_one(self.certain) {
            Chance::Certain
        } else if has_one(self.possible) {
            Chance::Possible
        } else {
            Chance::Never
        }
    }

    fn is_listed(&self, file: &UnitFile) -> bool {
        let mut units = self.new.site_units().iter();
        units.any(|unit| file.configures(unit))
    }

    fn ships_main_file(&self, unit: &str) -> bool {
        let mut files = self.new.list_dests().filter_map(UnitFile::parse_installed);
        files.any(|file| !file.is_drop_in && (file.unit == unit || file.configures(unit)))
    }

    fn has_timer(&self, unit: &str) -> bool {
        self.ships_main_file(&format!("{}.timer", shorten(unit)))
    }
}

/// Turns the reloads of the services that a host can only restart into restarts, and returns those services.
pub(super) fn replace_impossible_reloads<'u>(
    commands: &mut Vec<PlannedCommand>,
    cannot_reload: &'u BTreeSet<String>,
) -> Vec<&'u str> {
    let mut replaced = Vec::new();

    for unit in cannot_reload
        .iter()
        .filter_map(|unit| unit.strip_suffix(".service"))
    {
        let find = |kind| {
            let mut commands = commands.iter();
            commands.position(|command| command.kind == kind && command.text == unit)
        };
        let Some(reload) = find(CommandKind::Reload) else {
            continue;
        };
        let possible_restart = find(CommandKind::Restart);

        let condition = commands[reload].unknown.and(Some(IF_PATHS_CHANGE));
        commands[reload] = to_command(CommandKind::Restart, unit, condition);
        if let Some(position) = possible_restart {
            commands.remove(position);
        }
        replaced.push(unit);
    }
    replaced
}

/// Returns the name of a unit as users write it.
pub(super) fn shorten(unit: &str) -> &str {
    unit.trim_end_matches(".service")
}
