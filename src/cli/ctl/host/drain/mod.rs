//! `etcdctl host drain` and `host resume`, which take a host out of service and bring it back.

mod followers;
mod remaining;

use std::time::Duration;

use clap::{ArgMatches, Command};
use tokio::time::sleep;

use oxetcd_agent::drain::DrainWatch;
use oxetcd_agent::reboot::describe_wait;
use oxetcd_base::util::escape::escape_controls;
use oxetcd_client::Fault;
use oxetcd_fleet::report::PrimaryFacts;
use oxetcd_fleet::report::view::Presence;
use oxetcd_fleet::rollout::advice::format_host_command;
use oxetcd_fleet::rollout::progress::INCOMPLETE_REPORT_ADVICE;
use oxetcd_fleet::rollout::{Cause, ListedBlocker, Verdict};
use oxetcd_system::host::stderr;

use self::remaining::{DrainRemainder, WithdrawalWatch};
use crate::cluster::security::auth;
use crate::frame::args;
use crate::frame::session::{self, Session, print_done};
use crate::{Exit, GlobalOptions, Output};

/// The maximum time to wait for a drained host's service keys to disappear. Even if the host does
/// not remove them, keys with the default TTL expire within this time.
const PATIENCE: Duration = Duration::from_secs(35);

/// The delay before repeating a drain request that the cluster has not granted yet.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Creates a watcher that reports when the local host is drained or resumed.
pub(crate) fn watch_drains(session: &Session) -> DrainWatch {
    DrainWatch::new(&session.client, session.has_several_endpoints(), |daemon| {
        session.anonymous_client_of(daemon)
    })
}

pub(crate) fn commands() -> [Command; 2] {
    let name = || auth::name("NAME", "Name of the host.");
    [
        Command::new("drain")
            .about("Withdraw the services of a host and move its locked jobs, until it is resumed.")
            .after_help(
                "Example: etcdctl host drain w2 --reason 'new disk'\n\
                 The drain outlasts restarts and reboots. It acts on etcdctl announce and etcdctl with-lock; the services \
                 themselves and etcd keep running, and rollouts skip the host. The command refuses a host that has the primary \
                 of a service, or the last healthy one of its instances. It waits instead if another instance is in a turn or a reboot. It returns when the keys are gone, \
                 their stop delay has passed, and the hooks that follow them have applied that. It lists the keys and locks that \
                 remain. It exits with 4 if such a hook is failing, or if a host that reports is still announced after 35 s.",
            )
            .args([
                name(),
                args::option("reason", "TEXT", "Reason, which host list and the status of the units show.")
                    .default_value("no reason given"),
                args::switch("force", "Drain a primary or a last healthy instance, and despite another host's turn or reboot, a failing subscriber, or min-healthy. Also accept a name that host list does not show."),
            ]),
        Command::new("resume")
            .about("End the drain of a host.")
            .after_help("Example: etcdctl host resume w2")
            .arg(name()),
    ]
}

pub(crate) fn run(global: &GlobalOptions, verb: &str, matches: &ArgMatches) -> Result<(), Exit> {
    let name = auth::read_name(matches);
    session::run(global, async |session| {
        let message = if verb == "drain" {
            let reason = args::text(matches, "reason").unwrap_or_default();
            let patience = global
                .total_timeout
                .map_or(PATIENCE, |total| PATIENCE.min(total / 2));
            let drain = OperatorDrain {
                session,
                name,
                reason,
                is_forced: matches.get_flag("force"),
            };
            drain.run(patience).await?
        } else {
            resume(session, name).await?
        };
        print_done(session, &message)
    })
}

/// One run of `etcdctl host drain`.
struct OperatorDrain<'a> {
    session: &'a Session,
    name: &'a str,
    reason: &'a str,
    is_forced: bool,
}

impl OperatorDrain<'_> {
    /// Drains the host, waits until its service keys are withdrawn, and returns the message for the operator.
    async fn run(&self, patience: Duration) -> Result<String, Exit> {
        let name = self.name;
        let view = self.session.client.read_fleet().await?;
        let done = match view.host(name).map(|host| host.state) {
            None if !self.is_forced => {
                return Err(Exit::refused(format!(
                    "no host {name:?} is known; see etcdctl host list, or drain it in advance with --force"
                )));
            }
            Some(Presence::Reporting) => format!("Host {name} drained"),
            Some(_) | None => format!(
                "Host {name} drained; it does not report now, and complies once its etcd does"
            ),
        };

        // The report of a host shows a switchover only after its next check.
        if !self.is_forced
            && let Some(host) = view.host(name)
            && let Some(delay) = PrimaryFacts::find_detection_time(&host.items.services)
        {
            self.show_wait("the next checks show which host is the primary");
            sleep(delay).await;
        }

        let harm = self.request().await?;
        let done = self.add_warnings(done, harm);

        let watch = WithdrawalWatch::new(&self.session.client, name);
        let remainder = watch
            .wait(patience, self.is_forced, |cause| self.show_wait(cause))
            .await
            .map_err(|exit| {
                Exit::refused(format!(
                    "{done}, but its keys cannot be checked: {}",
                    exit.reason()
                ))
            })?;

        let message = describe_remainder(done, &remainder)?;
        Ok(self.add_warnings(message, self.check_followers(&remainder)?))
    }

    /// Prints why the drain is waiting. Prints nothing with JSON output, where stderr must contain only JSON.
    fn show_wait(&self, cause: &str) {
        if self.session.output != Output::Json {
            stderr::line(escape_controls(&format!("waiting: {cause}")));
        }
    }

    /// Reports `warnings`, and returns the command's final `message`. The warnings normally go to
    /// stderr. With JSON output, they are appended to `message` instead, because stderr must
    /// contain only JSON.
    fn add_warnings(
        &self,
        mut message: String,
        warnings: impl IntoIterator<Item = String>,
    ) -> String {
        for warning in warnings {
            if self.session.output == Output::Json {
                message = format!("{message}; warning: {warning}");
            } else {
                stderr::line(escape_controls(&format!("warning: {warning}")));
            }
        }
        message
    }

    /// Repeats the drain request until the cluster grants it. If the granted drain disrupts a
    /// service, returns a warning that says how.
    ///
    /// Fails if the drain is blocked by a problem that waiting cannot resolve.
    async fn request(&self) -> Result<Option<String>, Exit> {
        let &Self {
            session,
            name,
            reason,
            is_forced,
        } = self;
        let mut shown = String::new();

        loop {
            let cause = match session
                .client
                .ask_drain(Some(name), reason, is_forced)
                .await
            {
                Ok(response) => {
                    let Verdict::Wait(obstacle) = &response.verdict else {
                        return Ok(response.blocker.as_ref().map(describe_harm));
                    };

                    let cause = describe_wait(obstacle, response.blocker.as_ref());
                    if response.blocker.is_some_and(|blocker| blocker.is_stuck) {
                        return Err(Exit::refused(format!(
                            "Host {name} is not drained: {cause}"
                        )));
                    }
                    cause
                }
                // Keep retrying during an outage if an earlier attempt was told to wait. The drain
                // might be waiting for a member's reboot, which can itself cause the outage.
                Err(error) if error.fault() == Fault::Unavailable && !shown.is_empty() => {
                    String::from("the cluster is not available")
                }
                Err(error) => return Err(error.into()),
            };

            if cause != shown {
                self.show_wait(&cause);
                shown = cause;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Returns a warning for each withdrawn service that might still get traffic, because a hook
    /// such as a load balancer's has not confirmed the withdrawal.
    ///
    /// Fails if such a service is healthy and has another instance, unless `--force` is given. A
    /// service's last instance causes only a warning, because a load balancer might refuse to drop
    /// its last backend.
    fn check_followers(&self, remainder: &DrainRemainder) -> Result<Vec<String>, Exit> {
        let mut warnings = Vec::new();
        let name = self.name;
        if remainder.has_omissions && remainder.is_reporting {
            let fault = "its report is incomplete, so some of its services may still get traffic";
            if !self.is_forced {
                return Err(Exit::refused(format!(
                    "Host {name} drained, but {fault}; {INCOMPLETE_REPORT_ADVICE}"
                )));
            }
            warnings.push(fault.to_owned());
        }

        for withdrawal in &remainder.unconfirmed {
            let fault = withdrawal.describe();
            if withdrawal.is_required && !self.is_forced {
                let resume = format_host_command("resume", name);
                return Err(Exit::refused(format!(
                    "Host {name} drained, but {fault}; repair that hook and repeat this command, or run {resume}"
                )));
            }
            warnings.push(fault);
        }
        Ok(warnings)
    }
}

fn describe_harm(blocker: &ListedBlocker) -> String {
    match &blocker.consequence {
        Some(consequence) => format!("this drain {consequence}: {}", blocker.reason),
        None => blocker.reason.clone(),
    }
}

/// Appends the keys and locks that the drained host still holds to the success message `done`.
///
/// Returns the message as an error if the host is still sending status reports, and a service
/// listed in them is still announced.
fn describe_remainder(done: String, remainder: &DrainRemainder) -> Result<String, Exit> {
    if remainder.keys.is_empty() && remainder.others.is_empty() {
        return Ok(done);
    }

    let message = remainder.keys.iter().chain(&remainder.others).fold(
        done + ", but these are not withdrawn:",
        |text, (key, why)| format!("{text}\n  {}: {why}", key.escape_debug()),
    );

    // Succeed despite remaining keys if the host is not reporting. Scripts also drain powered-off
    // hosts, which cannot remove their keys before the keys expire.
    if remainder.keys.is_empty() || !remainder.is_reporting {
        Ok(message)
    } else {
        Err(Exit::refused(message))
    }
}

async fn resume(session: &Session, name: &str) -> Result<String, Exit> {
    let drains = session.client.fetch_rollouts().await?.drains;
    let has_drain = |cause| {
        drains
            .iter()
            .any(|drain| drain.host == name && drain.cause == cause)
    };
    let is_drained = has_drain(Cause::Operator);
    let is_rebooting = has_drain(Cause::Reboot);
    if !is_drained && !is_rebooting && find_state(session, name).await?.is_none() {
        return Err(Exit::refused(format!(
            "no host {name:?} is known; see etcdctl host list"
        )));
    }

    session
        .client
        .set_drain(Some(name), Cause::Operator, None)
        .await?;

    Ok(if is_rebooting {
        format!("Host {name} resumes after its reboot; see etcdctl reboot --status")
    } else if is_drained {
        format!("Host {name} resumed")
    } else {
        format!("Host {name} is not drained")
    })
}

async fn find_state(session: &Session, name: &str) -> Result<Option<Presence>, Exit> {
    let view = session.client.read_fleet().await?;
    Ok(view.host(name).map(|host| host.state))
}
