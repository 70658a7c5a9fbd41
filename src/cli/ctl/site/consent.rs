//! Checks that the operator has agreed to what an apply would do.

use std::io::{self, IsTerminal};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use oxetcd_fleet::report::table::SILENCE;
use oxetcd_site::plan::{Action, Plan};
use oxetcd_system::host::stderr;

use super::comparison::Comparison;
use super::print::format_plan;
use crate::change::first::refuse_first;
use crate::frame::session::Session;
use crate::frame::terminal::question::confirm;
use crate::wait::progress::print_progress;
use crate::{Exit, Output};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Fails if a known host has a new key that `--accept-key` does not cover.
pub(super) fn check_keys(plan: &Plan, accepted: &[String]) -> Result<(), Exit> {
    let replaced = plan
        .rights
        .iter()
        .filter(|rights| rights.needs_consent && !accepted.contains(&rights.target));
    let hosts = Vec::from_iter(replaced.map(|rights| rights.target.as_str())).join(",");
    if hosts.is_empty() {
        return Ok(());
    }

    Err(Exit::refused(format!(
        "the key of {hosts} differs from the one in the site, so nothing was changed; \
         if you have reinstalled the host, pass --accept-key {hosts}"
    )))
}

/// Waits briefly if the host `name` is silent. A host that has just regained contact is silent until its next heartbeat.
pub(super) async fn wait_for_first(
    session: &Session,
    site: &str,
    name: &str,
    patience: Duration,
) -> Result<(), Exit> {
    let deadline = Instant::now() + patience.min(SILENCE);
    let mut has_waited = false;

    loop {
        let status = session.client.fetch_site_status(site).await?;
        let is_silent = status.hosts.get(name).is_some_and(|host| host.is_silent);
        if !is_silent || Instant::now() >= deadline {
            return Ok(());
        }

        if !has_waited {
            print_progress(session, &format!("waiting for {name} to report"));
        }
        has_waited = true;
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails if the plan would take down a service that stays in the site.
pub(super) fn check_outages(plan: &Plan) -> Result<(), Exit> {
    if plan.outages.is_empty() {
        return Ok(());
    }

    Err(Exit::refused(format!(
        "{}\nnothing was changed; to accept the outage, pass --force",
        plan.outages.join("\n")
    )))
}

/// Fails unless `name` can be the first host to try the change.
pub(super) fn check_first(comparison: &Comparison, name: &str) -> Result<(), Exit> {
    let changes = comparison.plan.list_changes_on(name);
    let host = comparison.status.hosts.get(name);

    let mut services = changes.iter().map(|change| &change.service);
    let led = services.find(|service| host.is_some_and(|host| host.primary_of.contains(*service)));

    let obstacle = if changes
        .iter()
        .all(|change| change.effect.action == Action::Remove)
    {
        "has no service that is new or changes"
    } else if host.is_none_or(|host| host.is_silent) {
        "is silent"
    } else if host.is_some_and(|host| host.is_drained) {
        "is drained"
    } else if let Some(service) = led {
        &format!("is the primary of {service}, which goes last")
    } else {
        return Ok(());
    };
    Err(refuse_first(name, obstacle))
}

/// Asks for consent if the command runs on a terminal, and otherwise says that it does not.
pub(super) async fn ask(site: &str, comparison: &Comparison, output: Output) -> Result<(), Exit> {
    let shows_stdout = io::stdout().is_terminal();
    if !shows_stdout && !io::stdin().is_terminal() && !io::stderr().is_terminal() {
        if output != Output::Json {
            stderr::line("There is no terminal, so nobody was asked; applying as with --yes.");
        }
        return Ok(());
    }

    let mut question = String::new();
    if output == Output::Json || !shows_stdout {
        question = format_plan(comparison);
    }
    question += &format!("Apply this plan to {site}? [y/N] ");

    if confirm(question).await? {
        return Ok(());
    }
    Err(Exit::refused(
        "the plan was declined, so nothing was changed",
    ))
}
