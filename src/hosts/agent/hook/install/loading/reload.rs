//! Finds out whether a hook's command has reloaded nginx or HAProxy, and waits for the result.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

use oxetcd_hookfile::unit_calls::list_called_units;
use oxetcd_system::host::stderr;

use super::master::{Master, Program, read_appended};
use crate::hook::process::command::Outcome;
use crate::hook::status;
use crate::hook::status::tail::OutputTail;
use crate::journal::read_last_lines;
use crate::systemd::UnitState;

/// The units of the packages. They are watched even if a script hides the reload.
const PACKAGED_UNITS: [&str; 2] = ["nginx", "haproxy"];

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The first interval between polls after a reload. It is short, because a backend's turn may be
/// waiting for the result, and the master signals no event.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum wait for an earlier reload to end. It is limited, because the command may be the
/// repair of a master that hangs.
const EARLIER_RELOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which a master must be idle without new workers before its reload counts as
/// rejected. A master also looks idle between receiving the signal and acting on it.
const REJECTION_DELAY: Duration = Duration::from_secs(2);

/// The state of a running balancer before the hook's command.
pub(super) struct ReloadWatch {
    unit: String,
    state: UnitState,
    master: Master,
    workers: BTreeSet<u32>,
    wakeups: Option<u64>,
    log: Option<File>,
    /// The Unix time at which the watch began.
    since: u64,
}

impl ReloadWatch {
    /// Starts a watch for each running balancer that a hook with these files and this command may reload.
    pub(super) async fn start_all(dests: &[PathBuf], command: &str) -> Vec<Self> {
        let mut watches = Vec::new();
        for unit in list_candidates(dests, command) {
            watches.extend(Self::start(&unit).await);
        }
        watches
    }

    async fn start(unit: &str) -> Option<Self> {
        // Let an earlier reload end, such as another hook's. It may have read the old files, so
        // its workers must not count as new. HAProxy would also lose a signal until then.
        let deadline = Instant::now() + EARLIER_RELOAD_TIMEOUT;
        let (state, master) = loop {
            let state = UnitState::query(unit).await?;
            let master = Master::identify(state.main_pid)?;
            let is_idle = !master.is_busy() && !state.is_changing();
            if is_idle || Instant::now() >= deadline {
                break (state, master);
            }
            sleep(POLL_INTERVAL).await;
        };

        // Without master-worker mode, HAProxy's reload starts a new process, and has its own exit status.
        let workers = master.list_workers();
        if workers.is_empty() && master.program == Program::Haproxy {
            return None;
        }

        Some(Self {
            unit: unit.to_owned(),
            state,
            master,
            workers,
            wakeups: master.count_wakeups(),
            log: master.open_log(),
            since: status::now(),
        })
    }

    /// Returns the full name of the watched unit.
    pub(super) fn to_service_name(&self) -> String {
        let stem = self.unit.trim_suffix(".service");
        format!("{stem}.service")
    }

    /// Waits until the balancer has loaded or rejected its configuration. Returns at once if
    /// `command` has not reloaded it.
    pub(super) async fn confirm(
        &self,
        command: &[String],
        output: &OutputTail,
    ) -> Result<(), Outcome> {
        let start = Instant::now();
        let pause = || sleep((start.elapsed() / 10).clamp(FIRST_POLL_INTERVAL, POLL_INTERVAL));

        let mut idle_since = start;
        loop {
            while self.master.is_busy() {
                pause().await;
                idle_since = Instant::now();
            }

            // List the workers on both sides of the query. A newer HAProxy lets its new worker read
            // the configuration, so that worker counts only if it has outlived the unit's reload.
            let earlier = self.master.list_workers();
            let state = UnitState::query(&self.unit).await;
            let workers = &earlier & &self.master.list_workers();

            match state {
                Some(state) if state.main_pid != self.master.pid => {
                    return self.judge_replacement(&state, command, output).await;
                }
                None if Master::identify(self.master.pid).is_none() => return Ok(()),
                Some(state) if !state.is_changing() && !self.master.is_busy() => {
                    let is_final = idle_since.elapsed() >= REJECTION_DELAY;
                    if !self.was_reloaded(&state, command) || self.has_loaded(&workers, is_final) {
                        return Ok(());
                    }
                    if is_final && workers == self.master.list_workers() {
                        let event = "has rejected the reload, and keeps its old configuration";
                        return Err(Outcome::Rejected(self.explain(event, output).await));
                    }
                }
                Some(_) | None => idle_since = Instant::now(),
            }
            pause().await;
        }
    }

    /// Judges a unit whose master has ended. After a restart or a stop, the command's exit status
    /// is evidence enough.
    async fn judge_replacement(
        &self,
        state: &UnitState,
        command: &[String],
        output: &OutputTail,
    ) -> Result<(), Outcome> {
        let is_down = state.has_died() || state.is_stopped();
        let may_reload = command.iter().any(|word| is_reload_verb(word))
            || sends_reload_signal(command, self.master.program);
        if is_down && may_reload {
            let event = "has exited during the reload";
            return Err(Outcome::NotLoaded(self.explain(event, output).await));
        }
        Ok(())
    }

    fn was_reloaded(&self, state: &UnitState, command: &[String]) -> bool {
        // systemd does not see a signal that the command sends itself.
        let sends_signal = sends_reload_signal(command, self.master.program);

        state.changed_at != self.state.changed_at
            || sends_signal && self.master.count_wakeups() != self.wakeups
    }

    fn has_loaded(&self, workers: &BTreeSet<u32>, is_final: bool) -> bool {
        let new = workers.difference(&self.workers).count();
        let old = workers.len() - new;

        match self.master.program {
            // nginx also starts a worker to replace one that has crashed, so the old workers must
            // leave too. In the end, tolerate some that hang.
            Program::Nginx => new > 0 && (old == 0 || is_final && new >= old),
            Program::Haproxy => new > 0,
        }
    }

    /// Describes the failure. The program's own error messages may quote its configuration, so they
    /// are shown only as the command's output.
    async fn explain(&self, event: &str, output: &OutputTail) -> String {
        let log = match &self.log {
            Some(log) => read_appended(log),
            None => {
                let units = BTreeSet::from([self.unit.clone()]);
                read_last_lines(&units, self.since, &output.secrets()).await
            }
        };

        // Quote only fatal errors, because the other lines may describe clients' requests.
        let is_fatal = |line: &&str| line.contains("[emerg]") || line.starts_with("[ALERT]");
        for message in log.lines().filter(is_fatal) {
            output.push(format!("{message}\n").as_bytes());
            stderr::line(message);
        }
        format!("{} {event}", self.unit)
    }
}

/// Lists the units that a hook may reload. A wrong guess is harmless, because a unit counts only if
/// it runs a balancer, and is reloaded during the command.
fn list_candidates(dests: &[PathBuf], command: &str) -> BTreeSet<String> {
    let is_mentioned = |unit: &&str| {
        command.contains(unit)
            || dests
                .iter()
                .any(|dest| dest.iter().any(|part| part == *unit))
    };
    let mut units = BTreeSet::new();
    if !command.is_empty() {
        units.extend(
            PACKAGED_UNITS
                .into_iter()
                .filter(is_mentioned)
                .map(String::from),
        );
    }

    let may_reload = |verb: &str| is_reload_verb(verb) || verb == "kill";
    units.extend(list_called_units(command, may_reload));
    units
}

/// Returns whether `command` may send a signal that reloads `program`. The receiver is unknown, so
/// the caller must also check that the master has woken up.
fn sends_reload_signal(command: &[String], program: Program) -> bool {
    if program == Program::Nginx && command.windows(2).any(|pair| pair == ["-s", "reload"]) {
        return true;
    }

    // For nginx, USR2 starts an upgrade of the program, which keeps the old workers.
    let is_reload = |signal: Signal| {
        signal == Signal::SIGHUP || (signal == Signal::SIGUSR2 && program == Program::Haproxy)
    };
    let mut signals = command
        .array_windows()
        .filter_map(|[flag, value]| parse_signal(flag, value));
    command.iter().any(|word| is_kill(word)) && signals.any(is_reload)
}

/// Returns the signal that `word` names if it follows the word `previous`.
fn parse_signal(previous: &str, word: &str) -> Option<Signal> {
    let value = if matches!(previous, "-s" | "--signal") {
        word
    } else if let Some(value) = word.strip_prefix("--signal=") {
        value
    } else if is_kill(previous) || word.parse::<i32>().is_err() {
        word.strip_prefix('-')?
    } else {
        // This number belongs to another program, as in `head -1`.
        return None;
    };

    if let Ok(number) = value.parse::<i32>() {
        return Signal::try_from(number).ok();
    }
    let name = value.to_ascii_uppercase();
    format!("SIG{}", name.trim_start_matches("SIG"))
        .parse()
        .ok()
}

fn is_kill(word: &str) -> bool {
    matches!(word.rsplit('/').next(), Some("kill" | "pkill" | "killall"))
}

fn is_reload_verb(word: &str) -> bool {
    matches!(
        word,
        "reload"
            | "reload-or-restart"
            | "try-reload-or-restart"
            | "reload-or-try-restart"
            | "force-reload"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_and_the_files_suggest_the_units() {
        for (dest, command, expected) in [
            ("/etc/a", "systemctl reload nginx.service", &["nginx"][..]),
            (
                "/etc/a",
                "/bin/systemctl -q reload-or-restart --no-block a@1 b",
                &["a@1", "b"],
            ),
            ("/etc/a", "systemctl reload a; systemctl restart b", &["a"]),
            ("/etc/a", "systemctl kill --signal=HUP lb", &["lb"]),
            ("/etc/a", "systemctl kill -s HUP lb", &["lb"]),
            ("/etc/a", "service haproxy reload", &["haproxy"]),
            ("/etc/a", "service lb reload", &["lb"]),
            ("/etc/a", "systemctl --user reload lb", &[]),
            ("/etc/nginx/conf.d/a.conf", "/opt/apply", &["nginx"]),
            ("/etc/nginx/conf.d/a.conf", "", &[]),
            (
                "/etc/a",
                "systemctl daemon-reload; systemctl restart a",
                &[],
            ),
        ] {
            let units = list_candidates(&[dest.into()], command);
            assert_eq!(Vec::from_iter(units), expected, "{command}");
        }
    }

    #[test]
    fn only_the_reload_signal_of_a_program_counts() {
        for (command, expected) in [
            ("nginx -s reload", [true, false]),
            ("/bin/kill -HUP $PID", [true, true]),
            ("kill -1 $PID", [true, true]),
            ("kill -s usr2 $PID", [false, true]),
            ("pkill -o -SIGUSR2 lb", [false, true]),
            ("systemctl -s SIGHUP kill lb", [true, true]),
            ("systemctl kill --signal=HUP lb", [true, true]),
            ("systemctl kill lb", [false, false]),
            ("kill -USR1 $ head -1 pid", [false, false]),
            ("logger -s HUP", [false, false]),
        ] {
            let words = Vec::from_iter(command.split(' ').map(String::from));
            let found = [Program::Nginx, Program::Haproxy]
                .map(|program| sends_reload_signal(&words, program));
            assert_eq!(found, expected, "{command}");
        }
    }
}
