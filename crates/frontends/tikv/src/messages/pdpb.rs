// Generated from pdpb.proto by scripts/grpc-messages.

pub(crate) mod ErrorType {
    pub(crate) const OK: i32 = 0;
    pub(crate) const ALREADY_BOOTSTRAPPED: i32 = 4;
}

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
    #[prost(message, tag = "2")]
    pub(crate) error: Option<Error>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Error {
    #[prost(int32, tag = "1")]
    pub(crate) r#type: i32,
    #[prost(string, tag = "2")]
    pub(crate) message: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Member {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(uint64, tag = "2")]
    pub(crate) member_id: u64,
    #[prost(string, repeated, tag = "3")]
    pub(crate) peer_urls: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(crate) client_urls: Vec<String>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetMembersRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetMembersResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) members: Vec<Member>,
    #[prost(message, tag = "3")]
    pub(crate) leader: Option<Member>,
    #[prost(message, tag = "4")]
    pub(crate) etcd_leader: Option<Member>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Timestamp {
    #[prost(int64, tag = "1")]
    pub(crate) physical: i64,
    #[prost(int64, tag = "2")]
    pub(crate) logical: i64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct TsoRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(uint32, tag = "2")]
    pub(crate) count: u32,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct TsoResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint32, tag = "2")]
    pub(crate) count: u32,
    #[prost(message, tag = "3")]
    pub(crate) timestamp: Option<Timestamp>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetRegionRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) region_key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetRegionByIDRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) region_id: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetRegionResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, tag = "2")]
    pub(crate) region: Option<super::metapb::Region>,
    #[prost(message, tag = "3")]
    pub(crate) leader: Option<super::metapb::Peer>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Region {
    #[prost(message, tag = "1")]
    pub(crate) region: Option<super::metapb::Region>,
    #[prost(message, tag = "2")]
    pub(crate) leader: Option<super::metapb::Peer>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct QueryRegionRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) ids: Vec<u64>,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub(crate) keys: Vec<bytes::Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub(crate) prev_keys: Vec<bytes::Bytes>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct QueryRegionResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) key_id_map: Vec<u64>,
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) prev_key_id_map: Vec<u64>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) regions_by_id: Vec<RegionById>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RegionById {
    #[prost(uint64, tag = "1")]
    pub(crate) key: u64,
    #[prost(message, tag = "2")]
    pub(crate) value: Option<Region>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ScanRegionsRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(int32, tag = "3")]
    pub(crate) limit: i32,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) end_key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ScanRegionsResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) region_metas: Vec<super::metapb::Region>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) leaders: Vec<super::metapb::Peer>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) regions: Vec<Region>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct SplitRegionsRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) split_keys: Vec<bytes::Bytes>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct SplitRegionsResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) finished_percentage: u64,
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) regions_id: Vec<u64>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ScatterRegionRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ScatterRegionResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) finished_percentage: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetOperatorRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) region_id: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetOperatorResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) region_id: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetStoreRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) store_id: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetStoreResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, tag = "2")]
    pub(crate) store: Option<super::metapb::Store>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetAllStoresRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(bool, tag = "2")]
    pub(crate) exclude_tombstone_stores: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetAllStoresResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) stores: Vec<super::metapb::Store>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct IsBootstrappedRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct IsBootstrappedResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(bool, tag = "2")]
    pub(crate) bootstrapped: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct BootstrapRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct BootstrapResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct AllocIDRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(uint32, tag = "2")]
    pub(crate) count: u32,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct AllocIDResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) id: u64,
    #[prost(uint32, tag = "3")]
    pub(crate) count: u32,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetGCSafePointRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetGCSafePointResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) safe_point: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct UpdateServiceGCSafePointRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) service_id: bytes::Bytes,
    #[prost(int64, tag = "3")]
    pub(crate) TTL: i64,
    #[prost(uint64, tag = "4")]
    pub(crate) safe_point: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct UpdateServiceGCSafePointResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    pub(crate) min_safe_point: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct UpdateGCSafePointRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) safe_point: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct UpdateGCSafePointResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) new_safe_point: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct KeyspaceScope {
    #[prost(uint32, tag = "1")]
    pub(crate) keyspace_id: u32,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetGCStateRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(message, tag = "2")]
    pub(crate) keyspace_scope: Option<KeyspaceScope>,
    #[prost(bool, tag = "3")]
    pub(crate) exclude_gc_barriers: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GCState {
    #[prost(uint64, tag = "3")]
    pub(crate) txn_safe_point: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) gc_safe_point: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetGCStateResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, tag = "2")]
    pub(crate) gc_state: Option<GCState>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct AdvanceSafePointRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(message, tag = "2")]
    pub(crate) keyspace_scope: Option<KeyspaceScope>,
    #[prost(uint64, tag = "3")]
    pub(crate) target: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct AdvanceSafePointResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "2")]
    pub(crate) old_safe_point: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) new_safe_point: u64,
    #[prost(string, tag = "4")]
    pub(crate) blocker_description: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct SetGCBarrierRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(message, tag = "2")]
    pub(crate) keyspace_scope: Option<KeyspaceScope>,
    #[prost(string, tag = "3")]
    pub(crate) barrier_id: String,
    #[prost(uint64, tag = "4")]
    pub(crate) barrier_ts: u64,
    #[prost(int64, tag = "5")]
    pub(crate) ttl_seconds: i64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GCBarrierInfo {
    #[prost(string, tag = "1")]
    pub(crate) barrier_id: String,
    #[prost(uint64, tag = "2")]
    pub(crate) barrier_ts: u64,
    #[prost(int64, tag = "3")]
    pub(crate) ttl_seconds: i64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct SetGCBarrierResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(message, tag = "2")]
    pub(crate) new_barrier_info: Option<GCBarrierInfo>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct DeleteGCBarrierRequest {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<RequestHeader>,
    #[prost(message, tag = "2")]
    pub(crate) keyspace_scope: Option<KeyspaceScope>,
    #[prost(string, tag = "3")]
    pub(crate) barrier_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct DeleteGCBarrierResponse {
    #[prost(message, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
}
