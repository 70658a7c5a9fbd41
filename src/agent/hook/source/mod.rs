//! Implements `hooks-from`, which loads hook definitions from the keys below configured prefixes.
//! These hooks run in addition to the local hook files.
//!
//! - `fetcher` reads the keys.
//! - `selection` decides which hooks to run.
//!
//! Each definition is saved to disk before its hook starts, and kept until the hook has ended. The
//! hook can therefore still roll back after a crash.

mod fetcher;
mod selection;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use self::fetcher::{Fetcher, Snapshot};
use self::selection::{Selection, select};
use super::notify::Notify;
use super::plan::HookPlan;
use super::schema::directory::HookDirectory;
use super::schema::file::Hook;
use super::schema::opt_in::{SourceError, read_opt_in};
use super::schema::stored::{self, StoredHook, StoredHooks};
use super::status::{self, Hold};
use super::{PrintLine, hold, sleep_until};
use crate::client::{Client, HookKeysError};
use crate::fleet::hook_keys::{HookPrefixes, HookSource, Rejection, SOURCE_NAME, to_hook_name};
use crate::fleet::hook_source::HOOK_SCHEMA;

/// The interval for rechecking a local problem that blocks a hook, such as a missing user or a full disk.
const RECHECK_AFTER: Duration = Duration::from_secs(2);

/// The reason why a host no longer has a hook from a key.
#[derive(Clone, Copy)]
pub(super) enum Departure {
    /// The key did not exist at this index.
    KeyMissing(u64),
    /// The file `hooks-from` now lists other prefixes.
    Moved,
    /// The file `hooks-from` is gone.
    OptedOut,
}

/// The hooks that a host loads from cluster keys instead of local files.
pub(super) struct KeyHooks {
    directory: PathBuf,
    state: PathBuf,
    client: Arc<Client>,
    print: PrintLine,
    /// The key prefixes to load hooks from, as listed in the last valid `hooks-from` file.
    prefixes: Option<HookPrefixes>,
    fetcher: Option<Fetcher>,
    snapshot: Option<Snapshot>,
    /// Whether the hook definitions have been fetched again since the first successful fetch.
    ///
    /// A hook that is added after the first fetch starts on all hosts at the same time. If that
    /// hook sets `rollout`, even its first run must therefore wait for a turn.
    pub(super) is_following: bool,
    /// The hook definitions that this host has accepted or rejected.
    selection: Selection,
    /// The index or revision of the keys that `selection` was made from.
    index: u64,
    /// The hook definitions that are saved on disk. A removed hook's definition is kept until that
    /// hook has stopped.
    saved: StoredHooks,
    opt_in_error: Option<String>,
    fetch_error: Option<HookKeysError>,
    save_error: Option<String>,
    recheck_at: Option<Instant>,
}

impl KeyHooks {
    /// Creates an empty set of hooks. Call [`Self::read_opt_in`] to start loading hooks from keys.
    pub(super) fn new(
        directory: &Path,
        state: &Path,
        client: &Arc<Client>,
        print: PrintLine,
    ) -> Self {
        Self {
            directory: directory.to_owned(),
            state: state.to_owned(),
            client: Arc::clone(client),
            print,
            prefixes: None,
            fetcher: None,
            snapshot: None,
            is_following: false,
            selection: Selection::default(),
            index: 0,
            saved: StoredHooks::new(),
            opt_in_error: None,
            fetch_error: None,
            save_error: None,
            recheck_at: None,
        }
    }

    /// Reads the local file that lists the key prefixes to load hooks from (`hooks-from`), and
    /// watches those prefixes. If the file is invalid, keeps watching the previous prefixes.
    pub(super) fn read_opt_in(&mut self) {
        let opt_in = read_opt_in(&self.directory);
        self.opt_in_error = opt_in.as_ref().err().map(SourceError::to_string);

        if let Ok(prefixes) = opt_in
            && prefixes != self.prefixes
        {
            self.follow(prefixes);
        }

        // Decide again which hooks to run, even if the prefixes are unchanged, because a local hook
        // file may have been added or removed. If a local file and a key in the cluster both define
        // a hook with the same name, the local definition is used.
        self.choose_hooks();
    }

    fn follow(&mut self, prefixes: Option<HookPrefixes>) {
        self.saved = stored::load(&self.state).unwrap_or_else(|error| {
            (self.print)(Some(SOURCE_NAME), &format!("warning: {error}"));
            StoredHooks::new()
        });

        let mut hooks = self.saved.clone();
        hooks.retain(|_, hook| {
            prefixes
                .as_ref()
                .is_some_and(|prefixes| hook.is_among(prefixes))
        });
        self.selection = Selection {
            hooks,
            ..Selection::default()
        };

        self.fetcher = prefixes
            .as_ref()
            .map(|prefixes| Fetcher::start(&self.client, prefixes));
        self.prefixes = prefixes;
        self.snapshot = None;
        self.is_following = false;
        self.fetch_error = None;
        self.index = 0;
    }

    /// Waits until hook definitions are fetched or a scheduled recheck is due, and then selects the
    /// hooks to run. Returns whether the result of [`Self::list`] may have changed.
    ///
    /// This method is cancel safe.
    pub(super) async fn next(&mut self) -> bool {
        let was_denied = self.is_denied();
        let Some(fetcher) = &mut self.fetcher else {
            return std::future::pending().await;
        };

        tokio::select! {
            Some(fetched) = fetcher.results.recv() => match fetched {
                Ok(snapshot) => {
                    self.is_following = self.snapshot.is_some();
                    self.snapshot = Some(snapshot);
                    self.fetch_error = None;
                }
                // Do not let an outage overwrite an earlier error, such as a denied permission, which may still apply.
                Err(HookKeysError::Unavailable(_)) if self.fetch_error.is_some() => {}
                Err(error) => self.fetch_error = Some(error),
            },
            () = sleep_until(self.recheck_at) => {}
        }

        let before = self.selection.hooks.clone();
        let was_rechecking = self.recheck_at.is_some();
        self.choose_hooks();

        let has_recovered = was_rechecking && self.recheck_at.is_none();
        self.selection.hooks != before || self.is_denied() != was_denied || has_recovered
    }

    /// Returns the hooks that are defined in keys, by name. The caller must skip a hook if a local
    /// hook file has the same name.
    pub(super) fn list(&self) -> BTreeMap<String, Result<Hook, SourceError>> {
        let is_verified = !self.client.list_verified_endpoints().is_empty();

        let mut hooks = BTreeMap::new();
        for (name, stored) in &self.selection.hooks {
            // Refuse to run hooks from keys unless the server is authenticated, even if their
            // definitions are already saved locally. A fake server could gain root through the
            // values that it serves, for example if a hook renders them into a systemd unit.
            let hook = if is_verified {
                stored.parse()
            } else {
                Err(SourceError::Unverified)
            };
            hooks.insert(
                name.clone(),
                hook.map(|hook| Hook {
                    is_detached: self.is_denied(),
                    ..hook
                }),
            );
        }
        hooks
    }

    /// Returns the display name of the key that defines the hook `name`.
    pub(super) fn find_label(&self, name: &str) -> Option<String> {
        Some(self.selection.hooks.get(name)?.source.label())
    }

    /// Deletes the local copy of each hook definition that was removed from the cluster, once that
    /// hook has stopped. Returns whether any copy was deleted.
    ///
    /// Each definition is passed to `hand_over` first, so that a crash cannot lose its retirement.
    pub(super) fn forget_ended(
        &mut self,
        is_running: impl Fn(&str) -> bool,
        mut hand_over: impl FnMut(&str, &StoredHook, Departure),
    ) -> bool {
        let has_ended =
            |name: &&String| !self.selection.hooks.contains_key(*name) && !is_running(name);
        let ended = Vec::from_iter(self.saved.keys().filter(has_ended).cloned());
        if ended.is_empty() {
            return false;
        }

        for name in &ended {
            if let Some(hook) = self.saved.remove(name) {
                let departure = match &self.prefixes {
                    Some(prefixes) if hook.is_among(prefixes) => Departure::KeyMissing(self.index),
                    Some(_) => Departure::Moved,
                    None => Departure::OptedOut,
                };
                hand_over(name, &hook, departure);
            }

            // Delete an event hook's state file, so that the hook does not replay missed changes if it is added again.
            // State hooks have no file of this name.
            let _ = std::fs::remove_file(self.state.join(format!("{name}.state")));
        }

        // Ignore a failure to save. The removed hooks then stay in the file on disk, but the next
        // start removes them again.
        let _ = stored::save(&self.state, &self.saved);
        true
    }

    /// Returns the name and the text of each hook that was rejected or for which `cannot_start`
    /// holds. Returns `None` while this host does not know its current hooks.
    pub(super) fn list_unusable(
        &self,
        cannot_start: impl Fn(&str) -> bool,
    ) -> Option<Vec<(String, String)>> {
        if self.prefixes.is_none() && self.opt_in_error.is_none() {
            return Some(Vec::new());
        }
        if self.save_error.is_some() {
            return None;
        }

        let mut unusable = Vec::new();
        for key in &self.snapshot.as_ref()?.keys.keys {
            let name = to_hook_name(&key.key);
            let mut rejected = self.selection.rejected.iter();
            let is_rejected =
                rejected.any(|hook| hook.key == key.key && hook.kind != Rejection::Shadowed);
            if is_rejected || cannot_start(name) {
                unusable.push((name.to_owned(), key.value.to_text().into_owned()));
            }
        }
        Some(unusable)
    }

    fn is_denied(&self) -> bool {
        matches!(self.fetch_error, Some(HookKeysError::Refused(_)))
    }

    fn choose_hooks(&mut self) {
        self.recheck_at = None;
        let (Some(prefixes), Some(snapshot)) = (&self.prefixes, &self.snapshot) else {
            return;
        };

        // `held` lists the hooks whose definitions were lost when a new cluster replaced the old
        // one. Drop these hooks once the operator has approved the new cluster with `etcdctl hook
        // accept`.
        let mut before = self.selection.hooks.clone();
        if self
            .find_hold()
            .is_some_and(|hold| hold.is_accepted(&stored::to_path(&self.state)))
        {
            before.retain(|name, _| !self.selection.held.contains(name));
        }

        let mut lacks_user = false;
        let selection = select(prefixes, snapshot, &before, |name, hook| {
            if HookDirectory::has_file(&self.directory, name) {
                let path = self.directory.join(format!("{name}.yaml"));
                return Err((Rejection::Shadowed, path.display().to_string()));
            }

            let plan = HookPlan::new(name, hook, &self.directory, &self.state);
            lacks_user |= plan.is_err();
            plan.map(drop)
                .map_err(|error| (Rejection::Invalid, error.to_string()))
        });

        let index = snapshot.keys.index;
        self.save_error = self
            .save(&selection.hooks)
            .err()
            .map(|error| error.to_string());
        if self.save_error.is_none() {
            self.selection = selection;
            self.index = index;
        }

        if lacks_user || self.save_error.is_some() || !self.selection.held.is_empty() {
            self.recheck_at = Some(Instant::now() + RECHECK_AFTER);
        }
    }

    fn save(&mut self, hooks: &StoredHooks) -> Result<(), SourceError> {
        let mut merged = self.saved.clone();
        merged.extend(hooks.clone());

        if merged != self.saved {
            stored::save(&self.state, &merged)
                .map_err(|error| SourceError::Write(stored::to_path(&self.state), error))?;
            self.saved = merged;
        }
        Ok(())
    }

    fn find_hold(&self) -> Option<Hold> {
        let first = self.selection.held.first()?;
        Some(Hold {
            cluster: self.snapshot.as_ref()?.cluster.clone(),
            example: self.find_label(first),
            is_of_hooks: true,
            ..Hold::default()
        })
    }

    /// Returns the error, if any, from fetching the hook definitions or from saving them to disk.
    /// Ignores transient outages of the cluster.
    fn find_fault(&self) -> Option<String> {
        let lasting = self
            .fetch_error
            .as_ref()
            .filter(|error| !matches!(error, HookKeysError::Unavailable(_)));
        lasting
            .map(HookKeysError::to_string)
            .or_else(|| self.save_error.clone())
    }

    /// Returns why the running hook `name` cannot be updated to the definition that is now stored
    /// in its key. Returns `None` if the update is possible.
    pub(super) fn find_obstacle(&self, name: &str) -> Option<String> {
        let mut rejected = self.selection.rejected.iter();
        if let Some(hook) = rejected.find(|hook| to_hook_name(&hook.key) == name) {
            return Some(hook.explain());
        }
        if self.selection.held.contains(name) {
            return self.find_hold().as_ref().map(Hold::describe);
        }
        self.find_fault()
    }

    /// Publishes the status of loading hooks from keys (`hooks-from`), and logs new problems.
    /// `is_settled` means that the running hooks match the loaded definitions.
    pub(super) fn report(&self, notify: &Notify, is_settled: bool, leftovers: &[String]) {
        // Do not publish if a local hook is itself named `hooks-from`, because that would overwrite
        // the hook's status. Older releases allowed that name.
        if HookDirectory::has_file(&self.directory, SOURCE_NAME) {
            if let Some(error) = &self.opt_in_error {
                (self.print)(None, error);
            }
            return;
        }
        if self.prefixes.is_none() && self.opt_in_error.is_none() {
            return notify.remove(SOURCE_NAME);
        }

        let before = notify
            .update(SOURCE_NAME, |status| status.hooks_from.take())
            .unwrap_or_default();
        let HookPrefixes { api, prefixes } = self.prefixes.clone().unwrap_or_default();
        let labels = Vec::from_iter(prefixes.iter().map(|prefix| api.label(prefix)));
        let source = HookSource {
            schema: HOOK_SCHEMA,
            api,
            prefixes,
            index: if is_settled {
                self.index
            } else {
                before.index.min(self.index)
            },
            fault: self.opt_in_error.clone().or_else(|| self.find_fault()),
            rejected: self.selection.rejected.clone(),
        };

        let known = status::list_source_problems(&before);
        for problem in status::list_source_problems(&source) {
            if !known.contains(&problem) {
                (self.print)(Some(SOURCE_NAME), &problem);
            }
        }

        notify.update(SOURCE_NAME, |status| {
            status.key = labels.join(",");
            status.directory = std::path::absolute(&self.directory).ok();
            status.started_at.get_or_insert_with(status::now);
            status.index = self.snapshot.as_ref().map(|_| source.index);
            status.hooks_from = Some(source);
            status.notices.warnings = leftovers.to_vec();

            match &self.fetch_error {
                Some(HookKeysError::Unavailable(cause)) => status.block(cause),
                Some(_) | None => status.unblock(),
            }
        });
        hold::report(
            self.find_hold().as_ref(),
            SOURCE_NAME,
            &stored::to_path(&self.state),
            notify,
            self.print,
        );
    }
}
