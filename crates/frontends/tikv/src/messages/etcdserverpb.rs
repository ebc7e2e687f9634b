// Generated from etcdserverpb.proto by scripts/grpc-messages.

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ResponseHeader {
    #[prost(uint64, tag = "1")]
    pub(crate) cluster_id: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RangeResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct MemberListRequest {}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Member {
    #[prost(uint64, tag = "1")]
    pub(crate) ID: u64,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, repeated, tag = "4")]
    pub(crate) clientURLs: Vec<String>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct MemberListResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) members: Vec<Member>,
}
