//! `/v2/local/`: the status of the processes of this host, and its contact with the cluster. Members,
//! standbys and workers serve it themselves.

use hyper::body::Incoming;
use hyper::{Method, Request};

use oxetcd_fleet::contact::CONTACT_PATH;
use oxetcd_fleet::fallback::FALLBACK_PATH;
use oxetcd_fleet::report::own::Reporter;
use oxetcd_fleet::report::{ITEMS_BYTES_MAX, OWN_REPORT_PATH, STATUS_PATH, WITHOUT_HOOKS, to_json};

use super::auth::caller::{is_from_here, is_via_proxy};
use super::http1::body;
use super::ops::{contact, fallback};
use super::proxy::ProxyApi;
use super::reply::{self, Reply};
use super::{Endpoint, Source};

/// Handles a request of root, or of the user of this daemon, who could replace the daemon anyway.
pub(super) async fn handle(
    reporter: &Reporter,
    endpoint: &Endpoint,
    worker: Option<&ProxyApi>,
    source: &Source,
    request: &mut Request<Incoming>,
) -> Reply {
    // These paths are about this host, so a forwarded request has no claim to them.
    if is_via_proxy(request.headers()) {
        return reply::not_found();
    }
    let own = nix::unistd::geteuid().as_raw();
    let is_trusted = matches!(source, Source::Unix { uid } if [0, own].contains(uid));
    if !is_trusted || !is_from_here(request.headers()) {
        return reply::forbidden_message("only root may do this, at the unix socket");
    }
    match (request.uri().path(), request.method()) {
        (OWN_REPORT_PATH, &Method::GET) if request.uri().query() == Some(WITHOUT_HOOKS) => {
            reply::json(to_json(&reporter.report_without_hooks()))
        }
        (OWN_REPORT_PATH, &Method::GET) => reply::json(to_json(&reporter.report())),
        (CONTACT_PATH, &Method::GET) => Box::pin(contact::respond(endpoint, worker)).await,
        (FALLBACK_PATH, &Method::GET) => fallback::respond(endpoint, worker),
        (OWN_REPORT_PATH | CONTACT_PATH | FALLBACK_PATH, _) => reply::not_allowed("GET, OPTIONS"),
        (STATUS_PATH, &Method::PUT) => push(reporter, request).await,
        (STATUS_PATH, _) => reply::not_allowed("PUT, OPTIONS"),
        _ => reply::not_found(),
    }
}

async fn push(reporter: &Reporter, request: &mut Request<Incoming>) -> Reply {
    let json = match body::read_message(request, ITEMS_BYTES_MAX).await {
        Ok(json) => json,
        Err(rejection) => return reply::rejected(rejection, 0),
    };
    match serde_json::from_slice(&json) {
        Ok(push) => {
            reporter.push(push);
            match reporter.list_orders().as_slice() {
                [] => reply::done(),
                orders => reply::json(to_json(&orders)),
            }
        }
        Err(error) => reply::invalid_message(&format!("not a status: {error}")),
    }
}
