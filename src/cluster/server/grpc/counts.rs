//! The numbers, durations and bytes of calls, as etcd's metrics have them.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures_util::TryStreamExt;
use tonic::Code;

use oxetcd_base::metrics::{Histogram, Number, Sample};

use super::{Handler, Messages, Method, PREFIX_BYTES};

/// The names of the status codes in Go, by number.
#[rustfmt::skip]
const CODES: [&str; 17] = [
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists", "PermissionDenied",
    "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange", "Unimplemented", "Internal", "Unavailable",
    "DataLoss", "Unauthenticated",
];

/// The codes that have a series before their first call. etcd's dashboard subtracts the handled calls from the started ones,
/// and sums the failed ones; without a series, neither has a result.
const CODES_SHOWN: [&str; 2] = ["OK", "Unavailable"];

/// The versions that clients are counted by. The first stands for all others.
const CLIENT_VERSIONS: [&str; 6] = ["unknown", "3.3", "3.4", "3.5", "3.6", "3.7"];

/// The counts of each method, in the order of the table.
#[derive(Debug)]
pub(crate) struct Counts(Vec<Arc<MethodCounts>>);

#[derive(Debug, Default)]
struct MethodCounts {
    started: [Number; CLIENT_VERSIONS.len()],
    handled: [Number; CODES.len()],
    /// The durations of the calls that failed, and of those that succeeded.
    durations: [Histogram; 2],
    received_bytes: Number,
    sent_bytes: Number,
    requests: Number,
    responses: Number,
}

/// A call in progress. It counts as handled when it is dropped: as canceled, unless it has another code.
pub(crate) struct Started {
    counts: Arc<MethodCounts>,
    code: Code,
    since: Instant,
}

impl Default for Counts {
    fn default() -> Self {
        Self(Method::all().map(|_| Arc::default()).collect())
    }
}

impl Counts {
    /// Counts the start of a call.
    pub(crate) fn start(&self, method: Method, client_version: Option<&[u8]>) -> Started {
        let version = client_version.and_then(|given| {
            CLIENT_VERSIONS
                .iter()
                .position(|one| one.as_bytes() == given)
        });
        let counts = self.0[method.number()].clone();
        counts.started[version.unwrap_or(0)].add(1);
        Started {
            counts,
            code: Code::Cancelled,
            since: Instant::now(),
        }
    }

    /// Adds the counts to a sample.
    pub(crate) fn sample(&self, sample: &mut Sample) {
        let (mut received, mut sent) = (0, 0);
        let mut by_version = [[0; 2]; CLIENT_VERSIONS.len()];
        for (method, counts) in Method::all().zip(&self.0) {
            received += counts.received_bytes.get();
            sent += counts.sent_bytes.get();
            let (service, name) = method.path[1..].split_once('/').unwrap_or_default();
            let kind = match method.handler {
                Handler::Unary(_) => "unary",
                Handler::ServerStream(_) => "server_stream",
                Handler::Bidirectional(_) => "bidi_stream",
            };
            let started: u64 = counts.started.iter().map(Number::get).sum();
            for (sums, count) in by_version.iter_mut().zip(&counts.started) {
                sums[usize::from(kind != "unary")] += count.get();
            }
            sample.set_for("grpc_server_started_total", [name, service, kind], started);
            let handled = CODES
                .into_iter()
                .zip(counts.handled.iter().map(Number::get));
            for (code, count) in
                handled.filter(|(code, count)| *count > 0 || CODES_SHOWN.contains(code))
            {
                sample.set_for(
                    "grpc_server_handled_total",
                    [code, name, service, kind],
                    count,
                );
            }
            if started > 0 {
                let [failed, succeeded] = counts.durations.each_ref().map(Histogram::read);
                if let Some(kind) = to_request_type(service, name) {
                    let metric = "etcd_server_request_duration_seconds";
                    sample.set_durations_for(metric, ["false", &kind], failed);
                    sample.set_durations_for(metric, ["true", &kind], succeeded);
                }
                sample.set_for(
                    "grpc_server_msg_received_total",
                    [name, service, kind],
                    counts.requests.get(),
                );
                sample.set_for(
                    "grpc_server_msg_sent_total",
                    [name, service, kind],
                    counts.responses.get(),
                );
                sample.set_durations_for(
                    "grpc_server_handling_seconds",
                    [name, service, kind],
                    failed.merged_with(succeeded),
                );
            }
        }
        for (version, sums) in CLIENT_VERSIONS.into_iter().zip(by_version) {
            for (kind, sum) in ["unary", "stream"].into_iter().zip(sums) {
                sample.set_for("etcd_server_client_requests_total", [version, kind], sum);
            }
        }
        sample.set("etcd_network_client_grpc_received_bytes_total", received);
        sample.set("etcd_network_client_grpc_sent_bytes_total", sent);
    }
}

/// Returns the name under which etcd times a method as a request; none if it does not.
fn to_request_type(service: &str, method: &str) -> Option<String> {
    match method {
        "Compact" => Some("Compaction".to_owned()),
        "Range" | "Put" | "DeleteRange" | "Txn" | "LeaseGrant" | "LeaseRevoke" | "Alarm" => {
            Some(method.to_owned())
        }
        _ if service == "etcdserverpb.Auth" => Some(format!("Auth{}", method.trim_prefix("Auth"))),
        _ => None,
    }
}

impl Started {
    /// Returns the time at which the call started.
    pub(crate) fn since(&self) -> Instant {
        self.since
    }

    /// Counts the bytes of a request.
    pub(crate) fn count_request(&self, message: &[u8]) {
        self.counts.requests.add(1);
        self.counts.received_bytes.add(message.len() as u64);
    }

    /// Returns a stream that counts the bytes of its requests.
    pub(crate) fn count_requests(&self, messages: Messages<Bytes>) -> Messages<Bytes> {
        let counts = self.counts.clone();
        Box::pin(messages.inspect_ok(move |message| {
            counts.requests.add(1);
            counts.received_bytes.add(message.len() as u64);
        }))
    }

    /// Counts the bytes of a response, without gRPC's prefix.
    pub(crate) fn count_response(&self, frame: &[u8]) {
        let bytes = frame.len().saturating_sub(PREFIX_BYTES);
        self.counts.responses.add(1);
        self.counts.sent_bytes.add(bytes as u64);
    }

    /// Ends the call with this code.
    pub(crate) fn finish(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        self.counts.handled[self.code as usize].add(1);
        self.counts.durations[usize::from(self.code == Code::Ok)].add(self.since.elapsed());
    }
}
