//! Implements `hooks-from`, which loads hook definitions from the keys below configured prefixes,
//! and from a site. These hooks run in addition to the local hook files.
//!
//! - `loader` follows one of the two origins.
//! - `fetcher` reads the keys.
//! - `selection` decides which hooks to run.
//! - `report` publishes the status.
//!
//! Among hooks of one name, the site's hook wins, then a local file, then a key below a prefix.
//!
//! Each definition is saved to disk before its hook starts, and kept until the hook has ended. The
//! hook can therefore still roll back after a crash.

mod fetcher;
mod loader;
mod report;
mod selection;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use oxetcd_client::Client;
use oxetcd_hookfile::schema::directory::{HookDirectory, PrintLine};
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::opt_in::{OptIn, Origin, SourceError, read_opt_in};
use oxetcd_hookfile::schema::stored::{self, StoredHook};

use self::loader::Loader;

/// The reason why a host no longer has a hook from a key.
#[derive(Clone, Copy)]
pub(super) enum Departure {
    /// The key did not exist at this index.
    KeyMissing(u64),
    /// The file `hooks-from` now lists other prefixes, or another site.
    Moved,
    /// The file `hooks-from` is gone.
    OptedOut,
}

/// The hooks that a host loads from cluster keys instead of local files.
pub(super) struct KeyHooks {
    directory: PathBuf,
    /// The content of the last valid `hooks-from` file.
    opt_in: OptIn,
    opt_in_error: Option<String>,
    prefixes: Loader,
    site: Loader,
}

impl KeyHooks {
    /// Creates an empty set of hooks. Call [`Self::read_opt_in`] to start loading hooks from keys.
    pub(crate) fn new(
        directory: &Path,
        state: &Path,
        client: &Arc<Client>,
        print: PrintLine,
    ) -> Self {
        let to_loader = |file| Loader::new(directory, state, file, client, print);
        Self {
            directory: directory.to_owned(),
            opt_in: OptIn::default(),
            opt_in_error: None,
            prefixes: to_loader(stored::to_path(state)),
            site: to_loader(stored::to_site_path(state)),
        }
    }

    /// Reads the file `hooks-from`, and watches its origins. If the file is invalid, keeps watching
    /// the previous origins.
    pub(crate) fn read_opt_in(&mut self) {
        let opt_in = read_opt_in(&self.directory);
        self.opt_in_error = opt_in.as_ref().err().map(SourceError::to_string);
        if let Ok(opt_in) = opt_in {
            self.opt_in = opt_in.unwrap_or_default();
        }

        let OptIn { prefixes, site } = self.opt_in.clone();
        self.prefixes.follow(prefixes.map(Origin::Prefixes));
        self.site.follow(site.map(Origin::Site));

        // Decide again which hooks to run, even if the origins are unchanged, because a local hook
        // file may have been added or removed.
        self.prefixes.choose_hooks();
        self.site.choose_hooks();
    }

    /// Waits for news from either origin. Returns whether the result of [`Self::list`] may have
    /// changed. Cancel safe.
    pub(crate) async fn next(&mut self) -> bool {
        tokio::select! {
            has_changed = self.prefixes.next() => has_changed,
            has_changed = self.site.next() => has_changed,
        }
    }

    /// Returns the hooks that are defined in keys, by name. The caller must skip a hook if a local
    /// hook file has the same name, unless the hook [is in the site](Self::is_in_site).
    pub(crate) fn list(&self) -> BTreeMap<String, Result<Hook, SourceError>> {
        let mut hooks = self.prefixes.list();
        hooks.extend(self.site.list());
        hooks
    }

    pub(super) fn has_site(&self) -> bool {
        self.opt_in.site.is_some()
    }

    pub(super) fn is_in_site(&self, name: &str) -> bool {
        self.site.selection.hooks.contains_key(name)
    }

    /// Returns whether the hook `name` comes from a later fetch than the first one.
    pub(super) fn is_following(&self, name: &str) -> bool {
        self.find_loader(name).is_following
    }

    /// Returns the display name of the key that defines the hook `name`.
    pub(super) fn find_label(&self, name: &str) -> Option<String> {
        self.find_loader(name).find_label(name)
    }

    /// Returns why the running hook `name` cannot be updated to the definition in its key.
    pub(crate) fn find_obstacle(&self, name: &str) -> Option<String> {
        self.find_loader(name).find_obstacle(name)
    }

    fn find_loader(&self, name: &str) -> &Loader {
        if self.site.saved.contains_key(name) {
            &self.site
        } else {
            &self.prefixes
        }
    }

    /// Lists the site's hooks that have left this host, and whose removal has not begun.
    pub(super) fn list_departed(&self) -> BTreeMap<String, Hook> {
        let departed = self
            .site
            .saved
            .iter()
            .filter(|(name, _)| !self.is_in_site(name));
        departed
            .filter_map(|(name, stored)| Some((name.clone(), stored.parse().ok()?)))
            .collect()
    }

    /// Deletes the local copy of each removed definition that is no longer in use. Returns whether
    /// any copy was deleted. `is_running` gets the hook's name, and whether it is the site's hook.
    ///
    /// Passes a definition to `hand_over` for its retirement, unless another hook has its name.
    pub(super) fn forget_ended(
        &mut self,
        is_running: impl Fn(&str, bool) -> bool,
        mut hand_over: impl FnMut(&str, &StoredHook, Departure),
    ) -> bool {
        let of_prefixes = self.prefixes.forget_ended(
            |name| is_running(name, false),
            |name, hook, departure| {
                if !self.site.saved.contains_key(name) {
                    hand_over(name, hook, departure);
                }
            },
        );

        let of_site = self.site.forget_ended(
            |name| is_running(name, true),
            |name, hook, departure| {
                let has_successor = self.prefixes.selection.hooks.contains_key(name)
                    || HookDirectory::has_file(&self.directory, name);
                if !has_successor {
                    hand_over(name, hook, departure);
                }
            },
        );
        of_prefixes || of_site
    }

    /// Returns the name and the text of each hook that was rejected or for which `cannot_start`
    /// holds. Returns `None` while this host does not know its current hooks.
    pub(super) fn list_unusable(
        &self,
        cannot_start: impl Fn(&str) -> bool,
    ) -> Option<Vec<(String, String)>> {
        if self.opt_in == OptIn::default() && self.opt_in_error.is_some() {
            return None;
        }

        let mut unusable = self.prefixes.list_unusable(&cannot_start)?;
        unusable.extend(self.site.list_unusable(&cannot_start)?);
        Some(unusable)
    }
}
