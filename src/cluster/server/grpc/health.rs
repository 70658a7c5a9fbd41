//! gRPC's health service. As in etcd it reports whether the member lives, also without a leader, and needs no login.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use tonic::Status;

use oxetcd_base::proto::{HealthCheckRequest, HealthCheckResponse, ServingStatus};

use super::{Call, Messages};

/// The time between two checks for a stream.
const INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn check(
    call: &Call,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    require_known_service(read_health(call, request.service.is_empty()).await)
}

/// Sends the status, and then each change of it.
pub(super) async fn watch(
    call: Call,
    request: HealthCheckRequest,
) -> Result<Messages<HealthCheckResponse>, Status> {
    // The stream is in no budget, so it must not keep the name.
    let is_server = request.service.is_empty();
    let changes = stream::unfold((call, None), move |(call, last)| async move {
        loop {
            let health = read_health(&call, is_server).await;
            if last != Some(health.status) {
                let state = (call, Some(health.status));
                return Some((Ok(health), state));
            }
            tokio::time::sleep(INTERVAL).await;
        }
    });
    Ok(changes.boxed())
}

async fn read_health(call: &Call, is_server: bool) -> HealthCheckResponse {
    let is_stalled = is_server && call.service.find_stall().await.is_some();
    to_health(is_server, is_stalled)
}

/// Returns the status of the server as a whole, which has the empty name. No single service has one.
pub(crate) fn to_health(is_server: bool, is_stalled: bool) -> HealthCheckResponse {
    let status = if !is_server {
        ServingStatus::ServiceUnknown
    } else if is_stalled {
        ServingStatus::NotServing
    } else {
        ServingStatus::Serving
    } as i32;
    HealthCheckResponse { status }
}

/// Returns the result of `Check`. Only `Watch` reports an unknown service in a message.
pub(crate) fn require_known_service(
    health: HealthCheckResponse,
) -> Result<HealthCheckResponse, Status> {
    if health.status == ServingStatus::ServiceUnknown as i32 {
        return Err(Status::not_found("unknown service"));
    }
    Ok(health)
}
