//! `etcdctl cluster-health`.

use clap::{ArgMatches, Command};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use oxetcd_base::util::plural::counted;
use oxetcd_client::Get;
use oxetcd_lifecycle::diagnosis::answer::Route;

use super::survey::{self, Answered, Survey};
use crate::frame::session::{self, Session};
use crate::frame::terminal::table;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("cluster-health")
        .about(
            "Check the health of each member; exit with 5 unless all have joined and are healthy.",
        )
        .after_help("Example: etcdctl cluster-health")
}

/// The health of a member.
#[derive(Serialize)]
struct Health {
    name: String,
    healthy: bool,
    url: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
}

/// The response of `/health`: the value is `"true"` in some versions and `true` in others.
#[derive(Deserialize)]
struct Page {
    health: serde_json::Value,
    #[serde(default)]
    reason: String,
}

/// Check the health of each member.
pub(crate) fn run(global: &GlobalOptions, _: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let survey = Survey::take(session).await?;
        let all = join_all(survey.members.iter().map(|one| check(session, one))).await;
        let healthy = all.iter().filter(|health| health.healthy).count();
        let awaited = count_awaited(&survey);
        let text = format_table(&all, healthy, awaited, !survey.conflicts.is_empty());
        session.output.print_result(&text, &all)?;
        survey::refuse_split(&survey.conflicts)?;
        Exit::unless_healthy(healthy == all.len() && healthy > 0 && awaited == 0.0)
    })
}

/// Returns how many hosts of a static list have yet to join. Without them, the founder would look like a whole cluster.
fn count_awaited(survey: &Survey) -> f64 {
    let reports = survey.members.iter().flat_map(|member| &member.answer);
    let awaited = reports.map(|report| report.metrics.number_or_0("oxetcd_awaited_members"));
    awaited.fold(0.0, f64::max)
}

fn format_table(all: &[Health], healthy: usize, awaited: f64, is_split: bool) -> String {
    let word = |health: &Health| {
        if health.healthy {
            "healthy"
        } else {
            "unhealthy"
        }
    };
    let rows: Vec<[String; 4]> = all
        .iter()
        .map(|health| {
            let Health {
                name, url, reason, ..
            } = health;
            [
                name.clone(),
                String::from(word(health)),
                url.clone(),
                reason.clone(),
            ]
        })
        .collect();
    let mut table = table::aligned(["NAME", "HEALTH", "CLIENT", "REASON"], &rows);
    if awaited > 0.0 {
        let hosts = counted(awaited, "listed host has", "listed hosts have");
        table += &format!("{hosts} not joined yet\n");
    }
    let cluster = match healthy {
        _ if is_split => "unhealthy",
        0 => "unhealthy",
        some if some == all.len() && awaited == 0.0 => "healthy",
        _ => "degraded",
    };
    format!("{table}cluster is {cluster}\n")
}

async fn check(session: &Session, one: &Answered) -> Health {
    let failure = find_failure(session, one).await;
    Health {
        name: one.member.name.clone(),
        healthy: failure.is_none(),
        url: one.member.client_urls.first().cloned().unwrap_or_default(),
        reason: failure.unwrap_or_default(),
    }
}

/// Returns the reason why a member is unhealthy, if it is.
pub(crate) async fn find_failure(session: &Session, one: &Answered) -> Option<String> {
    if let Ok(report) = &one.answer
        && report.route == Route::Summary
    {
        let is = |name| report.metrics.number_or_0(name) > 0.0;
        let leaderless = (!is("etcd_server_has_leader")).then_some("there is no leader");
        let diverged = is("oxetcd_alarm").then_some("the store differs from another member's");
        return leaderless.or(diverged).map(String::from);
    }
    let page = match one.fetch(session, "/health").await {
        Ok(answer) => serde_json::from_slice::<Page>(&answer.body).ok(),
        Err(absence) if absence.is_absent() => return Some(absence.to_string()),
        Err(_) => None,
    };
    if let Some(page) = page {
        let healthy = page.health == true || page.health == "true";
        let reason = Some(page.reason).filter(|reason| !reason.is_empty());
        return (!healthy)
            .then(|| reason.unwrap_or_else(|| String::from("reported by the member")));
    }
    // 0.4 has no such endpoint: a quorum read shows the same.
    let get = Get {
        consistent: true,
        quorum: true,
        ..Get::default()
    };
    match one.fetch(session, &get.request("/").target).await {
        Ok(answer) => answer.event().err().map(|error| error.to_string()),
        Err(absence) => Some(absence.to_string()),
    }
}
