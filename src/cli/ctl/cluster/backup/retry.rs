//! Retries for the writes of an import.

use std::time::Duration;

use tokio::time::sleep;

use oxetcd_base::util::backoff::Backoff;
use oxetcd_client::{Error, error_code};

/// The number of attempts for a write that fails for a temporary reason.
const ATTEMPTS_MAX: u32 = 6;

/// The delays between them.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// Repeats a request while it fails for a temporary reason.
pub(super) async fn retry<T, E, F: Future<Output = Result<T, E>>>(
    is_temporary: impl Fn(&E) -> bool,
    request: impl Fn() -> F,
) -> Result<T, E> {
    for attempt in 0..ATTEMPTS_MAX - 1 {
        match request().await {
            Err(error) if is_temporary(&error) => sleep(BACKOFF.delay_after(attempt)).await,
            result => return result,
        }
    }
    request().await
}

/// Returns whether the v2 API refused a request for good.
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Api(error) if !error_code::is_temporary(error.error_code))
}
