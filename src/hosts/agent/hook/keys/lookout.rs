//! Warns in the log and in the hook's status when a running hook cannot see some keys. The possible
//! causes are:
//!
//! - The hook lacks permission to read the keys.
//! - The keys have names that the hook cannot use.
//! - The keys are in the other keyspace (v2 or v3).
//! - The keys' names have a leading slash and the watched key does not, or vice versa.
//! - The keys are below the watched key, and the hook is not recursive.
//! - The keys only begin with the watched key, which is a path and not a prefix.
//! - The watched key is a mistake, such as a pattern.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use oxetcd_base::api::Api;
use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::Client;
use oxetcd_hookfile::schema::odd_key::warn_of_odd_key;
use oxetcd_template::watched::coverage::Coverage;
use oxetcd_template::watched::subject::Subject;

use super::elsewhere::{find_if_empty, find_unwatched, has_keys};
use crate::hook::status::HookStatus;
use crate::hook::status::notify::{EXEC_WATCH, Notify};

/// The initial interval at which a hook that finds no keys checks for a misconfigured `key`: the
/// wrong keyspace, or a missing or extra leading slash.
const SEARCH_AFTER: Duration = Duration::from_secs(1);
const SEARCH_AFTER_MAX: Duration = Duration::from_secs(60);

/// The longest time until a hook whose key has no value warns of the first key below it.
const UNWATCHED_AFTER_MAX: Duration = Duration::from_secs(5);

/// A monitor that warns about keys that a hook cannot see, for example because it lacks permission
/// or watches the wrong keyspace (v2 or v3). Dropping the monitor aborts its background task.
pub(crate) struct Lookout {
    reporter: Reporter,
    is_empty: watch::Sender<bool>,
    _searches: JoinSet<()>,
}

#[derive(Clone)]
struct Reporter {
    /// The hook's name; `None` for `exec-watch`.
    name: Option<String>,
    subjects: Vec<Subject>,
    notify: Rc<Notify>,
}

impl Lookout {
    /// Clears earlier warnings, and starts a background check for a misconfigured `key` setting.
    /// Must be called in a `LocalSet`.
    pub(crate) fn start(
        name: Option<&str>,
        subjects: Vec<Subject>,
        client: &Arc<Client>,
        notify: &Rc<Notify>,
    ) -> Self {
        let reporter = Reporter {
            name: name.map(String::from),
            subjects,
            notify: Rc::clone(notify),
        };
        reporter.update(|status| {
            status.unknown_services.clear();
            status.unreadable = None;
            status.elsewhere = None;
            status.unwatched = None;
            status.odd_key = None;
            status.omitted_keys = 0;
        });

        let (is_empty, receiver) = watch::channel(false);
        let unwatched = reporter
            .clone()
            .search_below(Arc::clone(client), receiver.clone());
        let misplaced = reporter.clone().search(Arc::clone(client), receiver);
        let mut searches = JoinSet::new();
        searches.spawn_local(unwatched);
        searches.spawn_local(misplaced);
        searches.spawn_local(reporter.clone().doubt_odd_keys(Arc::clone(client)));

        Self {
            _searches: searches,
            reporter,
            is_empty,
        }
    }

    /// Records whether the hook currently finds no keys. While it finds none, a background task
    /// searches for similar keys, to warn if the hook's `key` setting seems wrong.
    pub(crate) fn set_empty(&self, is_empty: bool) {
        self.is_empty
            .send_if_modified(|known| std::mem::replace(known, is_empty) != is_empty);
    }

    /// Sets or clears the warning about unreadable keys. `coverage` says which of the watched keys
    /// the hook may read.
    pub(crate) fn set_coverage(&self, coverage: Coverage) {
        self.set_unreadable(coverage.describe(&self.reporter.subjects[0]));
    }

    /// Sets the warning that the hook lacks permission to read some watched keys. `None` clears the
    /// warning.
    pub(crate) fn set_unreadable(&self, text: Option<String>) {
        self.reporter.warn(|status| &mut status.unreadable, text);
    }

    /// Reports the number of v3 keys that the hook skips because their names are unusable.
    pub(crate) fn set_omitted(&self, count: usize) {
        self.reporter.update(|status| status.omitted_keys = count);
    }
}

impl Reporter {
    /// Warns if the hook's keys seem to have been written in the wrong place. Searches periodically
    /// for as long as the hook finds no keys. For a hook on `/app`, tries `app` and the other
    /// keyspace (v2 or v3).
    async fn search(self, client: Arc<Client>, mut is_empty: watch::Receiver<bool>) {
        while is_empty.wait_for(|is_empty| *is_empty).await.is_ok() {
            let mut backoff = Backoff::new(SEARCH_AFTER, SEARCH_AFTER_MAX);
            loop {
                let mut found = Ok(None);
                for subject in &self.subjects {
                    if matches!(found, Ok(None)) {
                        found = find_if_empty(&client, subject).await;
                    }
                }

                // Ignore errors, because the hook itself reports an outage.
                if let Ok(text) = found {
                    self.warn(|status| &mut status.elsewhere, text);
                }
                if timeout(backoff.next_delay(), is_empty.changed())
                    .await
                    .is_ok()
                {
                    break;
                }
            }

            self.warn(|status| &mut status.elsewhere, None);
            // Rate-limit the searches. One starts each time the watched directory becomes empty,
            // which happens often with a work queue.
            sleep(SEARCH_AFTER).await;
        }
    }

    /// Warns for as long as there are keys below a key that is watched without `recursive`.
    async fn search_below(self, client: Arc<Client>, is_empty: watch::Receiver<bool>) {
        if self.subjects.iter().all(|subject| subject.recursive) {
            return;
        }
        let remedy = match self.name {
            Some(_) => "`recursive: true`",
            None => "--recursive",
        };
        let is_one_v2_key = matches!(&self.subjects[..], [subject] if subject.api == Api::V2);

        let mut backoff = Backoff::new(SEARCH_AFTER, UNWATCHED_AFTER_MAX);
        loop {
            sleep(backoff.next_delay()).await;

            // In v2, a key that has a value cannot have keys below it.
            let has_value = !*is_empty.borrow();
            let is_leaf = has_value && is_one_v2_key;
            let mut found = Ok(None);
            for subject in &self.subjects {
                if !is_leaf && matches!(found, Ok(None)) {
                    found = find_unwatched(&client, subject, remedy).await;
                }
            }

            // Ignore errors, because the hook itself reports an outage.
            let Ok(text) = found else {
                continue;
            };
            let is_settled = has_value || text.is_some();
            self.warn(|status| &mut status.unwatched, text);
            if is_settled {
                sleep(SEARCH_AFTER_MAX).await;
            }
        }
    }

    /// Warns of each key that looks like a mistake, until it turns out to exist.
    async fn doubt_odd_keys(self, client: Arc<Client>) {
        for subject in &self.subjects {
            let Some(warning) = warn_of_odd_key(&subject.key) else {
                continue;
            };

            // The hook service has logged the warning at the start.
            self.update(|status| status.odd_key = Some(warning));
            let mut backoff = Backoff::new(SEARCH_AFTER, SEARCH_AFTER_MAX);
            while !matches!(has_keys(&client, subject).await, Ok(Some(true))) {
                sleep(backoff.next_delay()).await;
            }
            self.update(|status| status.odd_key = None);
        }
    }

    /// Stores `text` in the status field that `field` selects, and logs it as a warning if it has changed.
    fn warn(&self, field: fn(&mut HookStatus) -> &mut Option<String>, text: Option<String>) {
        let before = self.update(|status| std::mem::replace(field(status), text.clone()));
        if let Some(text) = text.filter(|text| before.as_ref() != Some(text)) {
            self.notify
                .log(self.name.as_deref(), &format!("warning: {text}"));
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut HookStatus) -> T) -> T {
        self.notify
            .update(self.name.as_deref().unwrap_or(EXEC_WATCH), change)
    }
}
