use oxetcd_fleet::rollout::{QueueStatus, TurnTerms};

use super::*;

const KEY: &str = "/services/web/a";

/// A host with one replaceable service. Its command and `verify` end at once, unless their result is none.
struct Host {
    turn: TurnMachine,
    now: Instant,
    observed: Observation,
    command: Option<bool>,
    verify: Option<bool>,
    has_peer: bool,
}

fn plain() -> TurnPlan {
    TurnPlan {
        has_verify: true,
        command_timeout: Duration::from_secs(60),
        verify_timeout: Duration::from_secs(20),
        hold: Duration::from_secs(10),
        services: vec![AffectedService {
            key: KEY.into(),
            is_replaceable: true,
            can_withdraw: true,
        }],
        ..TurnPlan::default()
    }
}

fn named() -> TurnPlan {
    TurnPlan {
        withholds: true,
        ..plain()
    }
}

fn absent() -> AnnouncementState {
    AnnouncementState::Absent("failing".into())
}

impl Host {
    fn new(plan: TurnPlan) -> Self {
        let now = Instant::now();
        let mut host = Self {
            turn: TurnMachine::new(plan, now),
            now,
            observed: Observation::default(),
            command: Some(true),
            verify: Some(true),
            has_peer: true,
        };
        host.service().announcement = AnnouncementState::Announced;
        host.service().run = Some("old".into());
        host
    }

    fn service(&mut self) -> &mut ServiceStatus {
        self.observed.services.entry(KEY.into()).or_default()
    }

    fn await_follower(&mut self, announcement: AnnouncementState, is_failing: bool) {
        let service = self.service();
        service.announcement = announcement;
        service.is_settling = true;
        service.follower = Some(AwaitedFollower {
            name: "lb1".into(),
            is_failing,
        });
    }

    fn settle(&mut self) {
        self.service().is_settling = false;
        self.service().follower = None;
    }

    fn respond(&self) -> Response {
        let mut terms = TurnTerms::default();
        if self.has_peer {
            terms.replaceable.push("services/web/a".into());
        }

        let queue_status = Some(QueueStatus {
            terms: Some(terms),
            ..QueueStatus::default()
        });
        Response {
            queue_status,
            ..Response::new(1, Verdict::Accepted)
        }
    }

    /// Lets time pass, and returns the end of the turn if it comes.
    fn run(&mut self, seconds: u32) -> Option<TurnEnd> {
        for _ in 0..seconds * 10 {
            self.now += Duration::from_millis(100);
            let result = match self.turn.next(&self.observed, self.now) {
                TurnAction::End(end) => return Some(end),
                TurnAction::RunCommand => self.command,
                TurnAction::Verify => self.verify,
                TurnAction::Terminate => Some(false),
                TurnAction::Confirm | TurnAction::Report(_) => {
                    let response = (!self.observed.is_cluster_down).then(|| self.respond());
                    self.turn.confirmed(response.as_ref(), self.now);
                    None
                }
                TurnAction::Wait | TurnAction::Replace => None,
            };

            if let Some(is_success) = result {
                self.turn.finished(is_success);
            }
        }
        None
    }

    #[track_caller]
    fn assert_phase_after(&mut self, seconds: u32, phase: TurnPhase) {
        assert_eq!(self.run(seconds), None);
        assert_eq!(self.turn.phase(), phase);
    }
}

#[test]
fn the_rollback_of_a_host_that_is_cut_off_needs_no_cluster() {
    let mut host = Host::new(TurnPlan {
        is_rollback: true,
        is_cut_off: true,
        hold: Duration::ZERO,
        ..named()
    });
    host.observed.is_cluster_down = true;
    host.service().announcement = AnnouncementState::Disconnected;

    assert_eq!(host.run(10), Some(TurnEnd::Passed));
}

#[test]
fn a_named_service_is_out_from_before_the_command_until_verify_passes() {
    let mut host = Host::new(named());
    host.verify = Some(false);
    host.assert_phase_after(2, TurnPhase::Withdrawing);
    assert_eq!(host.turn.list_withdrawn(), [KEY]);

    host.await_follower(absent(), false);
    host.assert_phase_after(900, TurnPhase::Withdrawing);
    host.settle();
    host.assert_phase_after(15, TurnPhase::Verifying);
    assert!(host.turn.is_withholding());

    host.verify = Some(true);
    host.assert_phase_after(15, TurnPhase::Returning);
    assert!(!host.turn.is_withholding());

    // The hold has waited for traffic.
    host.service().announcement = AnnouncementState::Announced;
    assert_eq!(host.run(8), None);
    assert_eq!(host.run(2), Some(TurnEnd::Passed));
}

#[test]
fn an_only_instance_and_an_old_announcer_are_not_withdrawn() {
    for is_replaceable in [false, true] {
        let mut plan = named();
        plan.services[0].is_replaceable = is_replaceable;
        plan.services[0].can_withdraw = !is_replaceable;

        assert_eq!(Host::new(plan).run(11), Some(TurnEnd::Passed));
    }
}

#[test]
fn a_failing_follower_postpones_a_change_but_no_rollback_or_override() {
    let mut host = Host::new(named());
    host.await_follower(absent(), true);
    assert!(matches!(host.run(1), Some(TurnEnd::Postponed(reason)) if reason.contains("lb1")));

    for is_rollback in [false, true] {
        let mut host = Host::new(TurnPlan {
            is_rollback,
            is_overridden: !is_rollback,
            ..named()
        });
        host.await_follower(absent(), true);
        host.assert_phase_after(1, TurnPhase::Returning);
    }
}

#[test]
fn a_peer_that_dies_during_an_outage_postpones_the_change() {
    let mut host = Host::new(named());
    host.observed.is_cluster_down = true;
    host.assert_phase_after(3600, TurnPhase::Withdrawing);

    host.observed.is_cluster_down = false;
    host.has_peer = false;
    host.service().announcement = absent();
    assert!(matches!(host.run(1), Some(TurnEnd::Postponed(_))));
}

#[test]
fn an_announcer_that_keeps_its_key_postpones_the_change() {
    assert!(matches!(
        Host::new(named()).run(31),
        Some(TurnEnd::Postponed(_))
    ));
}

#[test]
fn the_timeout_of_the_command_leaves_out_the_wait_for_a_follower() {
    let mut host = Host::new(plain());
    host.command = None;
    host.await_follower(AnnouncementState::Stopping, false);
    assert_eq!(host.run(100), None);

    host.settle();
    assert_eq!(host.run(59), None);
    assert_eq!(host.run(2), Some(TurnEnd::CommandFailed));
}

#[test]
fn verify_may_fail_in_the_hold_only_during_an_outage() {
    for is_outage in [false, true] {
        let mut host = Host::new(plain());
        host.assert_phase_after(5, TurnPhase::Returning);
        host.observed.is_daemon_down = is_outage;
        host.verify = Some(false);
        if !is_outage {
            assert!(matches!(host.run(1), Some(TurnEnd::Relapsed(_))));
            continue;
        }

        assert_eq!(host.run(300), None);
        host.observed.is_daemon_down = false;
        host.verify = Some(true);
        assert_eq!(host.run(12), Some(TurnEnd::Passed));
    }
}

#[test]
fn a_change_that_cuts_its_host_off_still_fails() {
    for (services, limit) in [(Vec::new(), 20), (plain().services, 620)] {
        let mut host = Host::new(TurnPlan {
            services,
            ..plain()
        });
        host.observed.is_cluster_down = true;
        host.verify = None;

        assert_eq!(host.run(limit), None);
        assert_eq!(host.run(1), Some(TurnEnd::VerifyFailed));
    }
}

#[test]
fn only_a_deliberate_stop_excuses_a_missing_announcer() {
    for (unit, stop, passes) in [
        (UnitProgress::Stopped, Some(StopRequest::Stop), true),
        (UnitProgress::Failed, Some(StopRequest::Stop), true),
        (UnitProgress::Unknown, None, true),
        (UnitProgress::Died, Some(StopRequest::Stop), false),
        (UnitProgress::Failed, None, false),
        (UnitProgress::Starting, None, false),
        (UnitProgress::Stopped, Some(StopRequest::Restart), false),
        (UnitProgress::Unknown, Some(StopRequest::Restart), false),
    ] {
        let mut host = Host::new(TurnPlan {
            has_verify: false,
            ..plain()
        });
        *host.service() = ServiceStatus {
            stop,
            unit,
            ..ServiceStatus::default()
        };

        let end = host.run(31).expect("an end");
        assert_eq!(end == TurnEnd::Passed, passes, "{unit:?} {stop:?}");
    }
}

#[test]
fn a_second_start_is_a_crash_loop_but_the_status_of_a_predecessor_is_not() {
    for (third_run, passes) in [("newer", false), ("old", true)] {
        let mut host = Host::new(plain());
        for run in ["new", third_run] {
            assert_eq!(host.run(2), None);
            host.service().run = Some(run.into());
        }

        assert_eq!(host.run(10).expect("an end") == TurnEnd::Passed, passes);
    }
}

#[test]
fn a_role_that_another_host_takes_over_need_not_return() {
    let mut plan = plain();
    plan.services[0].is_replaceable = false;
    let mut host = Host::new(plan);
    host.service().announcement = absent();
    assert_eq!(host.run(25), None);

    host.service().is_taken_over = true;
    assert_eq!(host.run(1), Some(TurnEnd::Passed));
}

#[test]
fn a_rollback_ends_without_its_service_only_if_verify_passes() {
    let missing = format!("{KEY} is failing");
    for (has_verify, expected) in [
        (true, TurnEnd::PassedWithout(missing.clone())),
        (false, TurnEnd::NotBack(Loss::Missing(missing))),
    ] {
        let mut host = Host::new(TurnPlan {
            is_rollback: true,
            has_verify,
            hold: Duration::ZERO,
            ..plain()
        });
        host.service().announcement = absent();

        assert_eq!(host.run(19), None);
        assert_eq!(host.run(2), Some(expected));
    }
}

#[test]
fn a_hook_without_services_rolls_back_a_change_that_keeps_its_host_cut_off() {
    let mut host = Host::new(plain());
    host.assert_phase_after(1, TurnPhase::Returning);
    host.observed.is_cluster_down = true;
    host.service().announcement = AnnouncementState::Disconnected;

    host.assert_phase_after(600, TurnPhase::Returning);
    assert!(matches!(host.run(40), Some(TurnEnd::NotBack(_))));
}

#[test]
fn a_first_run_waits_for_its_announcement() {
    let pending = Arrival::Pending("starting".into());
    let lost = |loss| Some(TurnEnd::NotBack(loss));

    for has_verify in [false, true] {
        for (later, expected) in [
            (None, Some(TurnEnd::Passed)),
            (Some(Arrival::Disconnected), None),
            (
                Some(pending.clone()),
                lost(Loss::NotArrived("starting".into())),
            ),
            (
                Some(Arrival::Refused("denied".into())),
                lost(Loss::Refused("denied".into())),
            ),
        ] {
            let mut host = Host::new(TurnPlan {
                has_verify,
                hold: Duration::ZERO,
                services: Vec::new(),
                ..named()
            });
            host.observed.arrival = Some(pending.clone());
            assert_eq!(host.run(15), None);

            host.observed.arrival = later;
            assert_eq!(host.run(60), expected);
        }
    }
}

#[test]
fn one_verify_is_enough_only_for_a_service_that_stays_announced() {
    let passed = TurnAction::End(TurnEnd::Passed);
    for (verifies_once, withholds, announcement, expected) in [
        (true, false, AnnouncementState::Announced, passed),
        (true, false, absent(), TurnAction::Wait),
        (true, true, AnnouncementState::Announced, TurnAction::Wait),
        (false, false, AnnouncementState::Announced, TurnAction::Wait),
    ] {
        let mut host = Host::new(TurnPlan {
            is_resumed: true,
            hold: Duration::ZERO,
            verifies_once,
            withholds,
            ..plain()
        });
        host.service().announcement = announcement;

        assert_eq!(host.turn.next(&host.observed, host.now), TurnAction::Verify);
        host.turn.finished(true);
        assert_eq!(host.turn.next(&host.observed, host.now), expected);
    }
}

/// Returns a balancer that was healthy before its reload.
fn reload_balancer() -> Host {
    Host::new(TurnPlan {
        reload_timeout: Some(Duration::from_secs(7)),
        ..plain()
    })
}

#[test]
fn a_reload_fails_early_unless_a_backend_has_been_down() {
    for (has_lost_backend, limit) in [(false, 7), (true, 20)] {
        let mut host = reload_balancer();
        host.verify = Some(false);
        if has_lost_backend {
            host.observed.empty_backends.insert("shop".into());
        }
        assert_eq!(host.run(1), None);

        host.observed.empty_backends.clear();
        assert_eq!(host.run(limit - 1), None);
        assert_eq!(host.run(1), Some(TurnEnd::VerifyFailed));
        assert_eq!(host.turn.verify_limit().as_secs(), u64::from(limit));
    }
}

#[test]
fn each_backend_that_was_down_excuses_one_failure_in_the_hold() {
    for fails_again in [false, true] {
        let mut host = reload_balancer();
        for backend in ["shop", "blog"] {
            host.assert_phase_after(5, TurnPhase::Returning);
            host.observed.empty_backends = [backend.into()].into();
            host.verify = Some(false);
            host.assert_phase_after(15, TurnPhase::Verifying);
            host.verify = Some(true);
        }

        // The hold has begun anew.
        host.assert_phase_after(9, TurnPhase::Returning);
        host.verify = Some(!fails_again);
        let end = host.run(3).expect("an end");
        assert_eq!(matches!(end, TurnEnd::Relapsed(_)), fails_again);
        assert_eq!(end == TurnEnd::Passed, !fails_again);
    }
}

#[test]
fn a_turn_is_polled_sooner_at_its_beginning_and_at_the_end_of_its_hold() {
    let mut host = Host::new(named());
    assert_eq!(host.turn.choose_pause(), TICK_MIN);
    host.assert_phase_after(1, TurnPhase::Withdrawing);
    assert_eq!(host.turn.choose_pause(), TICK);

    let mut host = Host::new(plain());
    host.assert_phase_after(1, TurnPhase::Returning);
    for (left, pause) in [(900, 50), (30, 30), (1, 10), (0, 50)] {
        host.turn.clock.held = plain().hold.saturating_sub(Duration::from_millis(left));
        assert_eq!(host.turn.choose_pause(), Duration::from_millis(pause));
    }
}

#[test]
fn a_rollback_ends_although_its_announcer_exits_after_each_start() {
    let mut host = Host::new(TurnPlan {
        is_rollback: true,
        hold: Duration::ZERO,
        ..plain()
    });
    host.service().unit = UnitProgress::Running;

    let end = (0..30).find_map(|_| {
        host.service().announcement = AnnouncementState::Disconnected;
        assert_eq!(host.run(1), None);
        host.service().announcement = AnnouncementState::NotRunning;
        host.run(5)
    });
    assert!(matches!(end, Some(TurnEnd::PassedWithout(_))), "{end:?}");
}
