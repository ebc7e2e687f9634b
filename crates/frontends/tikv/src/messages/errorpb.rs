// Generated from errorpb.proto by scripts/grpc-messages.

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Error {
    #[prost(string, tag = "1")]
    pub(crate) message: String,
    #[prost(message, tag = "2")]
    pub(crate) not_leader: Option<NotLeader>,
    #[prost(message, tag = "3")]
    pub(crate) region_not_found: Option<RegionNotFound>,
    #[prost(message, tag = "4")]
    pub(crate) key_not_in_region: Option<KeyNotInRegion>,
    #[prost(message, tag = "5")]
    pub(crate) epoch_not_match: Option<EpochNotMatch>,
    #[prost(message, tag = "8")]
    pub(crate) store_not_match: Option<StoreNotMatch>,
    #[prost(message, tag = "9")]
    pub(crate) raft_entry_too_large: Option<RaftEntryTooLarge>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RaftEntryTooLarge {}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct NotLeader {
    #[prost(uint64, tag = "1")]
    pub(crate) region_id: u64,
    #[prost(message, tag = "2")]
    pub(crate) leader: Option<super::metapb::Peer>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RegionNotFound {
    #[prost(uint64, tag = "1")]
    pub(crate) region_id: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct KeyNotInRegion {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: bytes::Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) region_id: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) end_key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct EpochNotMatch {
    #[prost(message, repeated, tag = "1")]
    pub(crate) current_regions: Vec<super::metapb::Region>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct StoreNotMatch {
    #[prost(uint64, tag = "1")]
    pub(crate) request_store_id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) actual_store_id: u64,
}
