//! Waits until the event hooks of all hosts have run their command for a write.
//!
//! The cluster records nothing about events, so a failed one never causes an undo. A member holds each
//! request until the hosts have reported. `results` collects the responses, and words them.

mod results;

use std::time::Duration;

use tokio::time::Instant;

use oxetcd_base::api::Api;
use oxetcd_fleet::report::events::{EventQuery, EventResult, EventState, WriteSpan};

pub(crate) use self::results::{EventVerdict, HostResults};
use super::deadline::WaitDeadline;
use super::follow::NEW_HOOK_DELAY;
use super::own_hook::refuse_own_hook;
use super::progress::print_progress;
use crate::Exit;
use crate::frame::session::Session;

/// The time limit for finding the hooks, which is long enough for a leader election.
const DISCOVERY_LIMIT: Duration = Duration::from_secs(60);

/// The least time between two lines about the hosts that are still awaited.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The event hooks that a write is going to reach.
#[derive(Default)]
pub(crate) struct AwaitedEvents {
    query: EventQuery,
    /// The hooks before the write.
    before: Vec<EventResult>,
    /// The index or revision before the write.
    index: u64,
    /// Whether an event hook that reports its runs watches the keys or their prefixes.
    pub(crate) has_hooks: bool,
}

impl AwaitedEvents {
    /// Finds the event hooks that watch `keys`, and lets those that are starting read their keys first.
    /// Call this before the write.
    pub(crate) async fn find(
        session: &Session,
        api: Api,
        keys: Vec<String>,
        prefixes: &[String],
    ) -> Result<Self, Exit> {
        let query = EventQuery {
            api,
            keys,
            prefixes: prefixes.to_vec(),
            write: None,
        };
        let deadline = WaitDeadline::new(Some(DISCOVERY_LIMIT));
        let started = Instant::now();

        let found = loop {
            let read = || session.client.await_events(&query);
            let found = deadline.retry(session, read).await?;

            let is_starting = |hook: &EventResult| hook.state == EventState::Starting;
            if !found.hooks.iter().any(is_starting) || started.elapsed() >= NEW_HOOK_DELAY {
                break found;
            }
        };

        refuse_own_hook(session, found.hooks.iter().map(|hook| &hook.hook))?;
        Ok(Self {
            query,
            before: found.hooks,
            index: found.index,
            has_hooks: found.has_hooks,
        })
    }

    /// Returns the hooks that watch the written keys, also those that report no runs.
    pub(crate) fn hooks(&self) -> &[EventResult] {
        &self.before
    }

    /// Waits for the results of the write that has ended at `index`.
    pub(crate) async fn follow(
        &self,
        session: &Session,
        index: u64,
        mut deadline: WaitDeadline,
    ) -> HostResults {
        let mut results = HostResults::new(&self.before, self.query.keys.len());
        if !self.has_hooks || self.before.is_empty() {
            return results;
        }

        let query = EventQuery {
            write: Some(self.to_span(index)),
            ..self.query.clone()
        };
        let mut progress = Progress::default();

        loop {
            let read = || session.client.await_events(&query);
            let response = match deadline.retry(session, read).await {
                Ok(response) => response,
                Err(error) => {
                    results.give_up(format!("The wait has failed: {error}."));
                    return results;
                }
            };

            let has_advanced = results.update(response.hooks, response.lacks_reports);
            if !response.lacks_reports && results.is_complete() {
                return results;
            }

            // A running command has a timeout of its own, which may exceed the default deadline.
            if has_advanced || results.has_running_hook() {
                deadline.note_progress();
            }
            if deadline.remaining().is_zero() {
                results.give_up(format!("The wait is {}.", deadline.describe()));
                return results;
            }
            progress.print(session, results.describe_pending());
        }
    }

    fn to_span(&self, index: u64) -> WriteSpan {
        // A change is refused if another write of its keys comes first, but a repeated value is not.
        // So take the exact index of a single key.
        let is_single_key = self.query.prefixes.is_empty() && self.query.keys.len() == 1;
        let after = if is_single_key {
            index.saturating_sub(1)
        } else {
            self.index
        };
        WriteSpan { after, index }
    }
}

/// The last line about the awaited hosts, and the time at which it was printed.
#[derive(Default)]
struct Progress(Option<(String, Instant)>);

impl Progress {
    fn print(&mut self, session: &Session, line: Option<String>) {
        let Some(line) = line else {
            return;
        };

        if let Some((last, printed)) = &self.0
            && (*last == line || printed.elapsed() < PROGRESS_INTERVAL)
        {
            return;
        }
        print_progress(session, &line);
        self.0 = Some((line, Instant::now()));
    }
}
