//! Loads the hooks of one origin, and keeps their definitions on disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use oxetcd_client::{Client, HookKeysError};
use oxetcd_fleet::hook_keys::{Rejection, SOURCE_NAME, to_hook_name};
use oxetcd_hookfile::schema::directory::{HookDirectory, PrintLine};
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::opt_in::{Origin, SourceError};
use oxetcd_hookfile::schema::stored::{self, StoredHook, StoredHooks};

use super::Departure;
use super::fetcher::{Fetcher, Snapshot};
use super::selection::{Selection, select};
use crate::hook::plan::{HookPlan, PlanError};
use crate::hook::sleep_until;
use crate::hook::status::Hold;

/// The reason why a host keeps a service that its site does not list.
pub(super) const NOT_APPLIED: &str = "the site has not been applied since the cluster or this host's rights were replaced; run etcdctl apply";

/// The interval for rechecking a local problem that blocks a hook, such as a missing user or a full disk.
const RECHECK_AFTER: Duration = Duration::from_secs(2);

pub(super) struct Loader {
    directory: PathBuf,
    state: PathBuf,
    /// The file that has the saved definitions.
    pub(super) file: PathBuf,
    client: Arc<Client>,
    print: PrintLine,
    /// The origin that is named in the last valid `hooks-from` file.
    pub(super) origin: Option<Origin>,
    fetcher: Option<Fetcher>,
    pub(super) snapshot: Option<Snapshot>,
    /// Whether the hook definitions have been fetched again since the first successful fetch.
    ///
    /// A hook that is added after the first fetch starts on all hosts at the same time. If that
    /// hook sets `rollout`, even its first run must therefore wait for a turn.
    pub(super) is_following: bool,
    /// The hook definitions that this host has accepted or rejected.
    pub(super) selection: Selection,
    /// The index or revision of the keys that `selection` was made from.
    pub(super) index: u64,
    /// The hook definitions that are saved on disk. A removed hook's definition is kept until that
    /// hook has stopped.
    pub(super) saved: StoredHooks,
    fetch_error: Option<HookKeysError>,
    save_error: Option<String>,
    recheck_at: Option<Instant>,
}

impl Loader {
    /// Creates an empty set of hooks. Call [`Self::follow`] to start loading hooks from keys.
    pub(super) fn new(
        directory: &Path,
        state: &Path,
        file: PathBuf,
        client: &Arc<Client>,
        print: PrintLine,
    ) -> Self {
        Self {
            directory: directory.to_owned(),
            state: state.to_owned(),
            file,
            client: Arc::clone(client),
            print,
            origin: None,
            fetcher: None,
            snapshot: None,
            is_following: false,
            selection: Selection::default(),
            index: 0,
            saved: StoredHooks::new(),
            fetch_error: None,
            save_error: None,
            recheck_at: None,
        }
    }

    pub(super) fn follow(&mut self, origin: Option<Origin>) {
        if origin == self.origin {
            return;
        }

        let prefixes = origin.as_ref().map(Origin::to_prefixes);
        self.saved = stored::load(&self.file).unwrap_or_else(|error| {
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

        let hooks = self.selection.hooks.values();
        let clusters = hooks.map(|hook| hook.cluster.clone()).collect();
        self.fetcher = origin
            .as_ref()
            .map(|origin| Fetcher::start(&self.client, origin, clusters));
        self.origin = origin;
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

    /// Returns the hooks that are defined in keys, by name.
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
                let departure = match &self.origin {
                    Some(origin) if hook.is_among(&origin.to_prefixes()) => {
                        Departure::KeyMissing(self.index)
                    }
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
        let _ = stored::save(&self.file, &self.saved);
        true
    }

    /// Returns the name and the text of each hook that was rejected or for which `cannot_start`
    /// holds. Returns `None` while this host does not know its current hooks.
    pub(super) fn list_unusable(
        &self,
        cannot_start: impl Fn(&str) -> bool,
    ) -> Option<Vec<(String, String)>> {
        let knows_no_sites =
            self.is_of_site() && matches!(self.fetch_error, Some(HookKeysError::Unsupported(_)));
        if self.origin.is_none() || knows_no_sites {
            return Some(Vec::new());
        }

        // A service that this host has not heard of may have superseded the removed hook.
        let may_be_stale = self.is_of_site() && self.fetch_error.is_some();
        if self.save_error.is_some() || may_be_stale {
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

    fn is_of_site(&self) -> bool {
        matches!(self.origin, Some(Origin::Site(_)))
    }

    /// Returns whether the hooks must stop watching their definitions. A site's hook never does,
    /// because its definition and its values share their rights.
    fn is_denied(&self) -> bool {
        !self.is_of_site() && matches!(self.fetch_error, Some(HookKeysError::Refused(_)))
    }

    pub(super) fn choose_hooks(&mut self) {
        self.recheck_at = None;
        let (Some(origin), Some(snapshot)) = (&self.origin, &self.snapshot) else {
            return;
        };

        // `held` lists the hooks whose definitions were lost when a new cluster replaced the old
        // one. Drop these hooks once the operator has approved the new cluster with `etcdctl hook
        // accept`.
        let mut before = self.selection.hooks.clone();
        if self
            .find_hold()
            .is_some_and(|hold| hold.is_accepted(&self.file))
        {
            before.retain(|name, _| !self.selection.held.contains(name));
        }

        let mut lacks_user = false;
        let selection = select(&origin.to_prefixes(), snapshot, &before, |name, hook| {
            if !self.is_of_site() && HookDirectory::has_file(&self.directory, name) {
                let path = self.directory.join(format!("{name}.yaml"));
                return Err((Rejection::Shadowed, path.display().to_string()));
            }

            let plan = HookPlan::new(name, hook, &self.directory, &self.state);
            lacks_user |= matches!(plan, Err(PlanError::User(..)));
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

        if lacks_user || self.save_error.is_some() || self.find_hold().is_some() {
            self.recheck_at = Some(Instant::now() + RECHECK_AFTER);
        }
    }

    fn save(&mut self, hooks: &StoredHooks) -> Result<(), SourceError> {
        let mut merged = self.saved.clone();
        merged.extend(hooks.clone());

        if merged != self.saved {
            stored::save(&self.file, &merged)
                .map_err(|error| SourceError::Write(self.file.clone(), error))?;
            self.saved = merged;
        }
        Ok(())
    }

    /// Returns the hold that `etcdctl hook accept` can end. Only an apply ends that of a site.
    pub(super) fn find_hold(&self) -> Option<Hold> {
        if self.is_of_site() {
            return None;
        }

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
    pub(super) fn find_fault(&self) -> Option<String> {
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
            let hold = self.find_hold();
            return Some(
                hold.as_ref()
                    .map_or_else(|| NOT_APPLIED.to_owned(), Hold::describe),
            );
        }
        self.find_fault()
    }

    /// Returns the cause if the cluster cannot be reached.
    pub(super) fn find_outage(&self) -> Option<&str> {
        match &self.fetch_error {
            Some(HookKeysError::Unavailable(cause)) => Some(cause),
            Some(_) | None => None,
        }
    }
}
