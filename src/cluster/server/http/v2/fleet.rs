//! `/v2/fleet`: the view of all hosts, and the reports of workers and standbys.

use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{HeaderValue, ORIGIN};

use oxetcd_base::access::{Need, Principal};
use oxetcd_fleet::hook_keys::HostRight;
use oxetcd_fleet::report::restarts::ORDERS_HEADER;
use oxetcd_fleet::report::{
    self, HEARTBEAT_HEADER, Heartbeat, ITEMS_BYTES_MAX, KNOWN, RefusedHost, Report, Role, WANTED,
};
use oxetcd_lifecycle::membership::reports::{Proof, ReportRefusal};
use oxetcd_system::net;

use super::params::find_parameter;
use crate::http::auth::caller::{CertifiedAdministrator, is_via_proxy};
use crate::http::auth::denied::Denied;
use crate::http::auth::enrolled::EnrolledHost;
use crate::http::auth::own_host::read_instance;
use crate::http::http1::body;
use crate::http::reply::{self, Reply};
use crate::http::{ApiState, Port, Source};
use crate::service::OutputReader;
use crate::service::enrolment::hosts::{Application, HostError};

/// Returns the view. Without access control it is as open as the keys are.
pub(crate) async fn view(api: &ApiState, caller: &Principal) -> Reply {
    let rules = api.service.rules();
    if rules.enabled && !rules.allows(caller, Need::ChangeCluster, "") {
        return reply::denied_message(&Denied::Credentials);
    }
    let mut view = api.administration.reports.gather_view().await;
    view.reboot_holders = api.service.list_reboot_holders(&view);
    let mut json = report::to_json(&view);
    json.push(b'\n');
    reply::json(json)
}

/// Returns the keys that hooks use as templates, as far as the caller may read them.
pub(crate) async fn list_templates(api: &ApiState, caller: &Principal) -> Reply {
    let view = api.administration.reports.gather_view().await;
    reply::json(report::to_json(
        &api.service.list_template_uses(caller, &view.hosts),
    ))
}

/// Returns the last failures of the hooks of the host in a query, as far as the caller may read them.
pub(crate) async fn list_failures(
    api: &ApiState,
    reader: OutputReader<'_>,
    query: Option<&str>,
) -> Reply {
    let Some(host) = find_parameter(query.unwrap_or_default(), "host") else {
        return reply::invalid_message("the query needs host, the name of a host");
    };

    let reports = &api.administration.reports;
    reports.gather().await;
    let failures = api.service.list_failures(reader, reports, &host);
    reply::json(report::to_json(&failures))
}

/// Returns the steps that hooks are running. It asks no other member, because those tell of each changed report.
pub(crate) fn list_activity(api: &ApiState, reader: OutputReader<'_>) -> Reply {
    let activity = api
        .service
        .list_activity(reader, &api.administration.reports);
    reply::json(report::to_json(&activity))
}

pub(crate) fn to_reader<'a>(
    caller: &'a Principal,
    request: &Request<Incoming>,
) -> OutputReader<'a> {
    OutputReader {
        caller,
        has_asked: asks_for_output(request),
    }
}

pub(super) fn asks_for_output(request: &Request<Incoming>) -> bool {
    let header = request.headers().get(report::SHOW_OUTPUT_HEADER);
    header.is_some_and(|value| value == "true")
}

/// Returns the hooks with templates of which the caller may read a key.
pub(crate) async fn list_rendering_hooks(api: &ApiState, caller: &Principal) -> Reply {
    let view = api.administration.reports.gather_view().await;
    let hooks = api.service.list_rendering_hooks(caller, &view.hosts);
    reply::json(report::to_json(&hooks))
}

/// Returns the hooks against which a change cannot be checked, because their reports are incomplete.
pub(crate) async fn list_unchecked_hooks(api: &ApiState, caller: &Principal) -> Reply {
    let reports = &api.administration.reports;
    reports.gather().await;
    reply::json(report::to_json(
        &api.service.list_unchecked_hooks(caller, reports),
    ))
}

/// Returns the prefixes of hooks that the caller may read, with their hosts.
pub(crate) async fn list_hook_groups(
    api: &ApiState,
    caller: &Principal,
    query: Option<&str>,
) -> Reply {
    let rights = HostRight::parse_all(query.unwrap_or_default());
    let reports = &api.administration.reports;
    reports.gather().await;
    let groups = api
        .service
        .list_hook_groups(caller, reports, rights.as_deref());
    reply::json(report::to_json(&groups))
}

/// Stores the report in a request, or records the heartbeat of a standby.
pub(crate) async fn store(
    api: &ApiState,
    port: &Port,
    source: &Source,
    request: &mut Request<Incoming>,
) -> Reply {
    let json = match body::read_message(request, ITEMS_BYTES_MAX).await {
        Ok(json) => json,
        Err(rejection) => return reply::rejected(rejection, api.index()),
    };
    if json.is_empty() && request.headers().contains_key(HEARTBEAT_HEADER) {
        let prove = |name: &str| find_proof_at(api, port, source, request, name);
        return record_heartbeat(api, request, prove, reply::done());
    }

    let mut report: Report = match serde_json::from_slice(&json) {
        Ok(report) => report,
        Err(error) => return reply::invalid_message(&format!("not a report: {error}")),
    };
    report.address = to_address(source);
    let instance = read_instance(request.headers());
    let reports = &api.administration.reports;

    let proof = find_proof_at(api, port, source, request, &report.name);
    let stored =
        proof.and_then(|proof| reports.store(report::digest(&json), report, instance, proof));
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
    reply: Reply,
) -> Reply {
    record_heartbeat(api, request, |_| find_proof(source, request), reply)
}

fn record_heartbeat<B>(
    api: &ApiState,
    request: &Request<B>,
    prove: impl FnOnce(&str) -> Result<Proof, ReportRefusal>,
    mut reply: Reply,
) -> Reply {
    let header = request.headers().get(HEARTBEAT_HEADER);
    let Some(heartbeat) = header.and_then(|value| Heartbeat::parse(value.as_bytes())) else {
        return reply;
    };
    let reports = &api.administration.reports;
    let instance = read_instance(request.headers());
    let confirmed =
        prove(&heartbeat.name).and_then(|proof| reports.confirm(&heartbeat, instance, proof));

    // A standby sends its heartbeat with `PUT`, and is no witness.
    if confirmed.is_ok() && request.method().is_safe() {
        api.witnesses
            .exchange(request.headers(), reply.headers_mut());
    }

    let orders = reports.list_orders();
    if confirmed.is_ok()
        && !orders.is_empty()
        && let Ok(orders) = HeaderValue::try_from(report::to_json(&orders))
    {
        reply.headers_mut().insert(ORDERS_HEADER, orders);
    }

    let result = match confirmed {
        Ok(true) => Some(HeaderValue::from_static(KNOWN)),
        Ok(false) => Some(HeaderValue::from_static(WANTED)),
        Err(refusal) => HeaderValue::try_from(refusal.to_string()).ok(),
    };
    if let Some(result) = result {
        reply.headers_mut().insert(HEARTBEAT_HEADER, result);
    }
    reply
}

/// Shows the refusal of a worker's check-in in the view, or ends that.
pub(super) fn note_check_in(
    api: &ApiState,
    source: &Source,
    application: &Application,
    error: Option<&HostError>,
) {
    let is_refusal =
        |error: &&HostError| !matches!(error, HostError::Unavailable(_) | HostError::TooFast);
    let refused = error.filter(is_refusal).map(|error| RefusedHost {
        name: application.name.clone(),
        role: Role::Worker,
        address: to_address(source),
        reason: error.to_string(),
        is_client: false,
    });
    (api.administration.reports).set_refused(report::digest(&application.key.0), refused);
}

pub(in crate::http) fn to_address(source: &Source) -> Option<String> {
    match source {
        Source::Tcp { client, .. } => Some(client.ip().to_canonical().to_string()),
        Source::Unix { .. } | Source::Internal => None,
    }
}

/// Returns whether the certificate of a standby proves its name.
fn is_peer_named(api: &ApiState, port: &Port, source: &Source, name: &str) -> bool {
    let (Port::Peer(_), Some(certificate)) = (port, source.certificate()) else {
        return false;
    };

    // With managed TLS, a handler sees only the certificates of hosts that hold the cluster's secret.
    api.service.has_managed_tls() || net::is_for_name(certificate, name)
}

/// Returns the proof of a host that reports as `name` at either port.
fn find_proof_at<B>(
    api: &ApiState,
    port: &Port,
    source: &Source,
    request: &Request<B>,
    name: &str,
) -> Result<Proof, ReportRefusal> {
    match find_proof(source, request) {
        Ok(Proof::Certificate) if is_peer_named(api, port, source, name) => {
            Ok(Proof::PeerCertificate)
        }
        other => other,
    }
}

fn find_proof<B>(source: &Source, request: &Request<B>) -> Result<Proof, ReportRefusal> {
    // The callers of a worker must not report with its key, and no web page is a host.
    if is_via_proxy(request.headers()) || request.headers().contains_key(ORIGIN) {
        return Err(ReportRefusal::NotOwn);
    }
    Ok(match request.extensions().get::<EnrolledHost>() {
        Some(host) => Proof::Enrolment(host.identity.key),
        None if source.certificate().is_some() => Proof::Certificate,
        // Without `client-cert-auth`, the source has no certificate although the port has verified one.
        None if request
            .extensions()
            .get::<CertifiedAdministrator>()
            .is_some() =>
        {
            Proof::Certificate
        }
        None => Proof::None,
    })
}
