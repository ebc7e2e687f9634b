// Generated from meta_storagepb.proto by scripts/grpc-messages.

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RequestHeader {
    #[prost(uint64, tag = "1")]
    pub(crate) cluster_id: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ResponseHeader {
    #[prost(uint64, tag = "1")]
    pub(crate) cluster_id: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
}
