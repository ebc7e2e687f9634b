// Generated from tinykvpb.proto by scripts/grpc-messages.

pub(crate) mod Op {
    pub(crate) const Put: i32 = 0;
    pub(crate) const Del: i32 = 1;
    pub(crate) const Rollback: i32 = 2;
    pub(crate) const Lock: i32 = 3;
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawScanRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<super::kvrpcpb::Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(uint32, tag = "3")]
    pub(crate) limit: u32,
    #[prost(string, tag = "4")]
    pub(crate) cf: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawScanResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
    #[prost(message, repeated, tag = "3")]
    pub(crate) kvs: Vec<super::kvrpcpb::KvPair>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Mutation {
    #[prost(int32, tag = "1")]
    pub(crate) op: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) value: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct PrewriteRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<super::kvrpcpb::Context>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) mutations: Vec<Mutation>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) primary_lock: bytes::Bytes,
    #[prost(uint64, tag = "4")]
    pub(crate) start_version: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) lock_ttl: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CheckTxnStatusRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<super::kvrpcpb::Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) primary_key: bytes::Bytes,
    #[prost(uint64, tag = "3")]
    pub(crate) lock_ts: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) current_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CheckTxnStatusResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(uint64, tag = "2")]
    pub(crate) lock_ttl: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) commit_version: u64,
    #[prost(int32, tag = "4")]
    pub(crate) action: i32,
}
