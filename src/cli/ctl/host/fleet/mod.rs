//! `etcdctl host list`, `show`, `forget` and `report`: the hosts of any cluster, and what they report.

mod print;

use std::path::Path;

use clap::{ArgMatches, Command};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use tokio::time::timeout;

use oxetcd_agent::hook::file_report;
use oxetcd_base::access::site_layout as layout;
use oxetcd_client::{FleetError, report};
use oxetcd_fleet::report::is_valid_name;
use oxetcd_fleet::report::view::{FleetView, Host};
use oxetcd_fleet::site_names::name_steps;
use oxetcd_system::host::stderr;

use crate::frame::args;
use crate::frame::hook_directories::STATE_DIRECTORY;
use crate::frame::session::{self, Session};
use crate::wait::explain::RESPONSE_TIMEOUT;
use crate::wait::failures::{format_failure, read_failures};
use crate::wait::status::explain_host;
use crate::{Exit, GlobalOptions};

/// Returns the command line of `host report`.
pub(super) fn report_command() -> Command {
    Command::new("report")
        .about("Send the status of the backups, and of hooks that do not run, to the etcd of this host.")
        .after_help("Example: etcdctl host report\netcd-report.timer runs it every 30 seconds, unless etcd-hooks.service sends the same. Running hooks report by themselves.")
        .arg(args::option("state-dir", "DIRECTORY", "State directory of the hooks.").default_value(STATE_DIRECTORY))
}

/// Pushes what only files record.
pub(crate) fn report(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let directory = args::text(matches, "state-dir").unwrap_or(STATE_DIRECTORY);
    let push =
        file_report::read(Path::new(directory)).map_err(|error| Exit::usage(error.to_string()))?;
    session::block_on(global.total_timeout, async {
        let pushed = report::push(&global.members, push).await;
        pushed.map_err(|error| Exit::unreachable(error.to_string()))
    })
}

/// Prints all hosts.
pub(crate) async fn list(session: &Session) -> Result<(), Exit> {
    let view = read(session).await?;
    let text = print::format_hosts(&view.hosts);
    session.output.print_report(&text, &json!(view))
}

/// Prints one host. Returns false if there is none with this name.
pub(crate) async fn show(session: &Session, name: &str) -> Result<bool, Exit> {
    let view = read(session).await?;
    let Some(host) = view.host(name) else {
        return Ok(false);
    };
    let (mut text, mut json) = (print::format_host(&name_health_checks(host)), json!(host));

    // Unlike the reports, the records need a quorum.
    let mut halts = Vec::new();
    if let Ok(Ok(overview)) = timeout(RESPONSE_TIMEOUT, session.client.fetch_rollouts()).await {
        for rollout in &overview.rollouts {
            if let Some(halt) = rollout.halt.as_ref().filter(|halt| halt.host == name) {
                halts.push((rollout.group.hook.clone(), halt.index));
            }
        }

        let explanation = explain_host(session, &overview, name).await;
        if !explanation.is_empty() {
            text += &format!("\n{explanation}");
            json["explanation"] = json!(explanation);
        }
    }

    // Put the failures that are over last, so that nobody takes them for the present problem.
    let is_over = |hook: &str| {
        let mut items = host.items.hooks.iter();
        items.any(|item| item.name == hook && item.state == oxetcd_fleet::report::UP_TO_DATE)
    };
    let mut failures = read_failures(session, name).await.unwrap_or_default();
    failures.sort_by_key(|failure| is_over(&failure.hook));
    for failure in &failures {
        let mut lines = format_failure(session, failure);
        if is_site_service(host, &failure.hook) {
            lines[0] = name_steps(&lines[0]);
        }
        let output = lines[1..].join("\n  ");

        // The explanation of a halt may quote the same output.
        let is_halt = halts.contains(&(failure.hook.clone(), failure.index));
        let is_quoted = is_halt && text.contains(&output);
        if is_over(&failure.hook) {
            lines.push(String::from("That is over: the hook is up to date."));
        }
        if !is_quoted {
            text += &format!(
                "\nLast failure of the hook {}:\n  {}\n",
                failure.hook,
                lines.join("\n  ")
            );
        }
    }
    json["failures"] = json!(failures);

    session.output.print_report(&text, &json)?;
    Ok(true)
}

/// Returns a copy of `host` in which the texts about a site's services have that site's names for steps.
fn name_health_checks(host: &Host) -> Host {
    let mut named = host.clone();
    for item in named.items.hooks.iter_mut().chain(&mut named.rollouts) {
        if is_site_service(host, &item.name) {
            item.detail = name_steps(&item.detail);
        }
    }

    // The problem of an item begins with its kind and its name.
    for problem in &mut named.problems {
        let name = problem.text.split([' ', ':']).nth(1);
        if name.is_some_and(|name| is_site_service(host, name)) {
            problem.text = name_steps(&problem.text);
        }
    }
    named
}

fn is_site_service(host: &Host, hook: &str) -> bool {
    let mut items = host.items.hooks.iter().chain(&host.rollouts);
    items.any(|item| {
        let service = layout::parse_service_prefix(item.key_or_name());
        item.name == hook && service.is_some_and(|(_, service)| service == hook)
    })
}

/// Returns the name of a host as a part of a path.
pub(super) fn encode_name(name: &str) -> Result<String, Exit> {
    if !is_valid_name(name) {
        return Err(Exit::usage(format!(
            "{name:?} is not the name of a host: see etcdctl host list"
        )));
    }
    Ok(utf8_percent_encode(name, NON_ALPHANUMERIC).to_string())
}

impl From<FleetError> for Exit {
    fn from(error: FleetError) -> Self {
        match error {
            FleetError::Unreachable(error) => Self::from(error),
            FleetError::Denied => {
                Self::refused(format!("Insufficient credentials: {error}")).unauthorized_if(true)
            }
            FleetError::Unsupported | FleetError::Other(_) => Self::refused(error.to_string()),
        }
    }
}

async fn read(session: &Session) -> Result<FleetView, Exit> {
    let view = session.client.read_fleet().await?;
    if !view.unreached.is_empty() {
        stderr::line(format_args!(
            "etcdctl: warning: no reports from {}; workers that report there may be missing",
            view.unreached.join(", ")
        ));
    }
    Ok(view)
}
