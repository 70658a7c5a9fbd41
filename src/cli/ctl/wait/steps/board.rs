//! Formats the steps of the hosts for a terminal and for a log. This module reads no clock.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oxetcd_fleet::report::{ListedActivity, TimedStep, TurnStep, is_control};
use oxetcd_fleet::rollout::Group;

/// The time after which a log gets another line about the same step, or about the wait as a whole.
const REPEAT_INTERVAL: Duration = Duration::from_secs(25);

/// The time for which a log's line about a running step waits for the step's first output or its end.
const FIRST_LINE_DELAY: Duration = Duration::from_secs(2);

/// A host, a hook, and the ID of a step.
type StepId = (String, Group, u64);

pub(super) struct Board {
    started: Instant,
    logs_each_step: bool,
    /// The last response, or `None` before the first.
    hooks: Option<Vec<ListedActivity>>,
    steps: BTreeMap<StepId, KnownStep>,
    last_line: Instant,
}

struct KnownStep {
    /// The start on this machine's clock. Reports are late, so the earliest estimate is the best.
    started: Instant,
    logged: Option<Instant>,
    /// Whether the log needs no further line about the step.
    is_closed: bool,
}

impl Board {
    pub(super) fn new(now: Instant, logs_each_step: bool) -> Self {
        Self {
            started: now,
            logs_each_step,
            hooks: None,
            steps: BTreeMap::new(),
            last_line: now,
        }
    }

    pub(super) fn update(&mut self, hooks: Vec<ListedActivity>, now: Instant) {
        let is_first = self.hooks.is_none();

        for hook in &hooks {
            for step in &hook.steps {
                let elapsed = Duration::from_millis(step.elapsed_ms);
                let started = now.checked_sub(elapsed).unwrap_or(now);

                // A step that has ended before the wait belongs to an earlier change.
                let is_earlier = is_first && !step.is_running;
                let known = self.steps.entry(to_id(hook, step)).or_insert(KnownStep {
                    started,
                    logged: None,
                    is_closed: is_earlier,
                });
                known.started = known.started.min(started);
            }
        }
        self.hooks = Some(hooks);
    }

    /// Returns a line for each running step, or else one about the wait.
    pub(super) fn draw(&self, now: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        for hook in self.hooks.iter().flatten() {
            for step in hook.steps.iter().filter(|step| step.is_running) {
                let started = self
                    .steps
                    .get(&to_id(hook, step))
                    .map_or(now, |known| known.started);
                lines.push(describe_running(hook, step, now - started));
            }
        }

        if lines.is_empty() {
            lines.push(self.describe_wait(now));
        }
        lines
    }

    /// Returns one line for each step that has ended, and further ones while a step or the wait goes on.
    pub(super) fn take_log_lines(&mut self, now: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        let first_delay = if self.logs_each_step {
            FIRST_LINE_DELAY
        } else {
            REPEAT_INTERVAL
        };

        for hook in self.hooks.iter().flatten() {
            for step in &hook.steps {
                let Some(known) = self.steps.get_mut(&to_id(hook, step)) else {
                    continue;
                };
                let elapsed = now - known.started;
                let is_due = match known.logged {
                    _ if !step.is_running => self.logs_each_step,
                    Some(logged) => now - logged >= REPEAT_INTERVAL,
                    None => elapsed >= first_delay,
                };
                if known.is_closed || !is_due {
                    continue;
                }

                known.logged = Some(now);
                known.is_closed = !step.is_running;
                lines.push(if step.is_running {
                    describe_running(hook, step, elapsed)
                } else {
                    describe_ended(hook, step)
                });
            }
        }

        if lines.is_empty() && now - self.last_line >= REPEAT_INTERVAL {
            lines.push(self.describe_wait(now));
        }
        if !lines.is_empty() {
            self.last_line = now;
        }
        lines
    }

    fn describe_wait(&self, now: Instant) -> String {
        format!(
            "waiting for the hosts, {} s",
            (now - self.started).as_secs()
        )
    }
}

fn to_id(hook: &ListedActivity, step: &TimedStep) -> StepId {
    (hook.host.clone(), hook.group.clone(), step.id)
}

/// Returns a line such as `w1: shop: prepare, 12 s | fetching 1.2`.
fn describe_running(hook: &ListedActivity, step: &TimedStep, elapsed: Duration) -> String {
    let mut line = format!("{}, {} s", name_step(hook, step), elapsed.as_secs());

    if let Some(output) = &hook.output {
        line += &format!(" | {output}");
    } else if hook.is_output_on_request && hook.group.to_site().is_some() {
        line += " (its output needs --show-output)";
    }
    line.replace(is_control, " ")
}

fn describe_ended(hook: &ListedActivity, step: &TimedStep) -> String {
    let seconds = Duration::from_millis(step.elapsed_ms).as_secs_f64();
    format!("{} took {seconds:.1} s", name_step(hook, step)).replace(is_control, " ")
}

fn name_step(hook: &ListedActivity, step: &TimedStep) -> String {
    let remark = if step.is_rollback { " (rollback)" } else { "" };
    // The setting is `health` in a site's service, and `verify` in any other hook.
    let name = if step.step == TurnStep::Health && hook.group.to_site().is_none() {
        "verify"
    } else {
        step.step.name()
    };
    format!("{}: {}: {name}{remark}", hook.host, hook.group.hook)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_LINES: [&str; 0] = [];

    fn start_clock() -> impl Fn(u64) -> Instant {
        let start = Instant::now();
        move |seconds| start + Duration::from_secs(seconds)
    }

    /// Returns a response in which the last of `steps` is running.
    fn report(steps: &[(TurnStep, u64)], output: Option<&str>) -> Vec<ListedActivity> {
        let timed = steps
            .iter()
            .zip(1..)
            .map(|((step, elapsed_ms), id)| TimedStep {
                id,
                step: *step,
                elapsed_ms: *elapsed_ms,
                is_running: usize::try_from(id) == Ok(steps.len()),
                is_rollback: false,
            });

        vec![ListedActivity {
            host: "w1".to_owned(),
            group: Group::of_service("live", "shop"),
            keys: Vec::new(),
            steps: timed.collect(),
            output: output.map(str::to_owned),
            is_output_on_request: false,
        }]
    }

    #[test]
    fn a_log_gets_each_step_once_and_a_slow_one_again() {
        let at = start_clock();
        let mut board = Board::new(at(0), true);
        board.update(Vec::new(), at(0));

        let steps = [(TurnStep::Users, 140), (TurnStep::Prepare, 1000)];
        board.update(report(&steps, Some("fetching")), at(2));
        assert_eq!(board.take_log_lines(at(2)), ["w1: shop: users took 0.1 s"]);
        assert_eq!(
            board.take_log_lines(at(3)),
            ["w1: shop: prepare, 2 s | fetching"]
        );
        assert_eq!(board.take_log_lines(at(27)), NO_LINES);
        assert_eq!(
            board.take_log_lines(at(28)),
            ["w1: shop: prepare, 27 s | fetching"]
        );

        let steps = [
            (TurnStep::Users, 140),
            (TurnStep::Prepare, 28_000),
            (TurnStep::Files, 0),
        ];
        board.update(report(&steps, None), at(29));
        assert_eq!(
            board.take_log_lines(at(29)),
            ["w1: shop: prepare took 28.0 s"]
        );
        assert_eq!(board.take_log_lines(at(30)), NO_LINES);
    }

    #[test]
    fn a_step_has_the_name_of_its_setting() {
        let mut hook = report(&[(TurnStep::Health, 0)], None).remove(0);
        assert_eq!(name_step(&hook, &hook.steps[0]), "w1: shop: health");

        hook.group.key = "/config/shop".to_owned();
        assert_eq!(name_step(&hook, &hook.steps[0]), "w1: shop: verify");
    }

    #[test]
    fn a_wait_without_steps_is_not_silent() {
        let at = start_clock();
        let mut board = Board::new(at(0), false);

        assert_eq!(board.draw(at(3)), ["waiting for the hosts, 3 s"]);
        assert_eq!(board.take_log_lines(at(24)), NO_LINES);
        assert_eq!(
            board.take_log_lines(at(25)),
            ["waiting for the hosts, 25 s"]
        );
        assert_eq!(
            board.take_log_lines(at(50)),
            ["waiting for the hosts, 50 s"]
        );
    }

    #[test]
    fn the_steps_of_an_earlier_change_are_not_logged() {
        let at = start_clock();
        let mut board = Board::new(at(0), true);

        board.update(
            report(&[(TurnStep::Restart, 500), (TurnStep::Hold, 0)], None),
            at(0),
        );
        assert_eq!(board.take_log_lines(at(2)), ["w1: shop: hold, 2 s"]);
    }

    #[test]
    fn a_late_report_does_not_set_the_clock_back_and_output_stays_text() {
        let at = start_clock();
        let mut board = Board::new(at(0), true);

        let response = report(
            &[(TurnStep::Prepare, 1000)],
            Some("a\u{1b}[2J\rb\u{9b}\u{202e}c"),
        );
        board.update(response.clone(), at(1));
        board.update(response, at(4));
        assert_eq!(board.draw(at(5)), ["w1: shop: prepare, 5 s | a [2J b  c"]);
    }
}
