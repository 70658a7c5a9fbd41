//! Publishes an announcer's status to the host's status report, to stderr and to systemd.

use std::cell::RefCell;

use oxetcd_base::util::escape::escape_controls;
use oxetcd_client::report::Publisher;
use oxetcd_fleet::report::{AnnouncerFacts, CUT_OFF, Item, Items, Level, PendingFollower};
use oxetcd_system::host::{stderr, systemd};

use super::delays::AnnouncerKind;
use super::health::CheckedHealth;
use super::keyspace::Entry;

/// An announcer's status, shared by its concurrent tasks, such as the health check.
pub(super) struct AnnouncerStatus<'a> {
    publisher: &'a Publisher,
    kind: AnnouncerKind,
    item: RefCell<Item>,
    /// The status line, without the "waiting for ..." suffix.
    line: RefCell<String>,
}

impl<'a> AnnouncerStatus<'a> {
    /// Creates the status of a starting announcer. If its key is below `/services/NAME`, the status
    /// shows the service as `NAME`.
    pub(super) fn new(
        publisher: &'a Publisher,
        entry: Entry<'_>,
        facts: AnnouncerFacts,
        kind: AnnouncerKind,
    ) -> Self {
        let below = entry
            .key
            .strip_prefix("/services/")
            .and_then(|rest| rest.split_once('/'));
        let name = below.map_or(entry.key, |(name, _)| name);

        let item = Item {
            api: Some(entry.api),
            stop_delay: Some(entry.stop_delay.as_secs()).filter(|seconds| *seconds > 0),
            announcer: Some(facts),
            ..Item::new(name, "starting", Level::Warning).with_key(entry.key)
        };
        Self {
            publisher,
            kind,
            item: RefCell::new(item),
            line: RefCell::default(),
        }
    }

    pub(super) fn set_state(&self, state: &str, level: Level, detail: &str) {
        self.update(|item| {
            item.state = state.to_owned();
            item.level = level;
            item.detail = detail.to_owned();
            item.is_failing = None;
        });
    }

    /// Reports that the cluster has refused the announcement, after which the announcer exits.
    pub(super) fn set_refused(&self, detail: &str) {
        if let Some(facts) = &mut self.item.borrow_mut().announcer {
            facts.is_refused = true;
        }
        self.set_state("refused", Level::Problem, detail);
    }

    /// Sets the reported state of a service that a drain or a hook has withdrawn. A failing health
    /// check is mentioned in the details, but does not count as a problem.
    pub(super) fn set_kept_out(&self, state: &str, health: &CheckedHealth) {
        let failure = match health {
            CheckedHealth::Failing(reason) => Some(reason.to_string()),
            CheckedHealth::Passing | CheckedHealth::Unknown => None,
        };

        self.update(|item| {
            item.state = state.to_owned();
            item.level = Level::Ok;
            item.is_failing = Some(failure.is_some());
            item.detail = failure.unwrap_or_default();
        });
    }

    pub(super) fn set_settling(&self, is_settling: bool) {
        self.update(|item| item.is_settling = is_settling);
        self.set_awaited(None);
    }

    pub(super) fn awaited(&self) -> Option<PendingFollower> {
        self.item.borrow().announcer.as_ref()?.waits_for.clone()
    }

    pub(super) fn set_awaited(&self, follower: Option<PendingFollower>) {
        if follower == self.awaited() {
            return;
        }

        if let Some(follower) = &follower {
            stderr::line(format_args!("waiting for {}", describe_follower(follower)));
        }
        self.update_facts(|facts| facts.waits_for = follower);
        self.notify_systemd();
    }

    pub(super) fn update_facts(&self, change: impl FnOnce(&mut AnnouncerFacts)) {
        self.update(|item| change(item.announcer.get_or_insert_default()));
    }

    /// Sets the status line. If the line has changed, also logs it and sends it to systemd.
    pub(super) fn show(&self, line: String) {
        if line != *self.line.borrow() {
            stderr::line(&line);
            self.line.replace(line);
            self.notify_systemd();
        }
    }

    fn notify_systemd(&self) {
        let line = self.line.borrow();
        match self.awaited() {
            Some(follower) => systemd::status(&format!(
                "{line}; waiting for {}",
                describe_follower(&follower)
            )),
            None => systemd::status(&line),
        }
    }

    fn update(&self, change: impl FnOnce(&mut Item)) {
        change(&mut self.item.borrow_mut());

        // Do not report the service as waiting for load balancers (`is_settling`) while the cluster
        // is unreachable. That flag blocks a reboot, and would do so for the whole outage.
        let mut item = self.item.borrow().clone();
        item.is_settling &= item.state != CUT_OFF;

        let mut items = Items::default();
        if self.kind == AnnouncerKind::Fact {
            items.facts.push(item);
        } else {
            items.services.push(item);
        }
        self.publisher.set(items);
    }
}

/// Describes a hook that has yet to apply a change of an announced key, as in "the failing hook
/// nginx on lb1".
pub fn describe_follower(follower: &PendingFollower) -> String {
    let kind = if follower.is_absent {
        "stopped or silent hook"
    } else if follower.is_failing {
        "failing hook"
    } else {
        "hook"
    };
    escape_controls(&format!(
        "the {kind} {} on {}",
        follower.hook, follower.host
    ))
    .into()
}
