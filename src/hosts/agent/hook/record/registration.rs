//! Marker files (`.<digest>.rollout`) that record which rollouts this host's hooks have joined.
//!
//! A hook writes its marker before it joins. If the hook is later removed or edited, the marker
//! tells the hook service which rollout to leave, even if the service was down at the time.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use oxetcd_base::util::digest::digest;
use oxetcd_client::{Client, RecordError};
use oxetcd_fleet::rollout::Group;
use oxetcd_hookfile::schema::directory::{HookDirectory, PrintLine};
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::schema::stored::read_key_hooks;
use oxetcd_template::watched::subject::Subject;

use super::error::StateError;
use super::lock_file::Lock;
use super::state_file::RenderRecord;
use crate::saved_file;

/// The format version of the `.rollout` files, which record the rollouts that this host's hooks
/// have joined.
const FORMAT: u32 = 1;

const EXTENSION: &str = "rollout";

/// The timeout of a rollout request, and also the delay before retrying the request.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RegistrationNote {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    /// The directory that contains the hook file. `is_obsolete` rereads that file to check whether
    /// the hook still takes part in the rollout.
    directory: PathBuf,
    group: Group,
}

/// A running hook's membership in a rollout. While this value exists, its file lock keeps the host
/// from being unregistered from the rollout.
pub(crate) struct Registration {
    pub(crate) group: Group,
    _lock: Lock,
}

impl Registration {
    /// Records in a marker file that a hook has joined the rollout `group`, and locks that file.
    ///
    /// `state` is the hook's state file, next to which the marker is written. `directory` contains
    /// the hook's definition.
    pub(crate) async fn note(
        state: &Path,
        directory: &Path,
        group: Group,
    ) -> Result<Self, StateError> {
        let name = digest([group.label().as_bytes(), group.hook.as_bytes()]);
        let path = state.with_file_name(format!(".{name}.{EXTENSION}"));
        let lock = wait_for_lock(&path).await?;

        let note = RegistrationNote {
            format: FORMAT,
            directory: std::path::absolute(directory).map_err(StateError::Write)?,
            group,
        };
        // Write the registration file only if its content differs, so that a hook can restart on a
        // full disk.
        if saved_file::peek::<RegistrationNote>(&path).as_ref() != Some(&note) {
            saved_file::write(&path, &note).map_err(StateError::Write)?;
        }

        Ok(Self {
            group: note.group,
            _lock: lock,
        })
    }
}

/// Locks a marker file. [`leave_obsolete`] may hold that lock for one request, if a hook of the same
/// name has just been removed.
async fn wait_for_lock(path: &Path) -> Result<Lock, StateError> {
    let deadline = Instant::now() + 2 * REQUEST_TIMEOUT;
    loop {
        match Lock::take(path) {
            Err(StateError::InUse(_)) if Instant::now() < deadline => {}
            taken => return taken,
        }
        sleep(LOCK_POLL_INTERVAL).await;
    }
}

impl RegistrationNote {
    /// Returns whether this registration is obsolete: the hook was removed, no longer takes
    /// turns, or watches another key. Returns false if the hook file is invalid.
    fn is_obsolete(&self, state: &Path) -> bool {
        let name = &self.group.hook;

        // A site's hook supersedes a local hook, and inherits no rollout.
        if let Ok(hooks) = read_key_hooks(&self.directory, state)
            && let Some(hook) = hooks.get(name).filter(|hook| hook.site.is_some())
        {
            return !self.is_rollout_of(hook);
        }
        if !HookDirectory::has_file(&self.directory, name) {
            return self.is_obsolete_for_key_hook(state);
        }

        let hook = HookDirectory::open(&self.directory).and_then(|hooks| hooks.read(name));
        hook.is_ok_and(|hook| !self.is_rollout_of(&hook))
    }

    /// Implements `is_obsolete` for a hook that is defined in a key instead of a file.
    fn is_obsolete_for_key_hook(&self, state: &Path) -> bool {
        let name = &self.group.hook;
        let Ok(hooks) = read_key_hooks(&self.directory, state) else {
            return false;
        };
        let Some(present) = hooks.get(name) else {
            return true;
        };

        // After an edit of a state hook, keep the old registration until the new definition has
        // succeeded. The edit is applied through the old rollout, even if it removes `rollout` or
        // changes the watched key.
        let passed = RenderRecord::peek(&state.join(format!("{name}.rendered"))).parse_hook();
        let is_inherited = present.is_by_state()
            && passed.is_some_and(|hook| hook.site.is_none() && self.is_rollout_of(&hook));
        !self.is_rollout_of(present) && !is_inherited
    }

    fn is_rollout_of(&self, hook: &Hook) -> bool {
        hook.takes_turns() && to_group(&self.group.hook, &hook.subject()) == self.group
    }
}

/// Returns the identifier of a hook's rollout.
pub(crate) fn to_group(name: &str, subject: &Subject) -> Group {
    Group {
        api: subject.api,
        key: subject.key.clone(),
        hook: name.to_owned(),
    }
}

/// Returns whether the rollout `group` is halted or paused. The host need not take part in it.
pub(crate) async fn is_held(client: &Client, group: &Group) -> Result<bool, RecordError> {
    let overview = client.fetch_rollouts().await?;
    Ok(overview.rollouts.iter().any(|rollout| {
        rollout.group == *group && (rollout.halt.is_some() || rollout.paused_at.is_some())
    }))
}

/// Unregisters this host from rollouts that its hooks no longer use. Runs at startup and whenever
/// `wake` is notified, and retries failed requests. Never returns.
pub(crate) async fn keep_leaving(state: &Path, client: &Client, wake: &Notify, print: PrintLine) {
    loop {
        let mut print_errors = print;
        while !leave_obsolete(state, client, print, print_errors).await {
            print_errors = |_, _| {};
            sleep(REQUEST_TIMEOUT).await;
        }
        wake.notified().await;
    }
}

/// Unregisters this host from the rollouts of hooks that were removed or reconfigured. Finds those
/// rollouts through the registration files in the `state` directory. Returns false if a request
/// must be retried.
pub(crate) async fn leave_obsolete(
    state: &Path,
    client: &Client,
    print: PrintLine,
    print_errors: PrintLine,
) -> bool {
    let mut is_done = true;
    for entry in fs::read_dir(state).into_iter().flatten().flatten() {
        let path = entry.path();
        let is_note = path.extension().is_some_and(|found| found == EXTENSION);
        if !is_note {
            continue;
        }
        let Some(RegistrationNote { group, .. }) =
            saved_file::peek::<RegistrationNote>(&path).filter(|note| note.is_obsolete(state))
        else {
            continue;
        };

        // Stay in the rollout if the registration file is locked. The hook is then still running,
        // and must keep its turn.
        let Ok(_lock) = Lock::take(&path) else {
            continue;
        };

        let name = Some(group.hook.as_str());
        let key = group.label();
        let cause = match timeout(REQUEST_TIMEOUT, client.leave_rollout(&group)).await {
            Ok(Err(error)) if !error.is_final() => error.to_string(),
            Err(_) => String::from("no response"),
            Ok(_) => {
                // Ignore an error. If the file remains, the request to leave is sent again later,
                // which is harmless.
                let _ = fs::remove_file(&path);
                print(name, &format!("left the rollout of {key}"));
                continue;
            }
        };

        print_errors(
            name,
            &format!("cannot leave the rollout of {key} ({cause}); retrying"),
        );
        is_done = false;
    }
    is_done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../tests/data/hook-state/app.rollout"
        );
        let note = saved_file::peek::<RegistrationNote>(Path::new(path)).expect("a note");
        assert_eq!(note.directory, Path::new("/etc/etcd/hooks.d"));
        assert_eq!(
            (&*note.group.label(), &*note.group.hook),
            ("v3:/app", "app")
        );
    }
}
