//! Counts the requests to the client port.

use std::time::Duration;

use hyper::{Method, StatusCode};

use oxetcd_base::metrics::{Histogram, Number, Sample};

/// The methods that are counted; all others are counted together, as the last.
const METHODS: [&str; 6] = ["GET", "HEAD", "PUT", "POST", "DELETE", "other"];

/// The lowest status of an error, and the number of them.
const FIRST_ERROR: u16 = 400;
const ERRORS: usize = 200;

/// Requests by method, and errors by status.
#[derive(Debug, Default)]
pub struct Requests {
    methods: [Counts; METHODS.len()],
    /// The calls of the v3 API.
    pub(crate) calls: crate::grpc::Counts,
}

#[derive(Debug)]
struct Counts {
    received: Number,
    /// By status, from [`FIRST_ERROR`].
    failed: Box<[Number]>,
    durations: Histogram,
}

impl Default for Counts {
    fn default() -> Self {
        Self {
            received: Number::default(),
            failed: (0..ERRORS).map(|_| Number::default()).collect(),
            durations: Histogram::default(),
        }
    }
}

impl Requests {
    /// Counts a request whose response has this status after `took`; none for a watch.
    pub(crate) fn count(&self, method: &Method, status: StatusCode, took: Option<Duration>) {
        let known = METHODS.iter().position(|name| *name == method.as_str());
        let counts = &self.methods[known.unwrap_or(METHODS.len() - 1)];
        counts.received.add(1);
        let error = status.as_u16().checked_sub(FIRST_ERROR);
        if let Some(failed) = error.and_then(|error| counts.failed.get(usize::from(error))) {
            failed.add(1);
        } else if let Some(took) = took {
            counts.durations.add(took);
        }
    }

    /// Adds the counts to a sample.
    pub(crate) fn sample(&self, sample: &mut Sample) {
        self.calls.sample(sample);
        for (method, counts) in METHODS.into_iter().zip(&self.methods) {
            let received = counts.received.get();
            if received == 0 {
                continue;
            }
            sample.set_for("etcd_http_received_total", [method], received);
            let durations = counts.durations.read();
            sample.set_durations_for("etcd_http_successful_duration_seconds", [method], durations);
            for (code, failed) in (FIRST_ERROR..).zip(&counts.failed) {
                if failed.get() > 0 {
                    let labels = [method, &code.to_string()];
                    sample.set_for("etcd_http_failed_total", labels, failed.get());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_base::metrics::Format;

    use super::*;

    #[test]
    fn requests_are_counted_by_method_and_status() {
        let requests = Requests::default();
        let ms = Some(Duration::from_millis(1));
        requests.count(&Method::PUT, StatusCode::CREATED, ms);
        requests.count(&Method::PUT, StatusCode::PRECONDITION_FAILED, ms);
        requests.count(&Method::GET, StatusCode::OK, None);
        requests.count(&Method::PATCH, StatusCode::METHOD_NOT_ALLOWED, ms);
        let mut sample = Sample::default();
        requests.sample(&mut sample);
        let text = sample.encode(Format::Prometheus);
        for line in [
            "etcd_http_received_total{method=\"PUT\"} 2\n",
            "etcd_http_failed_total{method=\"PUT\",code=\"412\"} 1\n",
            "etcd_http_failed_total{method=\"other\",code=\"405\"} 1\n",
            "etcd_http_successful_duration_seconds_count{method=\"PUT\"} 1\n",
            "etcd_http_successful_duration_seconds_count{method=\"GET\"} 0\n",
        ] {
            assert!(text.contains(line), "{line}\n{text}");
        }
    }
}
