//! `etcdctl status`.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};
use serde::Serialize;
use tokio::time::timeout;

use super::metrics::Metrics;
use super::survey::{self, Answered, Route, Survey};
use crate::ctl::rollout::explain::summarize_halt;
use crate::ctl::session::Session;
use crate::ctl::site::status::SiteScreen;
use crate::ctl::terminal::{output, table};
use crate::ctl::{Exit, GlobalOptions, Output, args, session};
use crate::host::stderr;

/// The time between two updates of `--watch`.
const INTERVAL: Duration = Duration::from_secs(2);

/// The longest wait for the halts, which a cluster without a leader cannot list.
const HALTS_TIMEOUT: Duration = Duration::from_secs(2);

/// Clears a terminal.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("status")
        .about("Print the health of a site's services, or the state of each member.")
        .after_help(
            "Examples:\n  etcdctl status .\n  etcdctl status\n  etcdctl status --watch\n\
             \n\
             With SITE, it prints each service's healthy instances and applied commit, the cause of each fault, and the \
             commands that help. It exits with 5 if a service has a problem.\n\
             \n\
             Without SITE, it prints the members, and mentions halted rollouts on stderr. \
             LAG is the number of entries by which a member trails the most advanced one. STORE is the size of all keys and \
             values. FREE is the free space on the disk of its data directory. VERSION is its release of oxetcd. \
             CLUSTER-VERSION is the cluster version in effect, then the highest that the member supports.",
        )
        .arg(
            Arg::new("file")
                .value_name("SITE")
                .value_parser(value_parser!(PathBuf))
                .value_hint(ValueHint::AnyPath)
                .help("Site file, or a directory with a site.yaml."),
        )
        .arg(args::switch(
            "watch",
            "Refresh every 2 seconds, until interrupted.",
        ))
}

/// The state of a member.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberStatus {
    name: String,
    id: String,
    #[serde(rename = "clientURL")]
    client_url: String,
    /// The reason why the state is missing or incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The state in the table if it has sent none.
    #[serde(skip)]
    absence: &'static str,
    #[serde(flatten)]
    state: Option<State>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct State {
    state: &'static str,
    /// The name of the leader that it follows; empty without one.
    leader: String,
    version: String,
    term: u64,
    raft_index: u64,
    lag: u64,
    etcd_index: u64,
    keys: u64,
    store_bytes: u64,
    disk_free_bytes: u64,
    alarms: Vec<String>,
    uptime: u64,
    cluster_version: u64,
    supported_cluster_version: u64,
}

/// Prints the services of a site, or the state of each member.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let is_repeated = matches.get_flag("watch");
    let clear = if is_repeated && io::stdout().is_terminal() {
        CLEAR
    } else {
        ""
    };
    let site = matches
        .get_one::<PathBuf>("file")
        .map(|path| SiteScreen::open(path))
        .transpose()?;
    let global = match &site {
        Some(site) => site.connect(global)?,
        None => global.clone(),
    };

    let started = Instant::now();
    session::run(&global, async |session| {
        loop {
            let outcome = match &site {
                Some(site) => {
                    let (text, outcome) = site.read(session).await?;
                    output::print(&format!("{clear}{text}"))?;
                    outcome
                }
                None => {
                    let survey = Survey::take(session).await?;
                    let is_led = survey.members.iter().any(has_leader);
                    let text = describe(survey.members, session.output);
                    output::print(&format!("{clear}{text}"))?;

                    // A further request must not use up a time limit that the table has met.
                    if is_led
                        && global
                            .total_timeout
                            .is_none_or(|limit| started.elapsed() + HALTS_TIMEOUT < limit)
                    {
                        mention_halts(session).await;
                    }
                    survey::refuse_split(&survey.conflicts)
                }
            };

            if !is_repeated {
                return outcome;
            }
            if let Err(exit) = outcome
                && !exit.message.is_empty()
            {
                stderr::line(exit.message);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    })
}

fn has_leader(member: &Answered) -> bool {
    let report = member.answer.as_ref();
    report.is_ok_and(|report| report.metrics.number_or_0("etcd_server_has_leader") > 0.0)
}

/// Names the halts that the caller may read. Uses stderr, because scripts parse the table.
async fn mention_halts(session: &Session) {
    if matches!(session.output, Output::Json) {
        return;
    }
    let Ok(Ok(overview)) = timeout(HALTS_TIMEOUT, session.client.fetch_rollouts()).await else {
        return;
    };

    for rollout in &overview.rollouts {
        if let Some(halt) = &rollout.halt {
            let summary = summarize_halt(&rollout.group, halt);
            stderr::line(format!("halted: {summary}; see etcdctl rollout status"));
        }
    }
}

fn describe(answered: Vec<Answered>, format: Output) -> String {
    let indices = answered
        .iter()
        .filter_map(|one| Some(raft_index(&one.answer.as_ref().ok()?.metrics)));
    let last = indices.max().unwrap_or(0);
    let all: Vec<MemberStatus> = answered
        .into_iter()
        .map(|one| to_status(one, last))
        .collect();
    match format {
        // Numbers and strings always have a JSON form.
        Output::Json => format!("{}\n", serde_json::to_string(&all).unwrap_or_default()),
        Output::Simple | Output::Extended => format_table(&all),
    }
}

fn to_status(answered: Answered, last: u64) -> MemberStatus {
    let Answered { member, answer } = answered;
    let absence = answer.as_ref().err().map_or("", survey::Absence::state);
    let (state, error) = match answer {
        Ok(report) if report.route == Route::Summary => {
            let note =
                "only its Raft state is known from here; sizes and alarms need its client port";
            (Some(to_state(&report.metrics, last)), Some(note.to_owned()))
        }
        Ok(report) => (Some(to_state(&report.metrics, last)), None),
        Err(error) => (None, Some(error.to_string())),
    };
    MemberStatus {
        name: member.name,
        id: member.id,
        client_url: member.client_urls.into_iter().next().unwrap_or_default(),
        error,
        absence,
        state,
    }
}

fn to_state(metrics: &Metrics, last: u64) -> State {
    let whole = |name: &str| to_whole(metrics.number_or_0(name));
    let is = |name: &str| metrics.number_or_0(name) > 0.0;
    let now = metrics.number_or_0("oxetcd_clock_timestamp_seconds");
    let alarms = metrics.all("oxetcd_alarm");
    State {
        state: match () {
            () if is("etcd_server_is_leader") => "leader",
            () if is("etcd_server_is_learner") => "learner",
            () if is("etcd_server_has_leader") => "follower",
            () => "no leader",
        },
        leader: metrics.label("oxetcd_leader_info", "leader"),
        version: metrics.label("oxetcd_build_info", "version"),
        // A member without these metrics has version 1.
        cluster_version: whole("oxetcd_cluster_version").max(1),
        supported_cluster_version: whole("oxetcd_cluster_version_supported").max(1),
        term: whole("oxetcd_raft_term"),
        raft_index: raft_index(metrics),
        lag: last.saturating_sub(raft_index(metrics)),
        etcd_index: whole("oxetcd_store_index"),
        keys: whole("oxetcd_store_keys"),
        store_bytes: whole("oxetcd_store_size_bytes"),
        disk_free_bytes: whole("oxetcd_disk_free_bytes"),
        alarms: alarms
            .filter(|alarm| alarm.number > 0.0)
            .map(|alarm| alarm.label("alarm").to_owned())
            .collect(),
        uptime: to_whole(now - metrics.number_or_0("process_start_time_seconds")),
    }
}

fn raft_index(metrics: &Metrics) -> u64 {
    to_whole(metrics.number_or_0("etcd_server_proposals_applied_total"))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the conversion saturates"
)]
fn to_whole(number: f64) -> u64 {
    number as u64
}

fn format_table(all: &[MemberStatus]) -> String {
    let head = [
        "NAME",
        "STATE",
        "TERM",
        "INDEX",
        "LAG",
        "STORE",
        "FREE",
        "ALARMS",
        "UPTIME",
        "VERSION",
        "ID",
        "CLUSTER-VERSION",
    ];
    let rows: Vec<[String; 12]> = all
        .iter()
        .map(|member| {
            let Some(state) = &member.state else {
                let mut row: [String; 12] = Default::default();
                row[0].clone_from(&member.name);
                row[1] = member.absence.to_owned();
                row[10].clone_from(&member.id);
                return row;
            };
            let alarms = if state.alarms.is_empty() {
                "none".to_owned()
            } else {
                state.alarms.join(",")
            };
            let if_known = |text| {
                if member.error.is_none() {
                    text
                } else {
                    "-".to_owned()
                }
            };
            [
                member.name.clone(),
                state.state.to_owned(),
                state.term.to_string(),
                state.raft_index.to_string(),
                state.lag.to_string(),
                if_known(table::format_bytes(state.store_bytes)),
                if_known(table::format_bytes(state.disk_free_bytes)),
                if_known(alarms),
                format_uptime(state.uptime),
                state.version.clone(),
                member.id.clone(),
                if_known(format!(
                    "{}/{}",
                    state.cluster_version, state.supported_cluster_version
                )),
            ]
        })
        .collect();
    let errors = all.iter().filter_map(|member| {
        let error = member.error.as_ref()?;
        Some(format!("{}: {error}\n", member.name))
    });
    table::aligned(head, &rows) + &errors.collect::<String>()
}

/// The two largest units, such as `3d4h`.
fn format_uptime(seconds: u64) -> String {
    let units = [(86_400, 'd'), (3600, 'h'), (60, 'm'), (1, 's')];
    let first = units.iter().position(|(unit, _)| seconds >= *unit);
    let mut rest = seconds;
    let mut text = String::new();
    for (unit, letter) in units.iter().skip(first.unwrap_or(3)).take(2) {
        text.push_str(&format!("{}{letter}", rest / unit));
        rest %= unit;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_uptime_has_two_units() {
        for (seconds, text) in [
            (0, "0s"),
            (59, "59s"),
            (61, "1m1s"),
            (3600, "1h0m"),
            (273_900, "3d4h"),
        ] {
            assert_eq!(format_uptime(seconds), text);
        }
    }
}
