//! A fleet for the tests of the rules. A hook is written `HOST/ROLLOUT`, and a verdict is "ok" or the text of the wait.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_fleet::rollout::presence::{Announcement, AnnouncerState};
use oxetcd_fleet::rollout::state::{FollowerName, RecordTable};
use oxetcd_testing::REPOSITORY;

use crate::coordinator::{
    Coordinator, HookReports, Observations, ObservedHost, ObservedService, Queue,
};
use crate::tests::key_log::KeyLog;
pub(super) use crate::tests::samples::view;
pub(super) use oxetcd_fleet::rollout::*;

pub(super) const HALTED: &str = "the change failed on a (exit 1)";

/// The records, with the circumstances of the next steps.
#[derive(Default)]
pub(super) struct Site {
    pub(super) table: RecordTable,
    pub(super) coordinator: Coordinator,
    seconds: u64,
    /// The announced key of each host.
    pub(super) announced: BTreeMap<&'static str, String>,
    pub(super) reports: BTreeMap<String, ObservedHost>,
    pub(super) voters: Vec<String>,
    pub(super) failing_follower: Option<FollowerName>,
    pub(super) history: KeyLog,
    pub(super) hook_reports: HookReports,
    /// The IDs of the changes whose undo the coordinator has ordered.
    pub(super) undone: Vec<u64>,
    reboot_lock_holder: Option<String>,
    pub(super) facts: HookFacts,
    pub(super) trust: StepTrust,
    pub(super) is_overdue: bool,
    /// Whether the stored data is not migrated yet, so that time passes without a coordinator.
    pub(super) is_migrating: bool,
    /// The explanation that came with the last verdict.
    pub(super) blocker: ListedBlocker,
}

pub(super) fn group(hook: &str) -> Group {
    Group {
        hook: hook.to_owned(),
        ..super::samples::group()
    }
}

pub(super) fn ask(view: View, condition: Condition) -> RolloutStep {
    RolloutStep::Ask {
        view,
        condition,
        is_retry: false,
        is_overdue: false,
    }
}

pub(super) fn failed(view: View, phase: Phase) -> RolloutStep {
    RolloutStep::Failed {
        view,
        phase,
        reason: "exit 1".to_owned(),
        is_new: false,
    }
}

/// A version of the keys: an index with its values, or a number that stands for both.
pub(super) trait Keys: Copy {
    fn to_view(self) -> View;
}

impl Keys for u64 {
    fn to_view(self) -> View {
        view(self, &self.to_string())
    }
}

impl<T: AsRef<str> + Copy> Keys for (u64, T) {
    fn to_view(self) -> View {
        view(self.0, self.1.as_ref())
    }
}

impl Site {
    /// Returns a site whose coordinator begins only after [`Self::load_migrated`].
    pub(super) fn before_migration() -> Self {
        Self {
            is_migrating: true,
            ..Self::new("")
        }
    }

    /// Returns a site in which these hooks have applied the values 1.
    pub(super) fn new(hooks: &str) -> Self {
        let mut site = Self {
            trust: StepTrust::Open,
            ..Self::default()
        };
        for hook in hooks.split_whitespace() {
            site.pass(hook, 1);
        }
        site
    }

    pub(super) fn revision(&self) -> u64 {
        self.overview().revision
    }

    pub(super) fn overview(&self) -> Overview {
        Queue::new(self.table.state(), &|_| {
            self.announced.values().cloned().collect()
        })
        .overview()
    }

    pub(super) fn is_halted(&self) -> bool {
        self.overview()
            .rollouts
            .iter()
            .any(|rollout| rollout.halt.is_some())
    }

    pub(super) fn announce(&mut self, host: &'static str, service: &str) {
        self.announced
            .insert(host, format!("services/{service}/{host}"));
    }

    /// Sets the state that the announcer of a host's web service reports, and writes or removes its key.
    pub(super) fn report(&mut self, host: &'static str, state: AnnouncerState) {
        self.announced.remove(host);
        if matches!(
            state,
            AnnouncerState::Announced | AnnouncerState::Settling | AnnouncerState::Suspect
        ) {
            self.announce(host, "web");
        }

        let service = ObservedService {
            key: format!("services/web/{host}"),
            state,
            check_period: Some(Duration::from_secs(2)),
            ..ObservedService::default()
        };
        self.reports.insert(
            host.to_owned(),
            ObservedHost {
                age: Duration::ZERO,
                services: vec![service],
                ..ObservedHost::default()
            },
        );
        self.wait(1);
    }

    pub(super) fn switch_off(&mut self, host: &str) {
        self.announced.remove(host);
        self.reports.get_mut(host).expect("a report").age = Duration::from_secs(10);
        self.wait(1);
    }

    /// Lets time pass, with a tick of the coordinator in each second.
    pub(super) fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.seconds += 1;
            if !self.is_migrating {
                self.decide(None);
            }
        }
    }

    /// Sets the digest of the hook file in the next steps.
    pub(super) fn file(&mut self, digest: &str) -> &mut Self {
        digest.clone_into(&mut self.facts.file);
        self
    }

    /// Replaces the records by those that a migration from cluster version 5 has produced. The first line of the
    /// fixture has the revision, and each further line the name and the document of one record.
    pub(super) fn load_migrated(&mut self, fixture: &str) {
        let file = format!("{REPOSITORY}/tests/data/migrated-rollouts/{fixture}.txt");
        let text = std::fs::read_to_string(file).expect("the fixture");
        let mut lines = text.lines();
        let revision = lines.next().expect("a line").parse().expect("a revision");
        let documents = lines.map(|line| {
            let (name, document) = line.split_once(' ').expect("a record");
            (name.to_owned(), document.to_owned())
        });

        self.table = RecordTable::load(revision, documents);
        self.is_migrating = false;
        assert_eq!(self.table.find_unreadable(), None);
    }

    pub(super) fn recover(&mut self, v2_index: u64, v3_revision: u64) {
        self.table.recover(v2_index, v3_revision);
    }

    pub(super) fn apply(&mut self, change: &Change) -> String {
        self.decide(Some(&FleetRequest::Change(Box::new(change.clone()))))
    }

    pub(super) fn decide(&mut self, request: Option<&FleetRequest>) -> String {
        let to_announcement = |key: &String| Announcement {
            key: key.clone(),
            deadline: self.seconds,
        };
        let observed = Observations {
            now: Duration::from_secs(self.seconds),
            unix_time: self.seconds,
            hosts: &self.reports,
            voters: &self.voters,
            list_announcements: &|_| self.announced.values().map(to_announcement).collect(),
            find_failing_follower: &|_| self.failing_follower.clone(),
            history: &self.history,
            hook_reports: &self.hook_reports,
            holds_reboot_lock: &|host| self.reboot_lock_holder.as_deref() == Some(host),
        };
        let decision = match self
            .coordinator
            .decide(self.table.state(), &observed, request)
        {
            Ok(decision) => decision,
            Err(refusal) => return describe(Err(refusal)),
        };

        if let Some(state) = decision.state {
            assert!(self.table.apply(&self.table.diff(&state)));
            assert_eq!(
                *self.table.state(),
                state,
                "the documents hold the whole state"
            );
        }

        self.undone.extend(decision.undo);
        self.blocker = decision.response.blocker.unwrap_or_default();
        if matches!(decision.response.verdict, Verdict::Wait(_)) {
            return self.blocker.reason.clone();
        }
        describe(Ok(decision.response.verdict))
    }

    /// Returns a step as a change. A host or a rollout named `wide` allows three turns, and the host `flat` is not recursive.
    pub(super) fn to_change(&self, hook: &str, seen: u64, step: RolloutStep) -> Change {
        let (host, name) = hook.split_once('/').unwrap_or((hook, "app"));
        let request = Request {
            seen,
            at_once: if hook.contains("wide") { 3 } else { 1 },
            recursive: host != "flat",
            step,
            hook: Some(self.facts.clone()),
        };
        Change::Step {
            group: group(name),
            host: host.to_owned(),
            instance: None,
            request,
            origin: Some(self.origin(host)),
        }
    }

    pub(super) fn send(&mut self, hook: &str, step: RolloutStep) -> String {
        self.apply(&self.to_change(hook, self.revision(), step))
    }

    pub(super) fn ask(&mut self, hook: &str, keys: impl Keys) -> String {
        let step = RolloutStep::Ask {
            view: keys.to_view(),
            condition: Condition::Working,
            is_retry: false,
            is_overdue: self.is_overdue,
        };
        self.send(hook, step)
    }

    #[track_caller]
    pub(super) fn pass(&mut self, hook: &str, keys: impl Keys) {
        assert_eq!(
            self.send(
                hook,
                RolloutStep::Applied {
                    view: keys.to_view()
                }
            ),
            "ok"
        );
    }

    /// Gives a turn back, by reporting that the hook cannot begin.
    #[track_caller]
    pub(super) fn return_turn(&mut self, hook: &str, keys: impl Keys, reason: &str) {
        let unable = RolloutStep::Unable {
            view: keys.to_view(),
            reason: reason.to_owned(),
        };
        assert_eq!(self.send(hook, unable), "ok");
    }

    /// Takes a turn, and passes.
    #[track_caller]
    pub(super) fn update(&mut self, hook: &str, keys: impl Keys) {
        assert_eq!(self.ask(hook, keys), "ok");
        self.pass(hook, keys);
    }

    /// Takes a turn, and fails.
    #[track_caller]
    pub(super) fn fail(&mut self, hook: &str, keys: impl Keys, phase: Phase) {
        assert_eq!(self.ask(hook, keys), "ok");
        self.report_failure(hook, keys, phase);
    }

    pub(super) fn report_failure(&mut self, hook: &str, keys: impl Keys, phase: Phase) {
        assert_eq!(self.send(hook, failed(keys.to_view(), phase)), "ok");
    }

    pub(super) fn resume(&mut self, seen: u64) {
        assert_eq!(
            self.apply(&Change::Resume {
                group: group("app"),
                seen
            }),
            "ok"
        );
    }

    pub(super) fn release(&mut self, host: &str, seen: u64) {
        assert_eq!(
            self.apply(&Change::Release {
                group: group("app"),
                host: host.to_owned(),
                seen
            }),
            "ok"
        );
    }

    pub(super) fn reboot(&mut self, host: &str) -> String {
        let verdict = self.apply(&Change::Reboot(RebootRequest {
            host: host.to_owned(),
            reason: Some("kernel".to_owned()),
            seen: self.revision(),
            is_overdue: false,
            origin: self.origin(host),
        }));
        if verdict == "ok" {
            self.reboot_lock_holder = Some(host.to_owned());
        }
        verdict
    }

    pub(super) fn set_drain(
        &mut self,
        host: &str,
        cause: Cause,
        reason: Option<&str>,
        seen: u64,
    ) -> String {
        let services = Some(self.origin(host).services);
        self.apply(&Change::Drain {
            host: host.to_owned(),
            cause,
            reason: reason.map(str::to_owned),
            seen,
            services,
        })
    }

    #[track_caller]
    pub(super) fn drain(&mut self, host: &str, cause: Cause, begins: bool) {
        assert_eq!(
            self.set_drain(host, cause, begins.then_some(""), self.revision()),
            "ok"
        );
        self.announced.remove(host);
    }

    pub(super) fn ask_drain(&mut self, host: &str) -> String {
        self.set_drain(host, Cause::Operator, Some(""), self.revision())
    }

    #[track_caller]
    pub(super) fn force_drain(&mut self, host: &str) {
        let request = FleetRequest::ForcedDrain {
            host: host.to_owned(),
            reason: String::new(),
            seen: self.revision(),
        };
        assert_eq!(self.decide(Some(&request)), "ok");
        self.announced.remove(host);
    }

    pub(super) fn free_reboot_lock(&mut self) {
        self.reboot_lock_holder = None;
        self.decide(None);
    }

    fn origin(&self, host: &str) -> StepOrigin {
        StepOrigin {
            time: 7,
            trust: self.trust,
            services: Vec::from_iter(self.announced.get(host).cloned()),
        }
    }
}

fn describe(result: Result<Verdict, Refusal>) -> String {
    match result {
        Ok(Verdict::Accepted) => "ok".to_owned(),
        Ok(Verdict::Outdated) => "outdated".to_owned(),
        Ok(Verdict::Wait(obstacle)) => obstacle.to_string(),
        Err(refusal) => format!("{refusal:?}"),
    }
}
