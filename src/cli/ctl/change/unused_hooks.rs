//! Finds the hooks of a keys file that no host takes, as after a typo in their prefix.
//!
//! They are still written, because their hosts may boot later. But a wait cannot confirm them.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tokio::time::{Instant, sleep};

use oxetcd_base::api::Api;
use oxetcd_fleet::history::{PlannedChange, WantedKeys};
use oxetcd_fleet::hook_keys::is_hook_key;
use oxetcd_fleet::rollout::ProgressQuery;
use oxetcd_hookfile::schema::key_hook::parse_key_hook;
use oxetcd_template::watched::tree::is_within;

use crate::Exit;
use crate::frame::session::Session;
use crate::wait::change::report::ChangeReport;
use crate::wait::explain::to_line;

/// The usual parent of the prefixes from which hosts take hooks.
const HOOKS_DIRECTORY: &str = "/hooks";

/// The longest wait for the hosts' reports at a member that has just started.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The keys that hold a hook which no host takes, and which no state hook reads as a value.
#[derive(Default)]
pub(super) struct UnusedHooks {
    api: Api,
    /// The keys for which a wait fails.
    keys: Vec<String>,
    /// The labels of the prefixes from which hosts do take hooks.
    taken: Vec<String>,
    /// Whether the change has no other keys.
    is_whole_change: bool,
}

impl UnusedHooks {
    /// Finds the unused hooks of a keys file, and adds a warning about them to `report`.
    pub(crate) async fn find(
        session: &Session,
        wanted: &WantedKeys,
        plan: &PlannedChange,
        report: &mut ChangeReport,
    ) -> Result<Self, Exit> {
        let api = wanted.api;
        let hooks = wanted
            .keys
            .iter()
            .filter(|(key, value)| is_hook(api, key, value));
        let hooks = Vec::from_iter(hooks.map(|(key, _)| key.clone()));
        if hooks.is_empty() {
            return Ok(Self::default());
        }

        let groups = session.client.fetch_hook_groups().await?;
        let (used, mut keys): (Vec<_>, Vec<_>) = hooks.into_iter().partition(|key| {
            groups
                .iter()
                .any(|group| group.api == api && is_hook_key(api, &group.prefix, key))
        });
        // In a fleet without `hooks-from`, a value that parses as a hook may belong to another program.
        keys.retain(|key| !groups.is_empty() || is_within(key, HOOKS_DIRECTORY));

        let mut unused = Self {
            api,
            keys,
            taken: groups
                .iter()
                .map(|group| group.api.label(&group.prefix))
                .collect(),
            is_whole_change: false,
        };
        unused.remove_watched(session).await;
        if unused.keys.is_empty() {
            return Ok(unused);
        }
        let warning = format!("warning: {}\n", unused.describe());
        report.add("unusedHooks", &warning, json!(unused.keys))?;

        // A file may also have the hooks of a group that is without hosts for now. Unless those
        // hooks change or have moved, they must not fail the changes of the other groups.
        let changed =
            BTreeSet::from_iter(plan.keys.iter().map(|diff| diff.key.to_text().into_owned()));
        if !used.is_empty() && plan.dropped_prefixes.is_empty() {
            unused.keys.retain(|key| changed.contains(key));
        }
        unused.is_whole_change = changed.iter().all(|key| unused.keys.contains(key));
        Ok(unused)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Runs the wait for a change that has been written, and fails if a hook is still unused.
    pub(super) async fn guard_wait(
        &mut self,
        session: &Session,
        wait: impl Future<Output = Result<(), Exit>>,
    ) -> Result<(), Exit> {
        // Skip a wait that would only report the hosts' other hooks as applied.
        if self.keys.is_empty() || !self.is_whole_change {
            wait.await?;
            // The change may have added a hook that reads these keys.
            self.remove_watched(session).await;
        }

        if self.keys.is_empty() {
            return Ok(());
        }
        Err(Exit::incomplete(format!(
            "{}\nthe keys are written, but not in force; to store hooks for hosts that come later, apply without waiting",
            self.describe()
        )))
    }

    /// Removes the keys that a host watches. Keeps all keys if the cluster cannot tell.
    async fn remove_watched(&mut self, session: &Session) {
        if self.keys.is_empty() {
            return;
        }

        let query = ProgressQuery {
            api: self.api,
            prefixes: self.keys.clone(),
            ..ProgressQuery::default()
        };
        let deadline = Instant::now() + REPORTS_TIMEOUT;
        while let Ok(progress) = session.client.fetch_progress(&query).await {
            self.keys = progress.unwatched;
            if self.keys.is_empty() || !progress.lacks_reports || Instant::now() >= deadline {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn describe(&self) -> String {
        let labels = Vec::from_iter(self.keys.iter().map(|key| self.api.label(key)));
        let mut text = format!(
            "no host takes the hooks in {}: correct the prefix, or add it to `hooks-from` on the hosts",
            labels.join(", ")
        );
        if !self.taken.is_empty() {
            text += &format!(" (hosts take hooks from {})", self.taken.join(", "));
        }
        to_line(&text)
    }
}

fn is_hook(api: Api, key: &str, value: &[u8]) -> bool {
    // Every hook has the setting `key`, so most values need no parsing.
    memchr::memmem::find(value, b"key").is_some() && parse_key_hook(api, key, value).is_ok()
}
