//! Handles hooks that are no longer defined: retires them, or names the files that they leave.
//!
//! - `instances` asks whether the other hosts can spare the hook's services.
//! - `note` keeps a removed hook's definition on disk.
//! - `rules` decides whether and when the hook is retired.
//! - `site` keeps a site's service working until it may leave.
//! - `task` retires one hook, with `service::retirement`.

mod instances;
mod note;
mod rules;
mod site;
mod task;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::{fs, io};

use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Interval;

use oxetcd_base::util::tick::aligned_interval;
use oxetcd_base::util::user_file;
use oxetcd_client::Client;
use oxetcd_fleet::report::Leftover;
use oxetcd_hookfile::leftovers::{LEFTOVER_INTERVAL, describe_paths};
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::stored::StoredHook;
use oxetcd_system::host::atomic_file::remove_if_exists;

use self::note::{Definition, Note, State, to_path, to_record_path};
pub(super) use self::rules::Presence;
use self::rules::{HookFacts, HostHooks};
use self::task::RemovalTask;
use super::forget;
use super::set::HookSet;
use super::source::Departure;
use crate::hook::process::shutdown::Stage;
use crate::hook::record::owned;
use crate::hook::record::state_file::RenderRecord;
use crate::hook::status::notify::Notify;

/// The removed hooks of this process.
pub(crate) struct Removals {
    directory: PathBuf,
    state: PathBuf,
    client: Arc<Client>,
    verified_client: Arc<Client>,
    notify: Rc<Notify>,
    pending: BTreeMap<String, PendingRemoval>,
    tasks: JoinSet<(String, bool)>,
    host: Rc<RefCell<HostHooks>>,
    pub(super) remains: Remains,
    clock: Interval,
}

/// The leftovers of removed hooks on this host. All but `warnings` cover only the removals that this
/// process has finished.
#[derive(Default)]
pub(super) struct Remains {
    /// A warning for each removed hook that has left files.
    pub(crate) warnings: Vec<String>,
    pub(crate) paths: Vec<Leftover>,
    /// The unit that each service of a site has left running.
    pub(crate) running_units: BTreeMap<String, String>,
    /// The services in `running_units` whose unit was stopped and disabled before they started it.
    pub(super) started_by: BTreeSet<String>,
}

struct PendingRemoval {
    hook: Hook,
    stage: watch::Sender<Stage>,
}

/// Returns a warning for each removed hook whose files are still on this host, or still in use.
pub fn list_leftovers(state: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, note) in Note::read_all(state) {
        if note.state != State::Ended {
            continue;
        }

        let kind = if note.site.is_some() {
            "service"
        } else {
            "hook"
        };
        if let Some(cause) = &note.missed_reload {
            warnings.push(format!(
                "the removed {kind} {name} has not reloaded its program ({cause}), which may still use the removed files; \
                 reload or restart it, and delete {}",
                to_path(state, &name).display()
            ));
        }

        let paths = owned::list_present(&to_record_path(state, &name));
        if !paths.is_empty() {
            let paths = describe_paths(&paths);
            let remains = match &note.running_unit {
                Some(unit) => format!("{unit} running, with {paths}, which the unit may need"),
                None => format!("{paths}; remove what you no longer need"),
            };
            warnings.push(format!(
                "the removed {kind} {name} has left {remains}; to end this warning, delete {}",
                to_path(state, &name).display()
            ));
        }
    }
    warnings
}

impl Remains {
    fn replace(&mut self, name: &str, note: &Note, paths: Vec<Leftover>) {
        self.forget(name);
        self.paths.extend(paths);
        Leftover::keep_latest(&mut self.paths);

        if let Some(unit) = &note.running_unit {
            self.running_units.insert(name.to_owned(), unit.clone());
        }
        if note.has_started_unit {
            self.started_by.insert(name.to_owned());
        }
    }

    fn forget(&mut self, name: &str) {
        self.paths.retain(|leftover| leftover.hook != name);
        self.running_units.remove(name);
        self.started_by.remove(name);
    }
}

impl Removals {
    pub(crate) fn new(
        set: &HookSet,
        client: &Arc<Client>,
        verified_client: &Arc<Client>,
        notify: &Rc<Notify>,
    ) -> Self {
        Self {
            directory: std::path::absolute(&set.directory).unwrap_or_default(),
            state: set.state.clone(),
            client: Arc::clone(client),
            verified_client: Arc::clone(verified_client),
            notify: Rc::clone(notify),
            pending: BTreeMap::new(),
            tasks: JoinSet::new(),
            host: Rc::default(),
            remains: Remains {
                warnings: list_leftovers(&set.state),
                ..Remains::default()
            },
            clock: aligned_interval(LEFTOVER_INTERVAL),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) fn is_pending(&self, name: &str) -> bool {
        self.pending.contains_key(name)
    }

    pub(super) fn list_pending(&self) -> impl Iterator<Item = (&String, &Hook)> {
        self.pending
            .iter()
            .map(|(name, removal)| (name, &removal.hook))
    }

    /// Records that a hook starts. Keeps the text of a hook file with `prune`, for its retirement.
    pub(super) fn note_defined(&mut self, name: &str, hook: &Hook) {
        self.remains.forget(name);
        self.warn_if_unsaved(name, forget::mark_present(&self.state, name));

        // An event hook has no files, so those of a state hook that it replaces are leftovers.
        if !hook.is_by_state() {
            let was_by_state = self.notify.update(name, |status| status.progress.is_some());
            if was_by_state || Note::read(&self.state, name).is_some() {
                return self.note_leftovers(name);
            }
        }

        let saved = if hook.prunes && hook.source.is_none() {
            let path = self.directory.join(format!("{name}.yaml"));
            let text =
                user_file::read_bytes(&path, user_file::SIZE_MAX).and_then(user_file::decode);
            text.and_then(|text| {
                let note = Note::new(&self.directory, Definition::File(text), State::Defined);
                note.save(&self.state, name)
            })
        } else {
            remove_if_exists(&to_path(&self.state, name))
        };
        self.warn_if_unsaved(name, saved);
    }

    /// Begins the removal of a hook from a key, which has stopped.
    pub(super) fn add_key_hook(&mut self, name: &str, stored: &StoredHook, departure: Departure) {
        let Ok(hook) = stored.parse() else {
            return;
        };
        let is_listed = hook.site.is_some();
        if !(hook.has_files() || is_listed) || self.is_pending(name) {
            return;
        }

        let modified = stored.modified;
        let (state, index) = match departure {
            // A site's hook goes missing only from a deliberate list, so no history is needed.
            Departure::KeyMissing(index) if is_listed => (State::retiring(None), index),
            Departure::KeyMissing(index) => (State::Missing { modified }, index),
            Departure::Moved if hook.prunes => (State::retiring(None), 0),
            Departure::Moved | Departure::OptedOut => return self.end(name),
        };

        let definition = Definition::Key(stored.source.clone());
        let mut note = Note::new(&self.directory, definition, state);
        note.index = index;
        self.warn_if_unsaved(name, note.save(&self.state, name));
        self.start(name, note);
    }

    /// Begins or resumes the noted removal of each hook that is not defined.
    pub(crate) fn resume(&mut self, is_defined: impl Fn(&str) -> bool) {
        for (name, mut note) in Note::read_all(&self.state) {
            let is_open = note.state != State::Ended && note.directory == self.directory;
            if !is_open || self.is_pending(&name) || is_defined(&name) {
                continue;
            }

            if note.state == State::Defined {
                if self.is_set_aside(&name) {
                    self.end(&name);
                    continue;
                }
                note.state = State::retiring(None);
            }
            self.start(&name, note);
        }
    }

    /// Ends a removal. The files that still exist are leftovers from now on.
    pub(crate) fn end(&mut self, name: &str) {
        self.note_leftovers(name);
        self.notify.remove(name);

        // A disabled hook keeps its state, so that it can catch up whenever it returns.
        if !self.is_set_aside(name) {
            self.warn_if_unsaved(name, forget::mark_gone(&self.state, name));
        }
    }

    fn note_leftovers(&mut self, name: &str) {
        let mut note = Note::new(&self.directory, Definition::Omitted, State::Ended);
        if let Some(last) = Note::read(&self.state, name) {
            note.missed_reload = last.missed_reload;
            note.site = last.site;
            note.running_unit = last.running_unit;
            note.has_started_unit = last.has_started_unit;
        }

        let record = to_record_path(&self.state, name);
        let paths = owned::list_present(&record);
        self.remains
            .replace(name, &note, owned::describe_present(name, &record, &paths));

        let saved = if paths.is_empty() && note.missed_reload.is_none() {
            remove_if_exists(&to_path(&self.state, name))
        } else {
            note.save(&self.state, name)
        };
        self.warn_if_unsaved(name, saved);

        self.remains.warnings = list_leftovers(&self.state);
    }

    /// Asks the removal of a hook that is defined again to stop. Returns whether there is one.
    pub(crate) fn cancel(&self, name: &str) -> bool {
        if let Some(removal) = self.pending.get(name) {
            removal.stage.send_replace(Stage::Stopping);
        }
        self.is_pending(name)
    }

    pub(super) fn shut_down(&self, stage: Stage) {
        for removal in self.pending.values() {
            removal.stage.send_replace(stage);
        }
    }

    /// Tells the removals which other hooks the host has. `unusable` has the name and the text of
    /// each rejected definition, and is `None` while the definitions are unknown.
    pub(crate) fn observe<'a>(
        &'a self,
        running: impl Iterator<Item = (&'a String, &'a Hook, Presence)>,
        unusable: Option<Vec<(String, String)>>,
    ) {
        let pending = self.pending.iter();
        let leaving = pending.map(|(name, removal)| (name, &removal.hook, Presence::Leaving));

        let mut hooks = BTreeMap::new();
        let mut site_units = BTreeSet::new();
        for (name, hook, presence) in running.chain(leaving) {
            if let Some(site) = &hook.site
                && presence != Presence::Leaving
            {
                site_units.extend(site.units.clone());
            }

            let record = RenderRecord::peek(&to_record_path(&self.state, name));
            let passed = record.parse_hook();
            let mut after = Vec::new();
            for version in passed.iter().chain([hook]) {
                // A site's service that stays may be waiting for one that needs the leaving one's port.
                if version.site.is_none() || presence == Presence::Leaving {
                    after.extend_from_slice(&version.after);
                }
                after.extend_from_slice(version.backends());
            }

            let facts = HookFacts {
                dests: hook.list_dests().map(PathBuf::from).collect(),
                after,
                presence,
            };
            hooks.insert(name.clone(), facts);
        }

        self.host.replace(HostHooks {
            is_complete: unusable.is_some(),
            hooks,
            unusable: unusable.unwrap_or_default(),
            site_units,
        });
    }

    /// Waits until a removal has stopped or the leftovers have changed. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<(), JoinError> {
        loop {
            tokio::select! {
                Some(ended) = self.tasks.join_next() => {
                    let (name, is_finished) = ended?;
                    self.pending.remove(&name);
                    if is_finished {
                        self.end(&name);
                    }
                    return Ok(());
                }
                _ = self.clock.tick(), if !self.remains.warnings.is_empty() => {}
                else => return std::future::pending().await,
            }

            let warnings = list_leftovers(&self.state);
            if warnings != self.remains.warnings {
                self.remains.warnings = warnings;
                return Ok(());
            }
        }
    }

    fn start(&mut self, name: &str, note: Note) {
        let Some(hook) = note.parse_hook() else {
            return self.end(name);
        };
        let client = match hook.source {
            Some(_) => &self.verified_client,
            None => &self.client,
        };

        let stage = watch::Sender::new(Stage::Running);
        let task = RemovalTask {
            name: name.to_owned(),
            hook: hook.clone(),
            note,
            state: self.state.clone(),
            client: Arc::clone(client),
            host: Rc::clone(&self.host),
            stage: stage.subscribe(),
            notify: Rc::clone(&self.notify),
            retirement: None,
            following: None,
            has_awaited_primary: false,
        };
        task.show_start();
        self.tasks.spawn_local(task.run());
        self.pending
            .insert(name.to_owned(), PendingRemoval { hook, stage });
    }

    /// Returns whether the hook's file was only renamed, as to `NAME.yaml.off`, or is a broken link.
    fn is_set_aside(&self, name: &str) -> bool {
        let Ok(entries) = fs::read_dir(&self.directory) else {
            return true;
        };
        entries.flatten().any(|entry| {
            let file = entry.file_name();
            let ending = file.to_str().and_then(|file| file.strip_prefix(name));
            ending.is_some_and(|ending| {
                matches!(ending, ".yaml" | ".yml") || ending.starts_with(".yaml.")
            })
        })
    }

    fn warn_if_unsaved(&self, name: &str, saved: io::Result<()>) {
        if let Err(error) = saved {
            let path = to_path(&self.state, name);
            let text = format!("warning: cannot update {}: {error}", path.display());
            self.notify.log(Some(name), &text);
        }
    }
}
