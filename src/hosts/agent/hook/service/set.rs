//! Loads the hook files that this process runs, and detects when they need reloading.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Interval;

use oxetcd_base::api::Api;
use oxetcd_base::util::tick::aligned_interval;
use oxetcd_hookfile::schema::directory::HookDirectory;
use oxetcd_hookfile::schema::file::Hook;

use crate::hook::plan::{HookPlan, PlanError};

/// The interval between checks for changed hook files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The selection of hooks that this process runs, and the directories that they use.
pub struct HookSet {
    pub directory: PathBuf,
    /// The names of the hooks to run; `None` for all hooks in the directory.
    pub names: Option<Vec<String>>,
    /// The directory of the hooks' state and status files.
    pub state: PathBuf,
}

pub struct LoadedHook {
    pub(crate) hook: Hook,
    pub(crate) plan: HookPlan,
}

impl LoadedHook {
    pub fn api(&self) -> Api {
        self.hook.api
    }
}

/// Hooks by name. The value is `None` if the hook's definition failed to load.
pub(crate) type LoadedHooks = BTreeMap<String, Option<LoadedHook>>;

impl HookSet {
    /// Reads the hook files, passing each error to `refuse`. Returns `None` if the directory itself is unusable.
    pub fn load(&self, mut refuse: impl FnMut(PlanError)) -> Option<LoadedHooks> {
        let hooks = HookDirectory::open(&self.directory);
        let hooks = hooks.map_err(|error| refuse(PlanError::File(error))).ok()?;
        let names = self.names.as_deref().unwrap_or(hooks.names());

        let mut loaded = LoadedHooks::new();
        for name in names {
            let hook = hooks.read(name).map_err(PlanError::File).and_then(|hook| {
                let plan = HookPlan::new(name, &hook, &self.directory, &self.state)?;
                Ok(LoadedHook { hook, plan })
            });
            loaded.insert(name.clone(), hook.map_err(&mut refuse).ok());
        }
        Some(loaded)
    }
}

/// The trigger for reloading hook files: SIGHUP, or a changed file. A changed file must first stay
/// the same for one poll interval, so that it is not read half-written.
pub(crate) struct Changes {
    directory: PathBuf,
    hangup: Signal,
    clock: Interval,
    /// The name, inode, ctime and size of each hook file at the last reload.
    read: Vec<String>,
    /// The name, inode, ctime and size of each hook file at the last poll.
    last: Vec<String>,
}

impl Changes {
    pub(crate) fn new(set: &HookSet) -> io::Result<Self> {
        let files = HookDirectory::signature(&set.directory);
        Ok(Self {
            directory: set.directory.clone(),
            hangup: signal(SignalKind::hangup())?,
            clock: aligned_interval(POLL_INTERVAL),
            last: files.clone(),
            read: files,
        })
    }

    /// Waits until the hook files need reloading, and returns whether SIGHUP was the cause. Cancel safe.
    pub(crate) async fn next(&mut self) -> bool {
        loop {
            tokio::select! {
                _ = self.hangup.recv() => {
                    self.read = HookDirectory::signature(&self.directory);
                    return true;
                }
                _ = self.clock.tick() => {}
            }

            let files = HookDirectory::signature(&self.directory);
            let is_settled = files == self.last;
            self.last = files;
            if is_settled && self.last != self.read {
                self.read.clone_from(&self.last);
                return false;
            }
        }
    }
}
