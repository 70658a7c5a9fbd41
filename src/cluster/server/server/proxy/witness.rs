//! Opens new connections to the members when one of them asks this worker to be its witness.

use std::sync::Arc;

use hyper::header::HeaderValue;

use oxetcd_fleet::contact::{WITNESS_HEADER, WitnessReport};
use oxetcd_fleet::report::to_json;
use oxetcd_lifecycle::membership::contact::probe_all;

use crate::http::proxy::Upstream;
use crate::server::reporting::{WorkerReports, fetch};

/// Serves one request at a time. Of those that arrive meanwhile, it keeps the latest.
pub(super) async fn run(reports: Arc<WorkerReports>, upstream: Arc<Upstream>) {
    let mut requests = reports.witness_request.subscribe();
    while requests.changed().await.is_ok() {
        let Some((member, round)) = requests.borrow_and_update().clone() else {
            continue;
        };

        let ports = upstream.member_ports.borrow().clone();
        let probes = probe_all(&ports).await;
        let Ok(report) = HeaderValue::try_from(to_json(&WitnessReport { round, probes })) else {
            continue;
        };

        // Ignore an error, because the member asks again at the next poll.
        let mut poll = reports.make_poll();
        poll.headers_mut().insert(WITNESS_HEADER, report);
        let _ = fetch(&upstream, &member, poll).await;
    }
}
