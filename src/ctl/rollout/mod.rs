//! `etcdctl rollout`: shows, resumes and waits for the changes that hosts apply in turns.

pub(super) mod explain;
mod outcome;
mod selection;
mod status;
mod targets;
mod wait;

use clap::{Arg, ArgMatches, Command};

use self::explain::describe;
pub(crate) use self::outcome::{WaitOutcome, WaitReport};
use self::selection::RolloutSelection;
pub(crate) use self::status::explain_host;
pub(crate) use self::wait::{AwaitedRollouts, find_overlapping};
use super::security::auth::print_done;
use super::session::{self, Session};
use super::{Exit, GlobalOptions, args, global};
use crate::agent::hook::Api;
use crate::client::RecordError;
use crate::fleet::rollout::{ListedRollout, Order, Overview, Phase};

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
                "Wait until every host that is not drained has applied the present keys and hook file.",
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
                 The host no longer counts towards at-once. Without a key or an option, no other rollout or reboot waits for it either.\n\
                 A halt stays until resume, or until the keys change.",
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
    let selection = RolloutSelection::read(matches);
    // For `wait`, `--timeout` is not that of each response.
    let mut global = global.clone();
    let limit = global.timeout.take_if(|_| verb == "wait");
    session::run(&global, async |session| {
        let overview = session.client.fetch_rollouts().await?;
        let overview = selection.filter(overview)?;
        match verb {
            "wait" => wait::run(session, selection, overview, limit).await,
            "resume" => resume(session, overview).await,
            "release" => {
                let host = args::text(matches, "host").unwrap_or_default();
                if overview.has_rule && selection.is_all() {
                    release_everywhere(session, overview, host).await
                } else {
                    release(session, overview, host).await
                }
            }
            _ => status::run(session, &overview).await,
        }
    })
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
        return Err(refuse_host(host));
    }
    print_done(session, &lines.join("\n"))
}

/// Ends all that a host holds up, also outside its rollouts.
async fn release_everywhere(session: &Session, overview: Overview, host: &str) -> Result<(), Exit> {
    let mut hosts = overview.rollouts.iter().flat_map(|rollout| &rollout.hosts);
    let is_registered = hosts.any(|one| one.name == host);
    if session.client.release_host(host).await? {
        print_done(
            session,
            &format!("Host {host} released: no rollout or reboot waits for it"),
        )
    } else if is_registered {
        print_done(
            session,
            &format!("Host {host} has no turn, and holds up no other host"),
        )
    } else {
        Err(refuse_host(host))
    }
}

fn refuse_host(host: &str) -> Exit {
    Exit::refused(format!(
        "the host {host} is in no such rollout: see etcdctl rollout status"
    ))
}
