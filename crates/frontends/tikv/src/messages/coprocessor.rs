// Generated from coprocessor.proto by scripts/grpc-messages.

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct KeyRange {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) start: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) end: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Request {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<super::kvrpcpb::Context>,
    #[prost(int64, tag = "2")]
    pub(crate) tp: i64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) data: bytes::Bytes,
    #[prost(message, repeated, tag = "4")]
    pub(crate) ranges: Vec<KeyRange>,
    #[prost(uint64, tag = "7")]
    pub(crate) start_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Response {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) data: bytes::Bytes,
    #[prost(message, tag = "2")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "3")]
    pub(crate) locked: Option<super::kvrpcpb::LockInfo>,
    #[prost(string, tag = "4")]
    pub(crate) other_error: String,
}
