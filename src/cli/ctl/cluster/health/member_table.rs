//! Formats the state of each member for `etcdctl status`.

use serde::Serialize;

use oxetcd_base::util::size::format_bytes;
use oxetcd_lifecycle::diagnosis::answer::{Absence, Route};
use oxetcd_lifecycle::diagnosis::metrics::Metrics;

use super::survey::Answered;
use crate::Output;
use crate::frame::terminal::table;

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

/// Formats the members as a table, or as JSON.
pub(crate) fn describe(answered: Vec<Answered>, format: Output) -> String {
    let indices = answered
        .iter()
        .filter_map(|one| Some(raft_index(&one.answer.as_ref().ok()?.metrics)));
    let last = indices.max().unwrap_or(0);
    let all: Vec<MemberStatus> = answered
        .into_iter()
        .map(|one| to_status(one, last))
        .collect();
    format.format_result(&format_table(&all), &all)
}

fn to_status(answered: Answered, last: u64) -> MemberStatus {
    let Answered { member, answer } = answered;
    let absence = answer.as_ref().err().map_or("", Absence::state);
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
    let rows = Vec::from_iter(all.iter().map(to_row));

    let errors = all.iter().filter_map(|member| {
        let error = member.error.as_ref()?;
        Some(format!("{}: {error}\n", member.name))
    });
    table::aligned(head, &rows) + &errors.collect::<String>()
}

fn to_row(member: &MemberStatus) -> [String; 12] {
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
        if_known(format_bytes(state.store_bytes)),
        if_known(format_bytes(state.disk_free_bytes)),
        if_known(alarms),
        format_uptime(state.uptime),
        state.version.clone(),
        member.id.clone(),
        if_known(format!(
            "{}/{}",
            state.cluster_version, state.supported_cluster_version
        )),
    ]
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
