//! The messages of gRPC's health service.

enums! {
    ServingStatus { 0 Unknown "UNKNOWN", 1 Serving "SERVING", 2 NotServing "NOT_SERVING", 3 ServiceUnknown "SERVICE_UNKNOWN" }
}

messages! {
    HealthCheckRequest { 1 service: String }
    HealthCheckResponse { 1 status: (ServingStatus) }
}
