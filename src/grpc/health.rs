//! gRPC's health service. As in etcd it reports whether the member lives, also without a leader, and needs no login.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use tonic::Status;

use super::{Call, Messages};
use crate::proto::{HealthCheckRequest, HealthCheckResponse, ServingStatus};

/// The time between two checks for a stream.
const INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn check(
    call: &Call,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    match read_status(call, request.service.is_empty()).await {
        ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
        status @ (ServingStatus::Unknown | ServingStatus::Serving | ServingStatus::NotServing) => {
            Ok(to_response(status))
        }
    }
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
            let status = read_status(&call, is_server).await;
            if last != Some(status) {
                return Some((Ok(to_response(status)), (call, Some(status))));
            }
            tokio::time::sleep(INTERVAL).await;
        }
    });
    Ok(changes.boxed())
}

/// Returns the status of the server as a whole, which has the empty name. No single service has one.
async fn read_status(call: &Call, is_server: bool) -> ServingStatus {
    if !is_server {
        ServingStatus::ServiceUnknown
    } else if call.service.find_stall().await.is_some() {
        ServingStatus::NotServing
    } else {
        ServingStatus::Serving
    }
}

fn to_response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status as i32,
    }
}
