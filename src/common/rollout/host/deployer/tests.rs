//! The decisions that the simulation of rollouts does not reach, or cannot judge.

use oxetcd_fleet::contact::{ContactSurvey, MemberPort, PortProbe, PortState};
use oxetcd_fleet::rollout::order::{Clearance, OrderQuery, OrderWait};
use oxetcd_fleet::rollout::{
    Baseline, CauseKind, Condition, EarlierHealth, FailureCause, HookProgress, Obstacle, Phase,
    TurnStep, TurnTerms, UntriedSteps, Verdict,
};

use super::inputs::Findings;
use super::*;
use crate::host::Options;
use crate::host::contact::ContactPath;
use crate::host::evidence::Definition;

/// A host whose hook has `verify`, `rollout` and rollback.
struct Host {
    deployer: Deployer,
    facts: HostFacts,
    /// The restart that the cluster requests in its responses.
    restart: Option<String>,
    terms: Option<TurnTerms>,
    /// The member's response to each query about the order.
    clearance: Clearance,
    backend_wait: Option<String>,
    /// The latest query about the order.
    query: OrderQuery,
    saved: Progress,
    now: Instant,
}

impl Host {
    fn start(is_current: bool) -> Self {
        let settings = Settings {
            options: Options {
                at_once: Some(1),
                recursive: true,
            },
            definition: Definition {
                has_verify: true,
                rolls_back: true,
                ..Definition::default()
            },
            ..Settings::default()
        };
        let evidence = HookEvidence::default();

        let facts = HostFacts::default();
        let mut deployer = Deployer::new(settings, Progress::Settled, evidence, &facts);
        deployer.observe(
            View::default(),
            Comparison {
                is_current,
                can_roll_back: true,
                ..Comparison::default()
            },
        );
        Self {
            deployer,
            facts,
            restart: None,
            terms: None,
            clearance: Clearance::default(),
            backend_wait: None,
            query: OrderQuery::default(),
            saved: Progress::Settled,
            now: Instant::now(),
        }
    }

    /// Returns the next task that is neither a save nor a query about the order.
    fn next(&mut self) -> Task {
        loop {
            let task = self.deployer.next(&self.facts, self.now);
            if let Task::Save(progress) = task {
                self.saved = progress;
                self.deployer.saved(Ok::<(), &str>(()), self.now);
            } else if matches!(task, Task::AskOrder) {
                let deployer = &mut self.deployer;
                deployer.complete_query(&mut self.query, &self.facts, self.now);
                let answer = Ok(self.clearance.clone());
                deployer.cleared(&self.query, answer, self.backend_wait.clone(), self.now);
            } else {
                return task;
            }
        }
    }

    fn answer(&mut self, verdict: Verdict, is_drained: bool) -> RolloutStep {
        let Task::Send(request) = self.next() else {
            panic!("no request");
        };
        let response = Response {
            revision: 1,
            verdict,
            queue_status: Some(QueueStatus {
                is_drained,
                restart: self.restart.clone(),
                terms: self.terms.clone(),
                ..QueueStatus::default()
            }),
            blocker: None,
        };
        self.deployer.responded(Ok::<_, &str>(response), self.now);
        request.step
    }

    /// Accepts the next request, and runs the trial that follows it, up to the step that fails.
    fn run(&mut self, findings: Findings, failing: Option<Step>) -> (Box<Trial>, Vec<Step>) {
        self.answer(Verdict::Accepted, false);
        self.run_unasked(findings, failing)
    }

    /// Runs a change that cuts the host off, and the rollback, which no request may precede.
    fn lose_contact(&mut self, has_regained_contact: bool) {
        let findings = Findings {
            lost_contact: Some(ContactPath::Outbound(MemberPort::Peer)),
            has_regained_contact,
            is_after_command: true,
            ..Findings::default()
        };
        self.facts.has_intact_files = true;
        self.run(findings, Some(Step::Activate));

        let (rollback, _) = self.run_unasked(findings, None);
        assert_eq!(rollback.kind, TrialKind::Rollback);
    }

    fn survey(&mut self, state: PortState) {
        assert!(matches!(self.next(), Task::SurveyContact));
        let probe = PortProbe {
            member: String::from("a"),
            port: MemberPort::Peer,
            state,
        };
        let survey = ContactSurvey {
            outbound: vec![probe],
            expects_survivor: true,
            ..ContactSurvey::default()
        };
        self.deployer.surveyed(Some(&survey), self.now);
    }

    fn run_unasked(
        &mut self,
        findings: Findings,
        failing: Option<Step>,
    ) -> (Box<Trial>, Vec<Step>) {
        let Task::Run(mut trial) = self.next() else {
            panic!("no trial");
        };
        trial.findings = findings;

        let mut steps = Vec::new();
        let mut result = Ok(());
        while result.is_ok()
            && let Some(step) = self.deployer.advance(&mut trial, &self.facts)
        {
            steps.push(step);
            self.facts.is_command_pending |= step == Step::Replace && trial.terms.is_forced;
            if Some(step) == failing {
                result = Err(Fault::new(FaultKind::Failure, "exit 1"));
            }
        }

        self.facts.is_command_pending &= result.is_err();
        self.deployer.finish(&trial, result, &self.facts, self.now);
        (trial, steps)
    }
}

#[test]
fn edited_checks_run_no_command_unless_a_file_changes_too() {
    for has_changes in [false, true] {
        let findings = Findings {
            untried: UntriedSteps::Checks,
            has_changes,
            ..Findings::default()
        };
        let (trial, steps) = Host::start(false).run(findings, None);

        assert_eq!(trial.terms.is_resumed, !has_changes);
        assert_eq!(steps.contains(&Step::CheckInPlace), !has_changes);
        assert!(steps.contains(&Step::Activate));
    }
}

#[test]
fn a_host_with_its_own_files_holds_for_the_default_time_or_a_shorter_one_of_the_canary() {
    for (canary_seconds, follows_canary, seconds) in [
        (Some(120), false, 120),
        (Some(120), true, 10),
        (Some(2), true, 2),
        (None, true, 10),
    ] {
        let mut host = Host::start(false);
        host.deployer.settings.canary_healthy_for = canary_seconds.map(Duration::from_secs);
        host.terms = Some(TurnTerms {
            follows_canary,
            ..TurnTerms::default()
        });
        let findings = Findings {
            has_changes: true,
            ..Findings::default()
        };

        let (trial, _) = host.run(findings, None);
        assert_eq!(trial.terms.hold, Duration::from_secs(seconds));
    }
}

#[test]
fn a_restart_with_new_files_holds_for_a_second_unless_healthy_for_is_set() {
    for (kind, is_resumed, healthy_for, planned, expected) in [
        (TrialKind::Change, false, None, 0, 1),
        (TrialKind::Change, false, None, 10, 10),
        (TrialKind::Change, false, Some(Duration::ZERO), 0, 0),
        (TrialKind::Change, true, None, 0, 0),
        (TrialKind::Rollback, false, None, 0, 0),
    ] {
        let mut host = Host::start(false);
        host.deployer.settings.healthy_for = healthy_for;
        let mut trial = Trial::default();
        trial.kind = kind;
        trial.terms.is_resumed = is_resumed;
        trial.terms.hold = Duration::from_secs(planned);

        host.deployer.hold_after_restart(&mut trial);
        assert_eq!(trial.terms.hold, Duration::from_secs(expected));
    }
}

#[test]
fn an_interrupted_change_skips_its_command_only_if_verify_passes() {
    for (passes, is_resumed) in [(Some(true), true), (Some(false), false), (None, false)] {
        let findings = Findings {
            was_interrupted: true,
            passes,
            ..Findings::default()
        };
        let (trial, _) = Host::start(false).run(findings, None);
        assert_eq!(trial.terms.is_resumed, is_resumed);
    }
}

#[test]
fn even_a_first_run_is_rolled_back_and_blamed_if_that_restores_contact() {
    let mut host = Host::start(false);
    host.deployer
        .observe(View::default(), Comparison::default());
    host.lose_contact(true);

    let step = host.answer(Verdict::Accepted, false);
    assert!(matches!(step, RolloutStep::Failed { .. }));
}

#[test]
fn a_loss_of_contact_that_outlasts_the_rollback_is_excused_once() {
    let mut host = Host::start(false);
    host.lose_contact(false);
    host.survey(PortState::Unreachable);
    host.survey(PortState::Open);

    host.lose_contact(false);
    host.survey(PortState::Unreachable);
    let step = host.answer(Verdict::Accepted, false);
    assert!(matches!(step, RolloutStep::Failed { .. }));
}

#[test]
fn a_change_that_a_restart_has_interrupted_is_rolled_back_only_without_contact() {
    let mut host = Host::start(false);
    host.answer(Verdict::Accepted, false);
    let Task::Save(progress) = host.deployer.next(&host.facts, host.now) else {
        panic!("no save");
    };

    host.facts.is_command_pending = true;
    host.facts.has_outage = true;
    let settings = host.deployer.settings.clone();
    let evidence = host.deployer.evidence().clone();
    host.deployer = Deployer::new(settings, progress, evidence, &host.facts);
    let path = ContactPath::Outbound(MemberPort::Peer);
    let limit = Duration::from_secs(30);
    host.deployer
        .resume_contact_check(ContactCheck::new(&[path], limit));

    // Members without a quorum still accept connections.
    for state in [PortState::Open, PortState::Unreachable] {
        host.survey(state);
        host.now += limit;
        host.survey(state);
    }

    let (rollback, _) = host.run_unasked(Findings::default(), None);
    assert_eq!(rollback.kind, TrialKind::Rollback);
    assert_eq!(rollback.terms.lost_contact, Some(path));
}

#[test]
fn a_hook_that_stops_while_it_is_cut_off_saves_no_failure() {
    let mut host = Host::start(false);
    host.lose_contact(false);
    host.facts.stop = Some(Stop::Interrupt);

    let task = host.deployer.next(&host.facts, host.now);
    assert!(matches!(task, Task::Save(Progress::Settled)));
}

#[test]
fn a_retiring_hook_rolls_back_and_reports_before_it_exits() {
    let mut host = Host::start(false);
    host.run(Findings::default(), Some(Step::Activate));
    host.facts.stop = Some(Stop::Retire);

    let (_, steps) = host.run(Findings::default(), None);
    assert_eq!(steps.last(), Some(&Step::CommitRollback));

    host.facts.has_intact_files = true;
    assert!(matches!(
        host.answer(Verdict::Accepted, false),
        RolloutStep::Failed { .. }
    ));
    assert!(matches!(host.next(), Task::Exit));
}

#[test]
fn a_retiring_hook_without_rollout_leaves_newer_keys_to_its_successor() {
    let facts = HostFacts {
        stop: Some(Stop::Retire),
        ..HostFacts::default()
    };
    let now = Instant::now();
    let mut deployer = Deployer::new(
        Settings::default(),
        Progress::Settled,
        HookEvidence::default(),
        &facts,
    );
    deployer.saved(Ok::<(), &str>(()), now);
    deployer.observe(View::default(), Comparison::default());

    assert!(matches!(deployer.next(&facts, now), Task::Exit));
}

#[test]
fn lost_files_restart_only_a_service_that_is_down_on_a_host_that_is_not_drained() {
    for (passes, is_drained, restarts) in [
        (false, false, true),
        (true, false, false),
        (false, true, false),
    ] {
        let mut host = Host::start(false);
        host.facts.has_missing_file = true;
        let obstacle = Obstacle::Precedence {
            host: String::from("other"),
        };
        host.answer(Verdict::Wait(obstacle), is_drained);

        assert!(matches!(host.next(), Task::CompareFiles));
        host.deployer.compared(true);
        assert!(matches!(host.next(), Task::RestoreFiles));
        host.deployer.restored(true);

        assert!(matches!(host.next(), Task::ProbeService));
        let probe = ServiceProbe {
            may_disturb: false,
            passes: Some(passes),
            is_announced: false,
        };
        host.deployer.probed(probe, host.now);
        assert_eq!(matches!(host.next(), Task::Run(_)), restarts);
    }
}

#[test]
fn a_failed_prepare_touches_neither_files_nor_services() {
    let mut host = Host::start(false);
    host.facts.must_prepare = true;

    let (_, steps) = host.run(Findings::default(), Some(Step::Prepare));
    assert_eq!(steps, [Step::NoteServices, Step::Prepare]);
    assert!(matches!(host.deployer.status(), Status::Rejected(_)));
}

#[test]
fn a_turn_is_not_renewed_once_its_substitute_has_gone() {
    let mut trial = Trial::default();
    let accepted = Response::new(1, Verdict::Accepted);
    assert_eq!(trial.terms.renew(accepted.clone()), Ok(()));

    trial.terms.granted.replaceable = vec![String::from("services/web/a")];
    assert!(trial.terms.renew(accepted).is_err());
}

#[test]
fn a_restart_runs_the_command_once_even_beside_edited_checks() {
    let mut host = Host::start(true);
    host.restart = Some(String::from("x"));
    host.answer(Verdict::Accepted, false);

    let findings = Findings {
        untried: UntriedSteps::Checks,
        ..Findings::default()
    };
    let (trial, steps) = host.run(findings, None);
    assert!(steps.contains(&Step::Activate) && !trial.terms.is_resumed);
    assert_eq!(host.deployer.evidence().restarted, host.restart);

    host.answer(Verdict::Accepted, false);
    assert!(matches!(host.next(), Task::Wait(_)));
}

/// Shows the host an edited file, grants its turn, and returns the first task of that turn.
fn grant_repair(host: &mut Host, has_substitute: bool) -> Task {
    let drifted = Comparison {
        update: Update::Drift,
        ..Comparison::default()
    };
    host.deployer.observe(View::default(), drifted);
    host.terms = Some(TurnTerms {
        replaceable: Vec::from_iter(has_substitute.then(|| "services/db/a".to_owned())),
        ..host.terms.take().unwrap_or_default()
    });

    host.answer(Verdict::Accepted, false);
    host.next()
}

#[test]
fn drift_does_not_restart_a_primary_that_has_a_substitute() {
    let mut host = Host::start(false);
    host.terms = Some(TurnTerms {
        is_primary: true,
        ..TurnTerms::default()
    });
    let task = grant_repair(&mut host, true);
    assert!(matches!(task, Task::RepairInPlace { .. }));
}

#[test]
fn drift_runs_the_command_only_with_a_substitute_or_for_a_dead_service() {
    let mut redundant = Host::start(false);
    assert!(matches!(grant_repair(&mut redundant, true), Task::Run(_)));

    let mut sole = Host::start(false);
    assert!(matches!(
        grant_repair(&mut sole, false),
        Task::RepairInPlace { .. }
    ));
    sole.deployer.repaired(RepairResult::Down, sole.now);
    assert!(matches!(sole.next(), Task::Run(_)));
}

#[test]
fn a_failed_repair_halts_no_rollout() {
    let mut host = Host::start(false);
    grant_repair(&mut host, false);
    host.deployer
        .repaired(RepairResult::Failed("disk full".to_owned()), host.now);

    let step = host.answer(Verdict::Accepted, false);
    assert!(matches!(step, RolloutStep::Unable { .. }), "{step:?}");
}

#[test]
fn drift_that_follows_each_reload_ends_the_reloads() {
    let mut host = Host::start(false);
    for expected in [true, true, true, false, true] {
        let task = grant_repair(&mut host, false);
        assert!(matches!(task, Task::RepairInPlace { may_reload } if may_reload == expected));
        host.deployer.repaired(RepairResult::Repaired, host.now);
    }
}

#[test]
fn only_a_lasting_fault_makes_the_baseline_failing() {
    use EarlierHealth::{Failing, Passing, Unknown};

    for (is_down, has_services, passes, restarts, health) in [
        (false, true, Some(false), 0, Passing),
        (false, false, Some(false), 0, Unknown),
        (true, true, Some(true), 1, Passing),
        (true, true, Some(true), 2, Failing),
        (true, false, Some(false), 0, Failing),
        (true, false, None, 0, Failing),
    ] {
        let mut host = Host::start(false);
        host.facts.has_services = has_services;
        host.terms = Some(TurnTerms {
            is_down,
            is_degraded: is_down,
            ..TurnTerms::default()
        });
        host.run(
            Findings {
                passes,
                restarts,
                ..Findings::default()
            },
            Some(Step::Activate),
        );

        let Task::Send(request) = host.next() else {
            panic!("no request");
        };
        assert_eq!(
            request.hook.expect("facts").baseline,
            Some(Baseline { health, restarts })
        );
    }
}

#[test]
fn the_message_of_a_template_stays_hidden_after_a_restart() {
    let typed = FailureCause::new(CauseKind::FailCall, TurnStep::Template);
    for (reason, cause) in [("hunter2", Some(typed)), ("template: hunter2", None)] {
        let saved = Progress::Undone {
            view: View::default(),
            phase: Phase::Rejected,
            reason: reason.to_owned(),
            cause,
            is_reported: true,
        };
        let facts = HostFacts::default();
        let deployer = Deployer::new(Settings::default(), saved, HookEvidence::default(), &facts);

        let mut progress = HookProgress::default();
        deployer.show_progress(&mut progress, &facts);
        assert_eq!(
            progress.failure.expect("a failure").reason,
            "template not rendered"
        );
    }
}

#[test]
fn keys_that_keep_changing_cannot_cancel_every_turn() {
    let mut host = Host::start(false);
    for can_cancel in [true, true, false] {
        let step = host.answer(Verdict::Accepted, false);
        assert!(matches!(
            step,
            RolloutStep::Ask {
                condition: Condition::Working,
                ..
            }
        ));

        let Task::Run(trial) = host.next() else {
            panic!("no trial");
        };
        assert_eq!(host.deployer.can_cancel(&trial), can_cancel);

        let cancelled = Fault::new(FaultKind::Cancelled, "");
        host.deployer
            .finish(&trial, Err(cancelled), &host.facts, host.now);
    }
}

impl Host {
    /// Starts a hook with `after`, and lets newer keys supersede a change that has replaced its files.
    fn supersede(at_once: Option<u32>, can_roll_back: bool) -> Self {
        let mut host = Self::start(false);
        let mut settings = host.deployer.settings.clone();
        settings.options.at_once = at_once;
        let evidence = host.deployer.evidence().clone();
        host.deployer = Deployer::new(settings, Progress::Settled, evidence, &host.facts);
        host.query.order.after.push(String::from("db"));
        host.facts.has_intact_files = true;

        host.show_keys(1, can_roll_back);
        if at_once.is_some() {
            host.answer(Verdict::Accepted, false);
        }
        host.end_change(FaultKind::Superseded);
        host.show_keys(2, can_roll_back);
        host
    }

    fn show_keys(&mut self, index: u64, can_roll_back: bool) {
        let view = View {
            index,
            state: index.to_string(),
            content: index.to_string(),
            gap: None,
        };
        let comparison = Comparison {
            can_roll_back,
            ..Comparison::default()
        };
        self.deployer.observe(view, comparison);
    }

    /// Ends the next trial early, on a host whose files have not passed.
    fn end_change(&mut self, kind: FaultKind) {
        let Task::Run(trial) = self.next() else {
            panic!("no trial");
        };
        self.facts.is_command_pending = true;
        let fault = Fault::new(kind, "newer keys");
        self.deployer
            .finish(&trial, Err(fault), &self.facts, self.now);
    }

    /// Returns the turn of a change that began while the service was failing, and keeps its files.
    fn return_turn_of_repair(&mut self) {
        self.deployer.evidence.baseline = Some(Baseline {
            health: EarlierHealth::Failing,
            restarts: 0,
        });
        self.set_clearance(true, true);

        let step = self.answer(Verdict::Accepted, false);
        assert!(matches!(step, RolloutStep::Unable { .. }), "{step:?}");
    }

    /// Sets the member's response, and lets the time until the next poll pass.
    fn set_clearance(&mut self, must_wait: bool, must_return_turn: bool) {
        self.clearance = Clearance {
            wait: must_wait.then(|| OrderWait::new(2, String::from("it comes after db"))),
            must_return_turn,
            ..Clearance::default()
        };
        self.now += Duration::from_secs(5);
    }

    /// Fails the rollback of a superseded change, and accepts the return of its turn.
    fn return_turn_after_failed_rollback(&mut self) {
        let (trial, _) = self.run_unasked(Findings::default(), Some(Step::Activate));
        assert_eq!(trial.kind, TrialKind::Rollback);

        self.now += Duration::from_secs(5);
        let step = self.answer(Verdict::Accepted, false);
        assert!(matches!(step, RolloutStep::Unable { .. }), "{step:?}");
    }
}

#[test]
fn newer_keys_await_their_predecessor_even_after_a_failed_rollback() {
    let mut host = Host::supersede(Some(1), true);
    host.set_clearance(true, true);
    host.return_turn_after_failed_rollback();
    assert!(host.query.can_return_turn);

    host.set_clearance(true, false);
    assert!(matches!(host.next(), Task::Wait(_)));

    // A cancelled change leaves the files of the failed rollback in place.
    host.set_clearance(false, false);
    host.answer(Verdict::Accepted, false);
    host.end_change(FaultKind::Cancelled);
    host.show_keys(3, true);
    host.set_clearance(true, true);

    let step = host.answer(Verdict::Accepted, false);
    assert!(matches!(step, RolloutStep::Unable { .. }), "{step:?}");
}

#[test]
fn a_hook_without_rollout_never_waits_with_a_half_applied_change() {
    for (can_roll_back, kind) in [(true, TrialKind::Rollback), (false, TrialKind::Change)] {
        let mut host = Host::supersede(None, can_roll_back);
        host.set_clearance(true, false);

        let (trial, _) = host.run_unasked(Findings::default(), None);
        assert_eq!(trial.kind, kind);
        // Without a way back, this change must not be left half applied either.
        assert!(!trial.terms.can_be_superseded);
    }
}

#[test]
fn a_failing_host_that_has_returned_its_turn_queues_like_any_other() {
    for (has_returned, expected) in [(true, Condition::Working), (false, Condition::Unfinished)] {
        let mut host = Host::supersede(Some(1), true);
        if has_returned {
            host.set_clearance(true, true);
            host.return_turn_after_failed_rollback();
        }

        host.set_clearance(false, false);
        let step = host.answer(Verdict::Accepted, false);
        assert!(
            matches!(step, RolloutStep::Ask { condition, .. } if condition == expected),
            "{step:?}"
        );
    }
}

#[test]
fn a_restarted_hook_remembers_that_it_has_returned_its_turn() {
    let mut host = Host::supersede(Some(1), true);
    host.return_turn_of_repair();

    let state_file = serde_json::to_string(&host.saved).expect("JSON");
    let saved = serde_json::from_str(&state_file).expect("a progress");
    let settings = host.deployer.settings.clone();
    let evidence = host.deployer.evidence().clone();
    host.deployer = Deployer::new(settings, saved, evidence, &host.facts);
    host.show_keys(2, true);
    host.set_clearance(false, false);

    let RolloutStep::Ask { condition, .. } = host.answer(Verdict::Accepted, false) else {
        panic!("no request for a turn");
    };
    assert_eq!(condition, Condition::Working);
}

#[test]
fn a_halt_rolls_back_an_interrupted_change_only_within_its_turn() {
    for has_returned in [true, false] {
        let mut host = Host::supersede(Some(1), true);
        if has_returned {
            host.return_turn_of_repair();
        }

        host.set_clearance(false, false);
        let halt = Obstacle::Halted {
            host: String::from("other"),
            reason: String::from("exit 1"),
        };
        host.answer(Verdict::Wait(halt), false);

        if has_returned {
            assert!(matches!(host.next(), Task::Wait(_)));
        } else {
            let (trial, _) = host.run(Findings::default(), None);
            assert_eq!(trial.kind, TrialKind::Rollback);
        }
    }
}

#[test]
fn a_balancer_waits_for_a_new_backend_only_after_it_has_returned_its_turn() {
    let backend_wait = Some(String::from("the service web has no healthy instance yet"));

    let mut host = Host::supersede(Some(1), true);
    host.backend_wait.clone_from(&backend_wait);
    host.set_clearance(false, true);
    host.return_turn_after_failed_rollback();
    host.set_clearance(false, false);
    assert!(matches!(host.next(), Task::Wait(_)));

    // The member does not accept the return of the turn.
    let mut host = Host::supersede(Some(1), true);
    host.backend_wait = backend_wait;
    let step = host.answer(Verdict::Accepted, false);
    assert!(matches!(step, RolloutStep::Ask { .. }), "{step:?}");
}

#[test]
fn newer_keys_end_the_rollback_of_a_failed_change_only_without_predecessors() {
    for has_predecessors in [false, true] {
        let mut host = Host::start(false);
        if has_predecessors {
            host.query.order.after.push(String::from("db"));
        }
        host.run(Findings::default(), Some(Step::Activate));

        let (rollback, _) = host.run(Findings::default(), None);
        assert_eq!(rollback.kind, TrialKind::Rollback);
        assert_eq!(rollback.terms.can_be_superseded, !has_predecessors);
    }
}
