//! The local copies of the hook definitions that a host has loaded from keys: `hooks-from.json` in the state directory.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use oxetcd_fleet::hook_keys::HookPrefixes;
use oxetcd_system::host::atomic_file;

use super::directory::check_private_file;
use super::file::{Hook, KeySource};
use super::opt_in::{Origin, SourceError, is_below, read_opt_in};

/// The format version of `hooks-from.json`.
const FORMAT: u32 = 1;

const FILE: &str = "hooks-from.json";

/// The file for a site's hooks, in the same format. A superseded hook keeps its place in `FILE`.
const SITE_FILE: &str = "hooks-from.site.json";

/// The saved hook definitions, by hook name.
pub type StoredHooks = BTreeMap<String, StoredHook>;

/// The local copy of a hook definition from a key. It is saved only if it is valid and its writer is trusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredHook {
    #[serde(flatten)]
    pub source: KeySource,
    /// The ID of the cluster in which the hook was last seen.
    pub cluster: String,
    /// The index of the key's last write, or 0 if the stored file lacks it.
    #[serde(default)]
    pub modified: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredFile {
    format: u32,
    hooks: StoredHooks,
}

impl StoredHook {
    pub fn parse(&self) -> Result<Hook, SourceError> {
        self.source
            .parse()
            .map_err(|error| SourceError::Hook(self.source.label(), error))
    }

    pub fn is_among(&self, prefixes: &HookPrefixes) -> bool {
        let covers = |prefix: &String| is_below(&self.source.key, prefix);
        self.source.api == prefixes.api && prefixes.prefixes.iter().any(covers)
    }
}

/// Reads the hooks that are defined in keys, from this host's cache in the directory `state`.
///
/// Returns only hooks that the host still opts in to. The `hooks-from` file in `directory` lists
/// the allowed key prefixes.
pub fn read_key_hooks(
    directory: &Path,
    state: &Path,
) -> Result<BTreeMap<String, Hook>, SourceError> {
    let Some(opt_in) = read_opt_in(directory)? else {
        return Ok(BTreeMap::new());
    };

    let mut hooks = BTreeMap::new();
    for origin in opt_in.list_origins() {
        let path = match origin {
            Origin::Prefixes(_) => to_path(state),
            Origin::Site(_) => to_site_path(state),
        };
        let prefixes = origin.to_prefixes();
        for (name, stored) in load(&path)? {
            if stored.is_among(&prefixes) {
                hooks.insert(name, stored.parse()?);
            }
        }
    }
    Ok(hooks)
}

/// Reads a file of stored hooks. Fails if another user could modify it, because it defines commands to run.
pub fn load(path: &Path) -> Result<StoredHooks, SourceError> {
    let path = path.to_owned();
    let bytes = match std::fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(StoredHooks::new()),
        Err(error) => return Err(SourceError::Read(path, error)),
    };
    check_private_file(&path).map_err(SourceError::File)?;

    match serde_json::from_slice(&bytes) {
        Ok(StoredFile {
            format: FORMAT,
            hooks,
        }) => Ok(hooks),
        Ok(_) | Err(_) => Err(SourceError::Format(path)),
    }
}

/// Saves `hooks` durably in `path`, or removes that file if there are no hooks.
pub fn save(path: &Path, hooks: &StoredHooks) -> io::Result<()> {
    if hooks.is_empty() {
        return atomic_file::remove_if_exists(path);
    }

    let file = StoredFile {
        format: FORMAT,
        hooks: hooks.clone(),
    };
    atomic_file::write(path, &serde_json::to_vec(&file)?, atomic_file::PRIVATE).map(drop)
}

pub fn to_path(state: &Path) -> PathBuf {
    state.join(FILE)
}

pub fn to_site_path(state: &Path) -> PathBuf {
    state.join(SITE_FILE)
}
