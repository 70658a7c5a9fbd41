//! The daemon's side of shared renewals: it combines those that arrive together, and tells each announcer when to return.
//!
//! The daemon never renews a key by itself, and it waits for no particular announcer.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::header::CONTENT_LENGTH;
use tokio::sync::oneshot;
use tokio::time::sleep;

use oxetcd_base::util::mutex::lock;
use oxetcd_base::util::tick::read_tick_clock;
use oxetcd_fleet::renewal::{RENEWALS_MAX, Renewal, RenewalReceipt, RenewalResults};
use oxetcd_fleet::report::to_json;

use super::schedule::RenewalSchedule;
use crate::http::http1::body::Body;
use crate::http::reply::{self, Reply};

/// The time for which the first renewal of a batch waits for others.
const BATCH_WINDOW: Duration = Duration::from_millis(50);

/// The length of a request, so that a full batch fits into the request to a member.
pub(in crate::http) const RENEWAL_BYTES_MAX: usize = 2048;

/// The renewals of this host. Only those with the same caller `C` share a batch, so that none gains another's rights.
pub(crate) struct RenewalBatcher<C> {
    /// Each has an open request, so the limits of the port bound them.
    waiting: Arc<Mutex<Vec<WaitingRenewal<C>>>>,
    schedule: Mutex<RenewalSchedule>,
}

struct WaitingRenewal<C> {
    caller: C,
    renewal: Renewal,
    /// Receives the position of the renewal in its batch, and the response to the batch.
    response: oneshot::Sender<(usize, Response<Bytes>)>,
}

impl<C> Default for RenewalBatcher<C> {
    fn default() -> Self {
        Self {
            waiting: Arc::default(),
            schedule: Mutex::default(),
        }
    }
}

impl<C: Clone + PartialEq + Send + 'static> RenewalBatcher<C> {
    /// Responds to the request of an announcer. If it is the first of its batch, `send` has a member commit that batch.
    pub(in crate::http) async fn renew<F: Future<Output = Reply> + Send + 'static>(
        &self,
        caller: C,
        json: &[u8],
        send: impl Fn(Vec<Renewal>) -> F + Send + 'static,
    ) -> Reply {
        if json.len() > RENEWAL_BYTES_MAX {
            return reply::invalid_message("the key is too long for a shared renewal");
        }
        let renewal: Renewal = match serde_json::from_slice(json) {
            Ok(renewal) => renewal,
            Err(error) => return reply::invalid_message(&format!("not a renewal: {error}")),
        };

        let arrived = read_tick_clock();
        let ttl = renewal.ttl;
        let Ok((position, mut response)) = self.enqueue(caller, renewal, send).await else {
            return reply::not_forwarded("the response to the renewal was lost".to_owned());
        };

        // Any other body is an error, which each announcer gets as it is.
        if let Ok(results) = serde_json::from_slice::<RenewalResults>(response.body()) {
            let index = results.indices.get(position).copied().flatten();
            let receipt = index.map(|index| {
                let next = lock(&self.schedule).plan(arrived, ttl);
                // Round up, because an announcer that returns before its time would be told to renew twice.
                let delay = next.saturating_sub(read_tick_clock());
                let delay_ms = delay.as_micros().div_ceil(1000);
                RenewalReceipt {
                    index,
                    drains: results.drains,
                    next_ms: u64::try_from(delay_ms).unwrap_or(0),
                }
            });
            response.headers_mut().remove(CONTENT_LENGTH);
            *response.body_mut() = to_json(&receipt).into();
        }
        response.map(Body::whole)
    }

    fn enqueue<F: Future<Output = Reply> + Send + 'static>(
        &self,
        caller: C,
        renewal: Renewal,
        send: impl Fn(Vec<Renewal>) -> F + Send + 'static,
    ) -> oneshot::Receiver<(usize, Response<Bytes>)> {
        let mut waiting = lock(&self.waiting);
        if waiting.iter().all(|other| other.caller != caller) {
            // Use a task, so that the others do not depend on the connection of the first announcer.
            tokio::spawn(send_batch(Arc::clone(&self.waiting), caller.clone(), send));
        }

        let (response, receiver) = oneshot::channel();
        waiting.push(WaitingRenewal {
            caller,
            renewal,
            response,
        });
        receiver
    }
}

/// Waits for further renewals of a caller, sends them all, and distributes the responses.
async fn send_batch<C: PartialEq, F: Future<Output = Reply>>(
    waiting: Arc<Mutex<Vec<WaitingRenewal<C>>>>,
    caller: C,
    send: impl Fn(Vec<Renewal>) -> F,
) {
    sleep(BATCH_WINDOW).await;
    let mut batch = Vec::from_iter(lock(&waiting).extract_if(.., |other| other.caller == caller));

    let mut requests = Vec::new();
    while !batch.is_empty() {
        let (renewals, senders): (Vec<_>, Vec<_>) = batch
            .drain(..batch.len().min(RENEWALS_MAX))
            .map(|waiting| (waiting.renewal, waiting.response))
            .unzip();
        let sending = send(renewals);

        requests.push(async move {
            let (head, body) = sending.await.into_parts();
            let body = body.collect().await.unwrap_or_default().to_bytes();
            let response = Response::from_parts(head, body);
            for (position, sender) in senders.into_iter().enumerate() {
                // The announcer may have disconnected.
                let _ = sender.send((position, response.clone()));
            }
        });
    }
    join_all(requests).await;
}
