//! The numbers of started and handled calls, as etcd's metrics have them.

use std::sync::Arc;

use tonic::Code;

use super::{Handler, Method};
use crate::metrics::{Number, Sample};

/// The names of the status codes in Go, by number.
#[rustfmt::skip]
const CODES: [&str; 17] = [
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists", "PermissionDenied",
    "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange", "Unimplemented", "Internal", "Unavailable",
    "DataLoss", "Unauthenticated",
];

/// The counts of each method, in the order of the table.
#[derive(Debug)]
pub(crate) struct Counts(Vec<Arc<MethodCounts>>);

#[derive(Debug, Default)]
struct MethodCounts {
    started: Number,
    handled: [Number; CODES.len()],
}

/// A call in progress. It counts as handled when it is dropped: as canceled, unless it has another code.
pub(crate) struct Started {
    counts: Arc<MethodCounts>,
    code: Code,
}

impl Default for Counts {
    fn default() -> Self {
        Self(Method::all().map(|_| Arc::default()).collect())
    }
}

impl Counts {
    /// Counts the start of a call.
    pub(crate) fn start(&self, method: Method) -> Started {
        let counts = self.0[method.number()].clone();
        counts.started.add(1);
        let code = Code::Cancelled;
        Started { counts, code }
    }

    /// Adds the methods that were called to a sample.
    pub(crate) fn sample(&self, sample: &mut Sample) {
        let all = Method::all().zip(&self.0);
        for (method, counts) in all.filter(|(_, counts)| counts.started.get() > 0) {
            let (service, name) = method.path[1..].split_once('/').unwrap_or_default();
            let kind = match method.handler {
                Handler::Unary(_) => "unary",
                Handler::ServerStream(_) => "server_stream",
                Handler::Bidirectional(_) => "bidi_stream",
            };
            sample.set_for(
                "grpc_server_started_total",
                [name, service, kind],
                counts.started.get(),
            );
            let handled = CODES
                .into_iter()
                .zip(counts.handled.iter().map(Number::get));
            for (code, count) in handled.filter(|(_, count)| *count > 0) {
                sample.set_for(
                    "grpc_server_handled_total",
                    [code, name, service, kind],
                    count,
                );
            }
        }
    }
}

impl Started {
    /// Ends the call with this code.
    pub(crate) fn finish(mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        self.counts.handled[self.code as usize].add(1);
    }
}
