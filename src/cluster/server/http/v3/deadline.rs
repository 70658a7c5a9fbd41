//! The deadline that a client gives a call with the header `grpc-timeout`.

use std::time::Duration;

use hyper::HeaderMap;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use crate::grpc::Format;

/// The time that a proxy adds. The member has the same deadline and knows whether the call took effect, so its response
/// should come first.
const PROXY_MARGIN: Duration = Duration::from_millis(250);

/// The time at which a call ends, if there is one.
#[derive(Clone, Copy)]
pub(super) struct Deadline(Option<Instant>);

impl Deadline {
    /// Returns the deadline of a call that starts now.
    ///
    /// # Errors
    ///
    /// The header is malformed: `InvalidArgument` as from etcd's gateway, or `Internal` as from its gRPC server.
    pub(super) fn read(
        headers: &HeaderMap,
        format: Format,
        is_proxy: bool,
    ) -> Result<Self, Status> {
        let Some(header) = headers.get("grpc-timeout") else {
            return Ok(Self(None));
        };
        let timeout = header.to_str().ok().and_then(parse).ok_or_else(|| {
            let why = format!(
                "invalid grpc-timeout {header:?}: use digits and one of the units H, M, S, m, u and n, such as 5S"
            );
            match format {
                Format::Json => Status::invalid_argument(why),
                Format::Protobuf => Status::internal(why),
            }
        })?;
        // To etcd's gateway, zero means no limit.
        if timeout.is_zero() && format == Format::Json {
            return Ok(Self(None));
        }
        let margin = if is_proxy {
            PROXY_MARGIN
        } else {
            Duration::ZERO
        };
        Ok(Self(
            Instant::now().checked_add(timeout.saturating_add(margin)),
        ))
    }

    /// Waits for the deadline, and returns the status that ends the call.
    pub(super) async fn wait(self) -> Status {
        match self.0 {
            Some(at) if at > Instant::now() => sleep_until(at).await,
            Some(_) => {}
            None => std::future::pending().await,
        }
        Status::deadline_exceeded("context deadline exceeded")
    }
}

fn parse(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count.saturating_mul(3600)),
        "M" => Duration::from_secs(count.saturating_mul(60)),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_is_a_number_and_a_unit() {
        let hour = Some(Duration::from_secs(3600));
        for text in [
            "1H",
            "60M",
            "3600S",
            "3600000m",
            "3600000000u",
            "3600000000000n",
        ] {
            assert_eq!(parse(text), hour, "{text}");
        }
        for text in ["", "S", "5", "5s", "-5S", "1.5S", "5 S", "5µ"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
