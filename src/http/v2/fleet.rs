//! `/v2/fleet`: the view of all hosts, and the reports of workers and standbys.

use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{HeaderValue, ORIGIN};

use crate::access::{Need, Principal};
use crate::http::auth::caller::is_via_proxy;
use crate::http::auth::denied::Denied;
use crate::http::auth::enrolled::EnrolledHost;
use crate::http::http1::body;
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Limits, Source};
use crate::membership::reports::{Proof, ReportRefusal};
use crate::report::{self, HEARTBEAT_HEADER, Heartbeat, ITEMS_BYTES_MAX, KNOWN, Report, WANTED};

/// The limits of a report, and of the status of one process.
pub(in crate::http) const LIMITS: Limits = Limits {
    read: Duration::from_secs(10),
    write: Duration::ZERO,
    value_bytes: ITEMS_BYTES_MAX,
};

/// Returns the view. Without access control it is as open as the keys are.
pub(crate) async fn view(api: &ApiState, caller: &Principal) -> Reply {
    let rules = api.service.rules();
    if rules.enabled && !rules.allows(caller, Need::ChangeCluster, "") {
        return reply::denied_message(&Denied::Credentials);
    }
    let mut json = report::to_json(&api.administration.reports.gather_view().await);
    json.push(b'\n');
    reply::json(json)
}

/// Stores the report in a request.
pub(crate) async fn store(
    api: &ApiState,
    source: &Source,
    request: &mut Request<Incoming>,
) -> Reply {
    let json = match body::whole(request, &LIMITS).await {
        Ok(json) => json,
        Err(rejection) => return reply::rejected(rejection, api.index()),
    };
    let mut report: Report = match serde_json::from_slice(&json) {
        Ok(report) => report,
        Err(error) => return reply::invalid_message(&format!("not a report: {error}")),
    };
    report.address = match source {
        Source::Tcp { client, .. } => Some(client.ip().to_canonical().to_string()),
        Source::Unix { .. } | Source::Internal => None,
    };
    let reports = &api.administration.reports;
    let stored = find_proof(source, request)
        .and_then(|proof| reports.store(report::digest(&json), report, proof));
    match stored {
        Ok(()) => reply::done(),
        Err(refusal) => reply::forbidden_message(refusal),
    }
}

/// Records the heartbeat in a worker's poll, if there is one, and adds the result to the response.
pub(crate) fn confirm<B>(
    api: &ApiState,
    source: &Source,
    request: &Request<B>,
    mut reply: Reply,
) -> Reply {
    let header = request.headers().get(HEARTBEAT_HEADER);
    let Some(heartbeat) = header.and_then(|value| Heartbeat::parse(value.as_bytes())) else {
        return reply;
    };
    let reports = &api.administration.reports;
    let result =
        match find_proof(source, request).and_then(|proof| reports.confirm(&heartbeat, proof)) {
            Ok(true) => Some(HeaderValue::from_static(KNOWN)),
            Ok(false) => Some(HeaderValue::from_static(WANTED)),
            Err(refusal) => HeaderValue::try_from(refusal.to_string()).ok(),
        };
    if let Some(result) = result {
        reply.headers_mut().insert(HEARTBEAT_HEADER, result);
    }
    reply
}

fn find_proof<B>(source: &Source, request: &Request<B>) -> Result<Proof, ReportRefusal> {
    // The callers of a worker must not report with its key, and no web page is a host.
    if is_via_proxy(request.headers()) || request.headers().contains_key(ORIGIN) {
        return Err(ReportRefusal::NotOwn);
    }
    Ok(match request.extensions().get::<EnrolledHost>() {
        Some(host) => Proof::Enrolment(host.identity.key),
        None if source.certificate().is_some() => Proof::Certificate,
        None => Proof::None,
    })
}
