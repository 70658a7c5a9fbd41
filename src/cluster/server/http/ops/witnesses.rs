//! Asks the workers to open new connections to the members. A member cannot connect to a worker, so
//! the request and its response travel in the headers of the worker's polls.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hyper::HeaderMap;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::timeout;

use oxetcd_fleet::contact::{
    MemberPort, PortProbe, WITNESS_HEADER, WITNESS_TIMEOUT, WitnessReport,
};

/// The time after the last poll from which a member no longer waits for a worker.
const SILENCE: Duration = Duration::from_secs(10);

/// The number of unread reports. A further one displaces the oldest.
const REPORTS_MAX: usize = 16;

pub(in crate::http) struct WorkerWitnesses {
    /// The number of the latest request. A report for an earlier one may predate the host's change.
    round: AtomicU64,
    /// The channel to the requests that are waiting.
    reports: broadcast::Sender<WitnessReport>,
    last_poll: watch::Sender<Option<Instant>>,
}

impl Default for WorkerWitnesses {
    fn default() -> Self {
        Self {
            round: AtomicU64::new(0),
            reports: broadcast::Sender::new(REPORTS_MAX),
            last_poll: watch::Sender::new(None),
        }
    }
}

impl WorkerWitnesses {
    /// Returns the probes of the first worker that reaches the client port of the member `own_id`, or
    /// else those of the last worker that has responded.
    pub(super) async fn ask(&self, own_id: &str) -> Vec<PortProbe> {
        let last_poll = *self.last_poll.borrow();
        if last_poll.is_none_or(|time| time.elapsed() >= SILENCE) {
            return Vec::new();
        }

        let round = self.round.fetch_add(1, Ordering::Relaxed) + 1;
        let mut reports = self.reports.subscribe();
        let has_connected = |probe: &PortProbe| {
            probe.member == own_id && probe.port == MemberPort::Client && probe.is_open()
        };

        let mut probes = Vec::new();
        let collecting = async {
            while !probes.iter().any(has_connected) {
                match reports.recv().await {
                    Ok(report) if report.round >= round => probes = report.probes,
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                }
            }
        };
        let _ = timeout(WITNESS_TIMEOUT, collecting).await;
        probes
    }

    /// Takes a report from a poll, or asks for one. The caller must have accepted the poll's heartbeat.
    pub(in crate::http) fn exchange(&self, request: &HeaderMap, response: &mut HeaderMap) {
        self.last_poll.send_replace(Some(Instant::now()));
        if self.reports.receiver_count() == 0 {
            return;
        }

        let Some(json) = request.get(WITNESS_HEADER) else {
            response.insert(WITNESS_HEADER, self.round.load(Ordering::Relaxed).into());
            return;
        };
        if let Ok(report) = serde_json::from_slice(json.as_bytes()) {
            // An error only means that the last request has just ended.
            let _ = self.reports.send(report);
        }
    }
}
