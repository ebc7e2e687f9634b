// Generated from health.proto by scripts/grpc-messages.

pub(crate) mod ServingStatus {
    pub(crate) const UNKNOWN: i32 = 0;
    pub(crate) const SERVING: i32 = 1;
    pub(crate) const NOT_SERVING: i32 = 2;
    pub(crate) const SERVICE_UNKNOWN: i32 = 3;
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    pub(crate) service: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    pub(crate) status: i32,
}
