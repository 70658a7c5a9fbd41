//! The notices with which a changed report reaches the other members at once.
//!
//! A notice only names the hosts. Its receiver fetches their reports, so that ages count as in any other exchange.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use oxetcd_base::util::pace::Pace;
use oxetcd_fleet::report::own::Reporter;

use super::{NAMES_MAX, Query, Reports, TIMEOUT, lock};

/// The time between two notices while reports keep changing. Reports that change meanwhile share the next one.
const NOTICE_PAUSE: Duration = Duration::from_millis(100);

/// Returns a channel that signals each push that changes the report of this host.
pub fn watch_own_report(reporter: &Reporter) -> watch::Receiver<()> {
    let (sender, changes) = watch::channel(());
    reporter.add_listener(move || sender.send(()).is_ok());
    changes
}

impl Reports {
    /// Returns a channel that signals each new or changed report.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Records that a host has sent a changed report to this member.
    pub(super) fn note_change(&self, host: String) {
        lock(&self.changed_hosts).insert(host);
        self.changes.send_replace(());
    }

    /// Records the changes of this member's own report, if it has one.
    pub(super) async fn follow_own_report(&self) {
        let Some(own) = &self.own else {
            return;
        };

        let mut changes = watch_own_report(own);
        while changes.changed().await.is_ok() {
            self.note_change(self.local.name.clone());
        }
    }

    /// Tells the other members about changed reports. The regular exchange makes up for a lost notice. Never returns.
    pub(super) async fn send_notices(self: &Arc<Self>) {
        let mut changes = self.subscribe();
        let mut deliveries = JoinSet::new();
        let mut pace = Pace::default();

        loop {
            let hosts = self.take_changed_hosts();
            if hosts.is_empty() {
                let _ = changes.changed().await;
                continue;
            }

            // Use a task for each member, so that an unreachable one delays no other.
            for member in self.list_others() {
                let reports = Arc::clone(self);
                let notice = Query::Changed(self.local.name.clone(), hosts.clone());
                deliveries.spawn(async move {
                    let _ = timeout(TIMEOUT, reports.ask::<()>(&member, &notice)).await;
                });
            }

            pace.pause(NOTICE_PAUSE).await;
            while deliveries.try_join_next().is_some() {}
        }
    }

    /// Tells the other members about this member's own report, and waits until they have fetched it.
    pub async fn share_own_report(&self) {
        let notice = Query::Changed(self.local.name.clone(), vec![self.local.name.clone()]);
        let others = self.list_others();
        join_all(others.iter().map(|member| self.ask::<()>(member, &notice))).await;
    }

    /// Takes as many names as fit into one notice, in sorted order.
    fn take_changed_hosts(&self) -> Vec<String> {
        let mut hosts = lock(&self.changed_hosts);
        std::iter::from_fn(|| hosts.pop_first())
            .take(NAMES_MAX)
            .collect()
    }

    /// Fetches the reports that the notice of another member names.
    pub(super) async fn handle_notice(&self, sender: &str, hosts: Vec<String>) {
        let others = self.list_others();
        if let Some(member) = others.iter().find(|member| member.name == sender) {
            let _ = timeout(TIMEOUT, self.fetch_reports(member, hosts)).await;
        }
    }
}
