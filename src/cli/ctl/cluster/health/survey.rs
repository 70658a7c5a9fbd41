//! Asking every member for its metrics, and checking that it is that member of this cluster.
//!
//! A member is asked at its client URL, or through the member that the operator named.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jiff::Timestamp;
use serde_json::Value;

use oxetcd_base::cluster::Address;
use oxetcd_client::{Answer, Client, Request};
use oxetcd_lifecycle::diagnosis::answer::{Absence, MemberAnswer, Report, Route, SPLIT_ADVICE};
use oxetcd_lifecycle::diagnosis::metrics::Metrics;
use oxetcd_lifecycle::membership::status::MemberStatus;
use oxetcd_system::net::explain::Expired;

use crate::cluster::members::{self, Member};
use crate::cluster::security::host_api;
use crate::frame::session::Session;
use crate::{Exit, PORT};

/// The timeout for the response of one member.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// The responses of all members.
pub(crate) struct Survey {
    /// The members, sorted by name.
    pub(crate) members: Vec<Answered>,
    /// A sentence for each address at which another cluster responds.
    pub(crate) conflicts: Vec<String>,
}

/// A member and its response.
pub(crate) struct Answered {
    pub(crate) member: Member,
    pub(crate) answer: Result<Report, Absence>,
}

impl Survey {
    /// Asks all members and all given endpoints at once.
    ///
    /// # Errors
    ///
    /// No member returns a list of members.
    pub(crate) async fn take(session: &Session) -> Result<Self, Exit> {
        Ok(Self::take_of(session, members::list(session).await?).await)
    }

    /// Asks these members, as [`Survey::take`] does.
    pub(crate) async fn take_of(session: &Session, members: Vec<Member>) -> Self {
        let asked = members.into_iter().map(async |member| {
            let answer = ask(session, &member).await;
            Answered { member, answer }
        });
        let (mut members, mut conflicts) =
            tokio::join!(join_all(asked), foreign_endpoints(session));
        mark_dropped_secrets(session, &mut members).await;

        for one in &members {
            if let Err(Absence::Foreign(text)) = &one.answer
                && !conflicts.contains(text)
            {
                conflicts.push(text.clone());
            }
        }
        conflicts.extend(members.iter().filter_map(|one| {
            let report = one.answer.as_ref().ok()?;
            report.describe_foreign_peers(&one.member.name)
        }));
        Self { members, conflicts }
    }

    /// Returns the responses in the form that the checks take.
    pub(super) fn to_answers(&self) -> Vec<MemberAnswer> {
        let to_answer = |answered: &Answered| MemberAnswer {
            name: answered.member.name.clone(),
            answer: answered.answer.clone(),
        };
        self.members.iter().map(to_answer).collect()
    }
}

impl Answered {
    /// Requests another endpoint of the member, by the route that worked for its metrics.
    pub(crate) async fn fetch(&self, session: &Session, path: &str) -> Result<Answer, Absence> {
        match &self.answer {
            Ok(report)
                if report.route == Route::Relayed && matches!(path, "/health" | "/metrics") =>
            {
                relayed(session, &self.member, path).await
            }
            Err(absence) if absence.is_absent() => Err(absence.clone()),
            _ => direct(session, &self.member, path).await,
        }
    }
}

/// Marks the members that have only a dropped secret. No client can connect to those, so the other members must tell.
async fn mark_dropped_secrets(session: &Session, members: &mut [Answered]) {
    // Ask only if a member runs without a CA that works, because the answer waits for members that are down.
    let is_suspect = |surveyed: &Answered| match &surveyed.answer {
        Ok(report) => report.metrics.all("oxetcd_ca_info").next().is_none(),
        Err(_) => {
            let urls = surveyed.member.client_urls.iter();
            let mut addresses = urls.flat_map(|url| Address::parse(url));
            addresses.any(|address| session.tls().failures.last(&address).is_some())
        }
    };
    let has_tls = |surveyed: &&Answered| {
        let mut urls = surveyed.member.client_urls.iter();
        urls.any(|url| url.starts_with("https:"))
    };
    if !members.iter().filter(has_tls).any(is_suspect) {
        return;
    }
    let Ok(list) = host_api::list_secrets(session).await else {
        return;
    };

    for stale in list
        .members
        .iter()
        .filter(|member| member.has_only_dropped())
    {
        let is_stale = |surveyed: &&mut Answered| is_same_id(&surveyed.member.id, &stale.id);
        if let Some(surveyed) = members.iter_mut().find(is_stale) {
            surveyed.answer = Err(Absence::DroppedSecret);
        }
    }
}

/// Fails if more than one cluster has responded.
pub(crate) fn refuse_split(conflicts: &[String]) -> Result<(), Exit> {
    if conflicts.is_empty() {
        return Ok(());
    }
    Err(Exit::split(format!(
        "more than one cluster: {}; {SPLIT_ADVICE}",
        conflicts.join("; ")
    )))
}

/// Returns whether the leader confirms its quorum now, which it may while few members can be reached from here.
pub(super) async fn confirm_quorum(session: &Session) -> bool {
    // Anyone may read it, and a member responds only after a linearizable read.
    let request = Request::page("/v2/auth/enable");
    let response = tokio::time::timeout(TIMEOUT, session.client.peek(&request)).await;
    matches!(response, Ok(Ok(response)) if response.is_oxetcd && response.is_success())
}

/// Describes each given endpoint that belongs to another cluster than the session's last response.
pub(crate) async fn foreign_endpoints(session: &Session) -> Vec<String> {
    let endpoints = session.endpoints();
    // Beside the socket, the loopback port is only a default to fall back on.
    let is_default =
        |one: &Address| session.client.is_local() && one.is_loopback() && one.port == PORT;
    let others = endpoints
        .iter()
        .filter(|one| endpoints.len() > 1 && !is_default(one));
    let asked = join_all(others.map(|one| get(session, one, "/v2/members"))).await;
    let foreign = asked.into_iter().filter_map(|response| match response {
        Err(Absence::Foreign(text)) => Some(text),
        _ => None,
    });
    foreign.collect()
}

async fn ask(session: &Session, member: &Member) -> Result<Report, Absence> {
    let mut routes = [Route::Direct, Route::Relayed];
    // A caller at the socket usually has no certificate, and each failed handshake is logged by a member.
    if session.client.is_local()
        && member
            .client_urls
            .iter()
            .any(|url| url.starts_with("https:"))
    {
        routes.reverse();
    }
    let (mut causes, mut can_relay, mut expired) = (Vec::new(), true, None);
    for route in routes {
        match report(session, member, route).await {
            Err(Absence::Unreachable(cause)) => causes.push(cause),
            Err(Absence::Expired(cause, found)) => {
                causes.push(cause);
                // The member's own certificate says more about it.
                expired = expired
                    .filter(|known| *known != Expired::Local)
                    .or(Some(found));
            }
            Err(Absence::Unsupported(_)) if route == Route::Relayed => can_relay = false,
            decided => return decided,
        }
    }
    if !can_relay && let Some(report) = summary(session, member).await {
        return Ok(report);
    }
    Err(Absence::new(causes.join(", "), expired))
}

async fn report(session: &Session, member: &Member, route: Route) -> Result<Report, Absence> {
    let started = Instant::now();
    let response = if route == Route::Direct {
        direct(session, member, "/metrics").await?
    } else {
        relayed(session, member, "/metrics").await?
    };
    let now = Timestamp::now().as_duration().as_secs_f64();
    let metrics = Metrics::parse(&String::from_utf8_lossy(&response.body));
    let id = metrics.label("oxetcd_member_info", "id");
    if response.is_oxetcd && !is_same_id(&id, &member.id) {
        let found = if id.is_empty() {
            "a host that is no member".to_owned()
        } else {
            format!("member {id}")
        };
        let url = response.member.url();
        return Err(Absence::Unreachable(format!(
            "{url} is {found}, not {}",
            member.id
        )));
    }
    // It read its clock at some time during the request; only an offset beyond that is certain.
    let sent = now - started.elapsed().as_secs_f64();
    let there = metrics.number("oxetcd_clock_timestamp_seconds");
    let clock_ahead = there.map_or(0.0, |there| there - there.clamp(sent, now));
    Ok(Report {
        metrics,
        clock_ahead,
        route,
    })
}

fn is_same_id(one: &str, other: &str) -> bool {
    one.trim_start_matches('0') == other.trim_start_matches('0')
}

async fn direct(session: &Session, member: &Member, path: &str) -> Result<Answer, Absence> {
    let url = member.client_urls.first().map_or("", String::as_str);
    let address = Address::parse_with_port(url, PORT)
        .map_err(|problem| Absence::Unreachable(format!("its client URL {problem}")))?;
    get(session, &address, path).await
}

async fn get(session: &Session, address: &Address, path: &str) -> Result<Answer, Absence> {
    let client = session.client_of(vec![address.clone()]);
    let request = Request {
        timeout: Some(TIMEOUT),
        ..Request::page(path)
    };
    let failures = &session.tls().failures;
    failures.forget(address);
    let response = match send(&client, &request).await {
        Err(Absence::Unreachable(cause)) => Err(Absence::new(cause, failures.last_expiry(address))),
        response => response,
    };
    match (client.cluster_id(), session.client.cluster_id()) {
        (Some(other), Some(own)) if other != own => {
            let url = address.url();
            Err(Absence::Foreign(format!(
                "{url} belongs to cluster {other}, not to {own}"
            )))
        }
        _ => response,
    }
}

async fn relayed(session: &Session, member: &Member, path: &str) -> Result<Answer, Absence> {
    let request = Request::page(&format!("/v2/members/{}{path}", member.id));
    send(&session.client, &request).await
}

async fn send(client: &Client, request: &Request) -> Result<Answer, Absence> {
    let response = client.send(request).await;
    let response = response.map_err(|error| Absence::Unreachable(error.to_string()))?;
    let json: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let path = &request.target;
    match (response.status, json["message"].as_str()) {
        (200, _) => Ok(response),
        (503, _) if response.is_oxetcd || json.is_object() => Ok(response),
        (404, _) => Err(Absence::Unsupported(path.clone())),
        (409, Some(message)) => Err(Absence::Foreign(message.to_owned())),
        (502, Some(message)) => {
            let expired = json
                .get("expired")
                .map(|expired| match expired["date"].as_str() {
                    Some(date) => Expired::Remote {
                        date: date.to_owned(),
                    },
                    None => Expired::Local,
                });
            Err(Absence::new(message.to_owned(), expired))
        }
        (status, _) => Err(Absence::Unreachable(format!(
            "{path}: response with status {status}"
        ))),
    }
}

/// Makes a report from the status that the member of the session collects for its console.
async fn summary(session: &Session, member: &Member) -> Option<Report> {
    let request = Request::page("/mod/dashboard/status");
    let response = send(&session.client, &request).await.ok()?;
    let json: Value = serde_json::from_slice(&response.body).ok()?;
    let status = json["members"]
        .as_array()?
        .iter()
        .filter_map(|one| serde_json::from_value::<MemberStatus>(one["status"].clone()).ok())
        .find(|status| is_same_id(&status.id, &member.id))?;
    Some(Report::from_status(&status))
}
