//! Finds the hooks of both kinds that `set`, `apply` and `undo` wait for, and joins their verdicts.

use bytes::Bytes;

use oxetcd_base::api::Api;
use oxetcd_base::proto::PutRequest;
use oxetcd_base::util::plural::join_names;
use oxetcd_client::Put;
use oxetcd_fleet::history::KeyDiff;
use oxetcd_fleet::rollout::{ChangeProgress, HookStage, ProgressQuery};

use crate::Exit;
use crate::frame::session::Session;
use crate::frame::terminal::diff::to_safe_line;
use crate::wait::change::find_hooks;
use crate::wait::change::interruption::{PendingWork, set_pending};
use crate::wait::change::report::ChangeReport;
use crate::wait::deadline::WaitDeadline;
use crate::wait::events::{AwaitedEvents, EventVerdict, HostResults};
use crate::wait::explain::to_line;
use crate::wait::follow::AwaitedHooks;
use crate::wait::own_hook::refuse_own_hook;

/// The keys that a command is going to write.
pub(super) struct WaitSubject<'a> {
    pub(super) api: Api,
    /// The paths at or below which the state hooks are awaited.
    pub(super) roots: &'a [String],
    /// The keys for which the event hooks are awaited.
    pub(super) keys: Vec<String>,
    /// Whether the only root is a key that is written by itself, and no prefix.
    pub(super) is_single_key: bool,
}

/// The hooks that a command waits for. At least one kind is present.
pub(super) struct Awaited {
    pub(super) state_hooks: Option<AwaitedHooks>,
    pub(super) events: AwaitedEvents,
    /// Whether the hooks appeared only while this command waited for them, so that its earlier checks have missed them.
    pub(super) are_new: bool,
}

impl WaitSubject<'_> {
    /// Finds the hooks, and fails if there are none. Call this before the write.
    pub(super) async fn find_hooks(&self, session: &Session) -> Result<Awaited, Exit> {
        let mut events = self.find_events(session).await?;
        if events.has_hooks && !self.has_state_hook(session).await {
            return Ok(Awaited {
                state_hooks: None,
                events,
                are_new: false,
            });
        }

        // This gives a new hook time to appear, and that may be an event hook.
        let found = find_hooks(session, self.api, self.roots).await;
        let are_new = found.as_ref().map_or(true, |hooks| hooks.are_new);
        if are_new {
            events = self.find_events(session).await?;
        }

        let state_hooks = match found {
            Ok(hooks) => {
                self.check_state_hooks(session, &hooks)?;
                Some(hooks)
            }
            Err(_) if events.has_hooks && !self.has_state_hook(session).await => None,
            Err(exit) => return Err(name_old_hosts(exit, &events)),
        };
        Ok(Awaited {
            state_hooks,
            events,
            are_new,
        })
    }

    async fn find_events(&self, session: &Session) -> Result<AwaitedEvents, Exit> {
        let prefixes = if self.is_single_key { &[] } else { self.roots };
        let keys = self.keys.clone();
        Box::pin(AwaitedEvents::find(session, self.api, keys, prefixes)).await
    }

    /// Returns whether a state hook watches the keys. Assumes so if the cluster cannot tell, so that
    /// the search for those hooks handles the error.
    async fn has_state_hook(&self, session: &Session) -> bool {
        let query = ProgressQuery {
            change: None,
            api: self.api,
            prefixes: self.roots.to_vec(),
        };
        let Ok(progress) = session.client.fetch_progress(&query).await else {
            return true;
        };

        let mut hooks = progress.hooks.iter();
        hooks.any(|hook| hook.stage != HookStage::Unchecked)
            && self.find_key_above(&progress).is_none()
    }

    /// Returns the single key that is written, if the state hooks watch only keys below it.
    fn find_key_above<'p>(&self, progress: &'p ChangeProgress) -> Option<&'p String> {
        if !self.is_single_key {
            return None;
        }
        progress.watched_below.first()
    }

    fn check_state_hooks(&self, session: &Session, hooks: &AwaitedHooks) -> Result<(), Exit> {
        refuse_own_hook(
            session,
            hooks.start.hooks.iter().map(|hook| &hook.group.hook),
        )?;

        // Such hooks would report success without seeing the value.
        if let Some(key) = self.find_key_above(&hooks.start) {
            return Err(Exit::refused(format!(
                "nothing was changed, because no hook watches {}, but only keys below it",
                to_safe_line(key.as_bytes())
            )));
        }
        Ok(())
    }
}

impl Awaited {
    /// Waits for the event hooks of the write that has ended at `index`.
    pub(super) async fn follow_events(
        &self,
        session: &Session,
        index: u64,
        deadline: WaitDeadline,
    ) -> HostResults {
        if self.state_hooks.is_none() {
            set_pending(Some(PendingWork::Events));
        }
        Box::pin(self.events.follow(session, index, deadline)).await
    }

    /// Prints the results of the event hooks, and returns the verdict on both kinds of hook.
    /// `of_state_hooks` is the verdict on the change, which comes first.
    pub(super) fn conclude(
        &self,
        session: &Session,
        of_state_hooks: Result<(), Exit>,
        results: HostResults,
        report: &mut ChangeReport,
    ) -> Result<(), Exit> {
        let has_state_hooks = self.state_hooks.is_some();
        let Some(of_events) = results.report(session, has_state_hooks, report)? else {
            return of_state_hooks;
        };

        match (of_state_hooks, of_events) {
            (Ok(()), EventVerdict::Success(sentence)) => {
                report.extend_verdict(&sentence);
                Ok(())
            }
            (Ok(()), EventVerdict::Failure(sentences)) => {
                report.mark_incomplete();
                let verdict = report.extend_verdict(&format!("{sentences} Nothing is undone."));
                Err(Exit::from_verdict(&[], verdict))
            }
            (Err(exit), EventVerdict::Success(_)) => Err(exit),
            (Err(exit), EventVerdict::Failure(sentences)) => Err(exit.with_note(&sentences)),
        }
    }
}

/// Lists the keys of a change that a hook can see.
pub(super) fn list_changed_keys(diffs: &[KeyDiff]) -> Vec<String> {
    let keys = diffs
        .iter()
        .filter_map(|diff| str::from_utf8(&diff.key).ok());
    keys.map(str::to_owned).collect()
}

/// Writes the value that a key already has, so that its event hooks run again, and returns the index
/// of that write. It is a plain write, because a change leaves out the keys that keep their values.
pub(super) async fn repeat_value(
    session: &Session,
    api: Api,
    key: &str,
    value: Bytes,
) -> Result<u64, Exit> {
    match api {
        Api::V2 => {
            let put = Put {
                value: Some(value),
                ..Put::default()
            };
            Ok(session.client.put(key, &put).await?.node.modified_index)
        }
        Api::V3 => {
            let put = PutRequest {
                key: key.to_owned().into(),
                value,
                ..PutRequest::default()
            };
            let header = session.client.call(&put).await?.header;
            Ok(header.map_or(0, |header| header.revision.unsigned_abs()))
        }
    }
}

/// Adds the hosts whose event hooks may watch the keys, but cannot report their runs.
fn name_old_hosts(exit: Exit, events: &AwaitedEvents) -> Exit {
    if events.has_hooks || events.hooks().is_empty() {
        return exit;
    }

    let mut hosts = Vec::from_iter(events.hooks().iter().map(|hook| hook.host.as_str()));
    hosts.dedup();
    exit.with_note(&to_line(&format!(
        "to wait for the event hooks on {}, upgrade those hosts and all members",
        join_names(hosts)
    )))
}
