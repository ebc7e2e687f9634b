// Generated from metapb.proto by scripts/grpc-messages.

pub(crate) mod StoreState {
    pub(crate) const Up: i32 = 0;
    pub(crate) const Offline: i32 = 1;
    pub(crate) const Tombstone: i32 = 2;
}

#[derive(Clone, prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Region {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) end_key: bytes::Bytes,
    #[prost(message, tag = "4")]
    pub(crate) region_epoch: Option<RegionEpoch>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) peers: Vec<Peer>,
}

#[derive(Clone, prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RegionEpoch {
    #[prost(uint64, tag = "1")]
    pub(crate) conf_ver: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) version: u64,
}

#[derive(Clone, prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Peer {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) store_id: u64,
}

#[derive(Clone, prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Store {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
    #[prost(string, tag = "2")]
    pub(crate) address: String,
    #[prost(int32, tag = "3")]
    pub(crate) state: i32,
    #[prost(string, tag = "5")]
    pub(crate) version: String,
}
