//! `/v2/fleet/events`: what the event hooks have done with a write.

use hyper::Request;
use hyper::body::Incoming;

use oxetcd_base::access::Principal;
use oxetcd_fleet::history::APPLY_BYTES_MAX;
use oxetcd_fleet::report::events::EventQuery;
use oxetcd_fleet::report::to_json;

use super::fleet::to_reader;
use crate::http::ApiState;
use crate::http::http1::body;
use crate::http::reply::{self, Reply};

/// Waits briefly for the event hooks of the keys in a request, and responds with their results.
pub(crate) async fn wait(
    api: &ApiState,
    caller: &Principal,
    request: &mut Request<Incoming>,
) -> Reply {
    let json = match body::read_message(request, APPLY_BYTES_MAX).await {
        Ok(json) => json,
        Err(rejection) => return reply::rejected(rejection, api.index()),
    };
    let query: EventQuery = match serde_json::from_slice(&json) {
        Ok(query) => query,
        Err(error) => return reply::invalid_message(&format!("not a query for events: {error}")),
    };

    let reader = to_reader(caller, request);
    let reports = &api.administration.reports;
    let results = api.service.await_events(reader, reports, query).await;
    reply::json(to_json(&results))
}
