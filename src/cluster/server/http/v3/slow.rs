//! The log of slow calls. Streams and waits for a lock are never slow.

use std::time::{Duration, Instant};

use tonic::Code;
use tracing::warn;

use oxetcd_system::host::log_limit::RateLimit;

use super::{Backend, Session};
use crate::grpc::Method;
use crate::http::ops::observed::{SLOW_REQUEST, longest_log_write};

/// A unary call in progress. It is logged when it is dropped, since the slowest calls are those that their clients give up.
pub(super) struct Timed<'a> {
    session: &'a Session,
    method: Method,
    since: Instant,
    request_bytes: usize,
    code: Code,
    response_bytes: usize,
}

impl<'a> Timed<'a> {
    pub(super) fn new(
        session: &'a Session,
        method: Method,
        since: Instant,
        request_bytes: usize,
    ) -> Self {
        Self {
            session,
            method,
            since,
            request_bytes,
            code: Code::Cancelled,
            response_bytes: 0,
        }
    }

    /// Ends the call with this code.
    pub(super) fn finish(mut self, code: Code, response_bytes: usize) {
        (self.code, self.response_bytes) = (code, response_bytes);
    }

    #[cold]
    fn log(&self, took: Duration) {
        static RATE_LIMIT: RateLimit = RateLimit::new();
        let Some(suppressed) = RATE_LIMIT.allow(Instant::now()) else {
            return;
        };
        let disk_ms = match &self.session.backend {
            Backend::Member(api) => longest_log_write(api).as_millis(),
            Backend::Standby(_) | Backend::Proxy(_) => 0,
        };
        warn!(
            method = %self.method.path,
            client = %self.session.source,
            code = ?self.code,
            took_ms = took.as_millis(),
            disk_ms,
            request_bytes = self.request_bytes,
            response_bytes = self.response_bytes,
            suppressed,
            "slow request"
        );
    }
}

impl Drop for Timed<'_> {
    fn drop(&mut self) {
        let took = self.since.elapsed();
        if took >= SLOW_REQUEST {
            self.log(took);
        }
    }
}
