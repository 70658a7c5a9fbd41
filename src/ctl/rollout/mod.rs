//! `etcdctl rollout`: shows, resumes and waits for the changes that hosts apply in turns.

mod wait;

use std::collections::BTreeSet;

use clap::{Arg, ArgMatches, Command};
use serde_json::{Value, json};

use super::security::auth::print_done;
use super::session::{self, Session};
use super::terminal::table;
use super::{Exit, GlobalOptions, args, global};
use crate::agent::hook::Api;
use crate::client::RecordError;
use crate::fleet::report::{self, view::Presence};
use crate::fleet::rollout::{Group, ListedHost, ListedRollout, Order, Overview, Phase};

/// The rollouts that a command line names.
struct Selection<'a> {
    key: Option<&'a str>,
    api: Option<Api>,
    hook: Option<&'a str>,
}

/// The hosts whose daemons do not report; an error if that is not known.
type Silent = Result<BTreeSet<String>, String>;

/// Returns the command line.
pub(crate) fn command() -> Command {
    let verb = |name, about, help| {
        Command::new(name).about(about).after_help(help).args([
            args::option(
                "api",
                "API",
                "Only rollouts in this keyspace (default: both).",
            )
            .value_parser(Api::NAMES),
            args::option(
                "hook",
                "NAME",
                "Only the rollout of this hook (default: all).",
            ),
        ])
    };
    let key = || args::key("Key of the hook.");
    Command::new("rollout")
        .about("Show, wait for or resume the changes that hosts apply in turns.")
        .subcommand_required(true)
        .after_help("Example: etcdctl rollout status")
        .subcommands([
            verb(
                "status",
                "Show the hosts of each rollout, their turns, and what halts it.",
                "Example: etcdctl rollout status /config/app",
            )
            .arg(key()),
            verb(
                "wait",
                "Wait until every registered host has applied the keys as they are now.",
                "Example: etcdctl set /config/app/port 8081 && etcdctl rollout wait /config/app --timeout 10m\n\
                 Exits with 5, and names the hosts that lack the change, if it is halted or the time is over.",
            )
            .args([
                key().required(true),
                args::option(
                    "timeout",
                    "SECONDS",
                    "Longest wait, in seconds or with a unit, as in 10m (default: 300).",
                )
                .value_parser(global::parse_seconds),
            ]),
            verb(
                "resume",
                "Try a halted change again, beginning with the host that rolled back.",
                "Example: etcdctl rollout resume /config/app",
            )
            .arg(key().required(true)),
            verb(
                "release",
                "Take the turn from a host that is down or broken, and let it go last.",
                "Example: etcdctl rollout release w2\n\
                 The host no longer counts towards at-once. A halt stays until resume, or until the keys change.",
            )
            .args([
                Arg::new("host").value_name("HOST").required(true).help("Name of the host."),
                key(),
            ]),
        ])
}

/// Runs a subcommand.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let Some((verb, matches)) = matches.subcommand() else {
        return Err(Exit::usage(
            "rollout: expected status, wait, resume or release",
        ));
    };
    let selection = Selection::read(matches);
    // For `wait`, `--timeout` is not that of each response.
    let mut global = global.clone();
    let limit = global.timeout.take_if(|_| verb == "wait");
    session::run(&global, async |session| {
        let overview = session.client.fetch_rollouts().await?;
        let overview = selection.filter(overview)?;
        match verb {
            "wait" => wait::run(session, &selection, overview, limit).await,
            "resume" => resume(session, overview).await,
            "release" => {
                let host = args::text(matches, "host").unwrap_or_default();
                release(session, overview, host).await
            }
            _ => {
                let silent = find_silent(session, &overview.rollouts).await;
                let text = format_all(&overview.rollouts, &silent);
                let json = to_json(&overview.rollouts, &silent);
                Ok(session.output.print_result(&text, &json)?)
            }
        }
    })
}

impl<'a> Selection<'a> {
    fn read(matches: &'a ArgMatches) -> Self {
        let key = args::text(matches, "key");
        // As tables show a v3 key.
        let labelled = key.and_then(|key| key.strip_prefix("v3:"));
        let api = args::text(matches, "api").and_then(Api::from_name);
        Self {
            key: labelled.or(key),
            api: api.or(labelled.map(|_| Api::V3)),
            hook: args::text(matches, "hook"),
        }
    }

    fn has(&self, group: &Group) -> bool {
        let api = group.api;
        self.api.is_none_or(|wanted| wanted == api)
            && self.hook.is_none_or(|hook| hook == group.hook)
            && (self.key).is_none_or(|key| api.to_key(key).as_ref() == Some(&group.key))
    }

    /// Keeps the selected rollouts. Fails if a key is named that has none, so that a typing error is no success.
    fn filter(&self, mut overview: Overview) -> Result<Overview, Exit> {
        overview.rollouts.retain(|rollout| self.has(&rollout.group));
        match self.key.filter(|_| overview.rollouts.is_empty()) {
            None => Ok(overview),
            Some(key) => Err(Exit::refused(format!(
                "no such hook with rollout is registered for the key {key}, or this user may not read the key: \
                 see etcdctl rollout status"
            ))),
        }
    }
}

impl From<RecordError> for Exit {
    fn from(error: RecordError) -> Self {
        if let RecordError::Client(error) = error {
            return error.into();
        }
        Self::refused(error.to_string())
            .unauthorized_if(matches!(error, RecordError::Unauthorized(_)))
    }
}

fn describe(group: &Group) -> String {
    format!("{} (hook {})", group.label(), group.hook)
}

async fn resume(session: &Session, overview: Overview) -> Result<(), Exit> {
    let mut lines = Vec::new();
    for ListedRollout { group, halt, .. } in overview.rollouts {
        let verb = halt.map_or("is not halted", |_| "resumed");
        lines.push(format!("Rollout of {} {verb}", describe(&group)));
        let (host, seen) = (None, Some(overview.revision));
        session
            .client
            .send_order(&Order { group, host, seen })
            .await?;
    }
    print_done(session, &lines.join("\n"))
}

async fn release(session: &Session, overview: Overview, host: &str) -> Result<(), Exit> {
    let mut lines = Vec::new();
    for ListedRollout { group, hosts, .. } in overview.rollouts {
        let Some(own) = hosts.iter().find(|one| one.name == host) else {
            continue;
        };
        let verb = if own.has_turn || own.phase == Phase::RolledBack {
            "released"
        } else {
            "has no turn"
        };
        lines.push(format!(
            "Host {host} {verb} in the rollout of {}",
            describe(&group)
        ));
        let (host, seen) = (Some(host.to_owned()), Some(overview.revision));
        session
            .client
            .send_order(&Order { group, host, seen })
            .await?;
    }
    if lines.is_empty() {
        return Err(Exit::refused(format!(
            "the host {host} is in no such rollout: see etcdctl rollout status"
        )));
    }
    print_done(session, &lines.join("\n"))
}

async fn find_silent(session: &Session, rollouts: &[ListedRollout]) -> Silent {
    let view = (session.client.read_fleet().await)
        .map_err(|error| format!("cannot tell which hosts are silent: {error}"))?;
    let is_silent = |name: &&String| {
        (view.host(name))
            .is_some_and(|host| matches!(host.state, Presence::Silent | Presence::Revoked))
    };
    let hosts = rollouts.iter().flat_map(|rollout| &rollout.hosts);
    Ok(hosts
        .map(|host| &host.name)
        .filter(is_silent)
        .cloned()
        .collect())
}

/// Returns the name of a host's phase for people. A waiting host is `halted` while the rollout is.
fn name_phase(rollout: &ListedRollout, host: &ListedHost) -> &'static str {
    if host.is_held() {
        "held"
    } else if host.phase == Phase::Waiting && rollout.halt.is_some() {
        "halted"
    } else {
        host.phase.name()
    }
}

/// Returns a host's own text on one line.
fn to_line(text: &str) -> String {
    text.replace(report::is_control, " ")
}

fn to_json(rollouts: &[ListedRollout], silent: &Silent) -> Value {
    json!({ "rollouts": rollouts, "silent": silent.as_ref().ok() })
}

fn format_all(rollouts: &[ListedRollout], silent: &Silent) -> String {
    if rollouts.is_empty() {
        return "No hook with rollout is registered\n".to_owned();
    }
    let parts = rollouts.iter().map(|rollout| format(rollout, silent));
    parts.collect::<Vec<_>>().join("\n")
}

fn format(rollout: &ListedRollout, silent: &Silent) -> String {
    let rows = rollout.hosts.iter().map(|host| {
        let is_silent = silent.as_ref().is_ok_and(|all| all.contains(&host.name));
        let mark = if is_silent { " (silent)" } else { "" };
        [
            host.name.clone(),
            format!("{}{mark}", name_phase(rollout, host)),
            host.index.to_string(),
            (host.applied_index).map_or_else(|| "-".to_owned(), |index| index.to_string()),
            if host.has_turn { "yes" } else { "-" }.to_owned(),
            to_line(host.reason.as_deref().unwrap_or_default()),
        ]
    });
    let head = ["HOST", "STATE", "INDEX", "APPLIED", "TURN", "REASON"];
    let halt = rollout.halt.as_ref().map(|halt| {
        let reason = to_line(&halt.reason);
        format!(
            "; halted, since index {} failed on {}: {reason}",
            halt.index, halt.host
        )
    });
    format!(
        "{}: {} at once{}\n{}",
        describe(&rollout.group),
        rollout.at_once,
        halt.unwrap_or_default(),
        table::aligned(head, &rows.collect::<Vec<_>>())
    )
}
