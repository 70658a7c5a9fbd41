//! The delays between tries of values that keep failing.

use oxetcd_fleet::rollout::history::KeyChange;

use super::site::*;

const HOUR: u64 = 60 * 60;

/// Three hosts of a hook that fails while the key `root` is bad.
struct Fleet {
    site: Site,
    index: u64,
    seconds: u64,
    /// The duration of a failed turn, including its rollback.
    try_seconds: u64,
    /// The host that is trying, with the index of its keys and the time at which it fails.
    running: Option<(&'static str, u64, u64)>,
    /// The host of each try so far.
    tries: Vec<&'static str>,
    broken_seconds: u64,
}

impl Fleet {
    fn new(try_seconds: u64) -> Self {
        Self {
            site: Site::new("a b c"),
            index: 1,
            seconds: 0,
            try_seconds,
            running: None,
            tries: Vec::new(),
            broken_seconds: 0,
        }
    }

    /// Returns a fleet in which the bad `root` and then the key `other` have failed.
    fn delayed() -> Self {
        let mut fleet = Self::new(1);
        fleet.fail_with("root");
        fleet.fail_with("other");
        assert!(!fleet.is_tried("other"));
        fleet
    }

    fn append(&mut self, key: &str, change: KeyChange) {
        let app = group("app");
        let change = KeyChange {
            api: app.api,
            since: self.index,
            ..change
        };
        self.index += 1;
        let key = format!("{}/{key}", app.key);
        self.site.history.append(change, &key, self.index);
    }

    fn set(&mut self, key: &str) {
        let change = KeyChange {
            is_write: true,
            ..KeyChange::default()
        };
        self.append(key, change);
    }

    /// Writes `key`, and returns whether the failed host gets a turn at once.
    fn is_tried(&mut self, key: &str) -> bool {
        self.set(key);
        self.gets_turn()
    }

    fn gets_turn(&mut self) -> bool {
        self.site.ask("a", self.index) == "ok"
    }

    #[track_caller]
    fn fail_with(&mut self, key: &str) {
        assert!(self.is_tried(key), "{key} is delayed");
        self.site.report_failure("a", self.index, Phase::RolledBack);
    }

    fn probe(&mut self) {
        assert_eq!(self.site.apply(&Change::Probe(group("app"))), "ok");
    }

    fn retry_at(&self) -> Option<u64> {
        self.site.overview().rollouts[0].halt.as_ref()?.retry_at
    }

    /// Lets a second pass, in which the key `tick` changes and the idle hosts ask for a turn.
    fn tick(&mut self) {
        self.set("tick");
        self.site.wait(1);
        self.seconds += 1;

        if let Some((host, index, end)) = self.running {
            self.broken_seconds += 1;
            if self.seconds >= end {
                self.site.report_failure(host, index, Phase::RollingBack);
                self.site.report_failure(host, index, Phase::RolledBack);
                self.running = None;
            }
        }

        // The other hosts ask less often, because each request takes the test as long as a tick does.
        let count = if self.seconds.is_multiple_of(20) {
            3
        } else {
            1
        };
        for host in ["a", "b", "c"].into_iter().take(count) {
            let is_idle = self.running.is_none_or(|(running, ..)| running != host);
            if is_idle && self.site.ask(host, self.index) == "ok" {
                self.running = Some((host, self.index, self.seconds + self.try_seconds));
                self.tries.push(host);
            }
        }
    }
}

#[test]
fn a_key_that_changes_every_second_breaks_the_first_host_for_under_a_tenth_of_an_hour() {
    // A hook with the default `verify-timeout` needs about 32 s to fail and roll back.
    for try_seconds in [32, 60] {
        let mut fleet = Fleet::new(try_seconds);
        fleet.set("tick");
        fleet.set("root");
        while fleet.seconds < HOUR {
            fleet.tick();
        }

        let Fleet {
            broken_seconds,
            tries,
            ..
        } = &fleet;
        assert!(
            *broken_seconds < HOUR / 10,
            "{try_seconds}: {broken_seconds}"
        );
        assert!(tries.len() > 4, "the tries go on: {tries:?}");
        assert!(tries.iter().all(|host| *host == "a"), "{tries:?}");

        assert!(fleet.retry_at().is_some());
        assert!(fleet.is_tried("root"), "the correction is not delayed");
    }
}

#[test]
fn the_delay_doubles_up_to_an_hour_and_the_status_has_its_end() {
    let mut fleet = Fleet::delayed();
    let mut now = 0;

    for delay in [30, 60, 120, 240, 480, 960, 1920, HOUR, HOUR] {
        assert_eq!(fleet.retry_at(), Some(now + delay));
        fleet.site.wait(delay - 1);
        assert!(!fleet.is_tried("other"));
        assert_eq!(fleet.site.ask("b", fleet.index), HALTED);

        fleet.site.wait(1);
        now += delay;
        assert!(fleet.gets_turn(), "the delayed write needs no further one");
        fleet
            .site
            .report_failure("a", fleet.index, Phase::RolledBack);
    }
}

#[test]
fn no_correction_is_delayed_however_many_have_failed() {
    let mut fleet = Fleet::new(1);
    for _ in 0..30 {
        fleet.fail_with("root");
    }

    // The second key of the bad change keeps its value throughout.
    let mut fleet = Fleet::new(1);
    fleet.set("innocent");
    for _ in 0..10 {
        fleet.fail_with("root");
    }
}

#[test]
fn after_a_correction_one_write_of_another_key_is_tried_at_once_again() {
    let mut fleet = Fleet::delayed();
    fleet.fail_with("root");
    fleet.fail_with("third");
    assert!(!fleet.is_tried("fourth"));
}

#[test]
fn a_correction_during_a_failing_try_is_not_delayed() {
    let mut fleet = Fleet::new(1);
    fleet.fail_with("root");
    assert!(fleet.is_tried("other"));
    let tried = fleet.index;

    fleet.set("root");
    fleet.site.report_failure("a", tried, Phase::RolledBack);
    assert!(fleet.gets_turn());
}

#[test]
fn a_waiting_client_or_an_operator_ends_the_delay() {
    let remedies: [fn(&mut Fleet); 4] = [
        Fleet::probe,
        |fleet| fleet.site.resume(fleet.site.revision()),
        |fleet| {
            let guarded = KeyChange {
                undo_on_failure: true,
                ..KeyChange::default()
            };
            fleet.append("other", guarded);
        },
        |fleet| {
            fleet.site.file("edited");
            fleet.gets_turn();
        },
    ];

    for (number, remedy) in remedies.into_iter().enumerate() {
        let mut fleet = Fleet::delayed();
        remedy(&mut fleet);
        assert!(fleet.gets_turn(), "remedy {number}");
    }
}

#[test]
fn a_client_that_begins_to_wait_during_a_failing_try_is_not_delayed() {
    let mut fleet = Fleet::new(1);
    fleet.fail_with("root");
    assert!(fleet.is_tried("other"));
    let tried = fleet.index;

    fleet.set("awaited");
    fleet.probe();
    fleet.site.report_failure("a", tried, Phase::RolledBack);
    assert!(fleet.gets_turn());
}

#[test]
fn a_failed_edit_of_the_hook_is_delayed_like_a_failed_value() {
    let mut fleet = Fleet::new(1);
    fleet.site.file("edited");
    fleet.site.fail("a", 1, Phase::RolledBack);
    fleet.fail_with("other");
    assert!(!fleet.is_tried("other"));
}

#[test]
fn a_host_whose_rollback_has_failed_tries_every_write() {
    let mut fleet = Fleet::new(1);
    fleet.fail_with("root");
    assert!(fleet.is_tried("other"));
    for phase in [Phase::RollingBack, Phase::Failed] {
        fleet.site.report_failure("a", fleet.index, phase);
    }

    fleet.set("other");
    let request = ask(fleet.index.to_view(), Condition::Unfinished);
    assert_eq!(fleet.site.send("a", request), "ok");
}

#[test]
fn a_success_ends_the_count_of_failures() {
    let mut fleet = Fleet::delayed();
    fleet.probe();
    for host in ["a", "b", "c"] {
        fleet.site.update(host, fleet.index);
    }

    fleet.fail_with("port");
    assert!(fleet.is_tried("other"));
}
