//! The report of this host.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::local::Statuses;
use super::{Push, Report, Role};

/// The time after the start in which every source pushes its status; `etcd-report.timer` takes up to 35 s.
const STARTING_FOR: Duration = Duration::from_secs(40);

/// The source of this host's report. It outlasts the changes between member and standby.
pub(crate) struct Reporter {
    /// The report without items, and the statuses that become its items.
    state: Mutex<(Report, Statuses)>,
    /// Returns the first expiry of the certificates in use.
    find_expiry: Box<dyn Fn() -> Option<i64> + Send + Sync>,
    created: Instant,
}

impl Reporter {
    pub(crate) fn new(
        report: Report,
        find_expiry: impl Fn() -> Option<i64> + Send + Sync + 'static,
    ) -> Self {
        Self {
            state: Mutex::new((report, Statuses::default())),
            find_expiry: Box::new(find_expiry),
            created: Instant::now(),
        }
    }

    /// Sets the name and the role that the cluster knows this host by.
    pub(crate) fn identify(&self, name: &str, role: Role) {
        let (report, _) = &mut *self.state();
        (report.name, report.role) = (name.to_owned(), role);
    }

    /// Replaces the items of one process.
    pub(crate) fn push(&self, push: Push) {
        self.state().1.push(push, Instant::now());
    }

    /// Returns the current report.
    pub(crate) fn report(&self) -> Report {
        let certificate_expiry = (self.find_expiry)();
        let (report, statuses) = &*self.state();
        let mut report = Report {
            certificate_expiry,
            is_starting: self.created.elapsed() < STARTING_FOR,
            items: statuses.collect(Instant::now()),
            ..report.clone()
        };
        report.bound();
        report
    }

    fn state(&self) -> MutexGuard<'_, (Report, Statuses)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
