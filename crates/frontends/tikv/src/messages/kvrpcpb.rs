// Generated from kvrpcpb.proto by scripts/grpc-messages.

pub(crate) mod IsolationLevel {
    pub(crate) const SI: i32 = 0;
    pub(crate) const RC: i32 = 1;
    pub(crate) const RCCheckTS: i32 = 2;
}

pub(crate) mod APIVersion {
    pub(crate) const V1: i32 = 0;
    pub(crate) const V1TTL: i32 = 1;
    pub(crate) const V2: i32 = 2;
}

pub(crate) mod Op {
    pub(crate) const Put: i32 = 0;
    pub(crate) const Del: i32 = 1;
    pub(crate) const Lock: i32 = 2;
    pub(crate) const Rollback: i32 = 3;
    pub(crate) const Insert: i32 = 4;
    pub(crate) const PessimisticLock: i32 = 5;
    pub(crate) const CheckNotExists: i32 = 6;
    pub(crate) const SharedLock: i32 = 7;
    pub(crate) const SharedPessimisticLock: i32 = 8;
}

pub(crate) mod Assertion {
    pub(crate) const None: i32 = 0;
    pub(crate) const Exist: i32 = 1;
    pub(crate) const NotExist: i32 = 2;
}

pub(crate) mod AssertionLevel {
    pub(crate) const Off: i32 = 0;
    pub(crate) const Fast: i32 = 1;
    pub(crate) const Strict: i32 = 2;
}

pub(crate) mod PessimisticAction {
    pub(crate) const SKIP_PESSIMISTIC_CHECK: i32 = 0;
    pub(crate) const DO_PESSIMISTIC_CHECK: i32 = 1;
    pub(crate) const DO_CONSTRAINT_CHECK: i32 = 2;
}

pub(crate) mod Action {
    pub(crate) const NoAction: i32 = 0;
    pub(crate) const TTLExpireRollback: i32 = 1;
    pub(crate) const LockNotExistRollback: i32 = 2;
    pub(crate) const MinCommitTSPushed: i32 = 3;
    pub(crate) const TTLExpirePessimisticRollback: i32 = 4;
    pub(crate) const LockNotExistDoNothing: i32 = 5;
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Context {
    #[prost(uint64, tag = "1")]
    pub(crate) region_id: u64,
    #[prost(message, tag = "2")]
    pub(crate) region_epoch: Option<super::metapb::RegionEpoch>,
    #[prost(message, tag = "3")]
    pub(crate) peer: Option<super::metapb::Peer>,
    #[prost(int32, tag = "7")]
    pub(crate) isolation_level: i32,
    #[prost(bool, tag = "12")]
    pub(crate) replica_read: bool,
    #[prost(uint64, repeated, tag = "13")]
    pub(crate) resolved_locks: Vec<u64>,
    #[prost(uint64, tag = "14")]
    pub(crate) max_execution_duration_ms: u64,
    #[prost(bool, tag = "17")]
    pub(crate) stale_read: bool,
    #[prost(int32, tag = "21")]
    pub(crate) api_version: i32,
    #[prost(uint64, repeated, tag = "22")]
    pub(crate) committed_locks: Vec<u64>,
    #[prost(uint64, tag = "35")]
    pub(crate) cluster_id: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct KvPair {
    #[prost(message, tag = "1")]
    pub(crate) error: Option<Box<KeyError>>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) value: bytes::Bytes,
    #[prost(uint64, tag = "4")]
    pub(crate) commit_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct KeyRange {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) end_key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawGetRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: bytes::Bytes,
    #[prost(string, tag = "3")]
    pub(crate) cf: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawGetResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) value: bytes::Bytes,
    #[prost(bool, tag = "4")]
    pub(crate) not_found: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawBatchGetRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) keys: Vec<bytes::Bytes>,
    #[prost(string, tag = "3")]
    pub(crate) cf: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawBatchGetResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) pairs: Vec<KvPair>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawPutRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) value: bytes::Bytes,
    #[prost(string, tag = "4")]
    pub(crate) cf: String,
    #[prost(uint64, tag = "5")]
    pub(crate) ttl: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawPutResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawBatchPutRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) pairs: Vec<KvPair>,
    #[prost(string, tag = "3")]
    pub(crate) cf: String,
    #[prost(uint64, tag = "4")]
    pub(crate) ttl: u64,
    #[prost(uint64, repeated, tag = "6")]
    pub(crate) ttls: Vec<u64>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawBatchPutResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawDeleteRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: bytes::Bytes,
    #[prost(string, tag = "3")]
    pub(crate) cf: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawDeleteResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawBatchDeleteRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) keys: Vec<bytes::Bytes>,
    #[prost(string, tag = "3")]
    pub(crate) cf: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawBatchDeleteResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawDeleteRangeRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) end_key: bytes::Bytes,
    #[prost(string, tag = "4")]
    pub(crate) cf: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawDeleteRangeResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawScanRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(uint32, tag = "3")]
    pub(crate) limit: u32,
    #[prost(bool, tag = "4")]
    pub(crate) key_only: bool,
    #[prost(string, tag = "5")]
    pub(crate) cf: String,
    #[prost(bool, tag = "6")]
    pub(crate) reverse: bool,
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) end_key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawScanResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) kvs: Vec<KvPair>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawBatchScanRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) ranges: Vec<KeyRange>,
    #[prost(uint32, tag = "3")]
    pub(crate) each_limit: u32,
    #[prost(bool, tag = "4")]
    pub(crate) key_only: bool,
    #[prost(string, tag = "5")]
    pub(crate) cf: String,
    #[prost(bool, tag = "6")]
    pub(crate) reverse: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawBatchScanResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) kvs: Vec<KvPair>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawCASRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) value: bytes::Bytes,
    #[prost(bool, tag = "4")]
    pub(crate) previous_not_exist: bool,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) previous_value: bytes::Bytes,
    #[prost(string, tag = "6")]
    pub(crate) cf: String,
    #[prost(uint64, tag = "7")]
    pub(crate) ttl: u64,
    #[prost(bool, tag = "8")]
    pub(crate) delete: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct RawCASResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
    #[prost(bool, tag = "3")]
    pub(crate) succeed: bool,
    #[prost(bool, tag = "4")]
    pub(crate) previous_not_exist: bool,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) previous_value: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct KeyError {
    #[prost(message, tag = "1")]
    pub(crate) locked: Option<LockInfo>,
    #[prost(string, tag = "2")]
    pub(crate) retryable: String,
    #[prost(string, tag = "3")]
    pub(crate) abort: String,
    #[prost(message, tag = "4")]
    pub(crate) conflict: Option<WriteConflict>,
    #[prost(message, tag = "5")]
    pub(crate) already_exist: Option<AlreadyExist>,
    #[prost(message, tag = "6")]
    pub(crate) deadlock: Option<Deadlock>,
    #[prost(message, tag = "7")]
    pub(crate) commit_ts_expired: Option<CommitTsExpired>,
    #[prost(message, tag = "8")]
    pub(crate) txn_not_found: Option<TxnNotFound>,
    #[prost(message, tag = "10")]
    pub(crate) assertion_failed: Option<AssertionFailed>,
    #[prost(message, tag = "11")]
    pub(crate) primary_mismatch: Option<PrimaryMismatch>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct Deadlock {
    #[prost(uint64, tag = "1")]
    pub(crate) lock_ts: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) lock_key: bytes::Bytes,
    #[prost(uint64, tag = "3")]
    pub(crate) deadlock_key_hash: u64,
    #[prost(message, repeated, tag = "4")]
    pub(crate) wait_chain: Vec<WaitForEntry>,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) deadlock_key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct WaitForEntry {
    #[prost(uint64, tag = "1")]
    pub(crate) txn: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) wait_for_txn: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) key_hash: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CommitTsExpired {
    #[prost(uint64, tag = "1")]
    pub(crate) start_ts: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) attempted_commit_ts: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) key: bytes::Bytes,
    #[prost(uint64, tag = "4")]
    pub(crate) min_commit_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct AssertionFailed {
    #[prost(uint64, tag = "1")]
    pub(crate) start_ts: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: bytes::Bytes,
    #[prost(int32, tag = "3")]
    pub(crate) assertion: i32,
    #[prost(uint64, tag = "4")]
    pub(crate) existing_start_ts: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) existing_commit_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct LockInfo {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) primary_lock: bytes::Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) lock_version: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) key: bytes::Bytes,
    #[prost(uint64, tag = "4")]
    pub(crate) lock_ttl: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) txn_size: u64,
    #[prost(int32, tag = "6")]
    pub(crate) lock_type: i32,
    #[prost(uint64, tag = "7")]
    pub(crate) lock_for_update_ts: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) min_commit_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct WriteConflict {
    #[prost(uint64, tag = "1")]
    pub(crate) start_ts: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) conflict_ts: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) primary: bytes::Bytes,
    #[prost(uint64, tag = "5")]
    pub(crate) conflict_commit_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct AlreadyExist {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct PrimaryMismatch {
    #[prost(message, tag = "1")]
    pub(crate) lock_info: Option<LockInfo>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct TxnNotFound {
    #[prost(uint64, tag = "1")]
    pub(crate) start_ts: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) primary_key: bytes::Bytes,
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
    #[prost(int32, tag = "4")]
    pub(crate) assertion: i32,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: bytes::Bytes,
    #[prost(uint64, tag = "3")]
    pub(crate) version: u64,
    #[prost(bool, tag = "4")]
    pub(crate) need_commit_ts: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct GetResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "2")]
    pub(crate) error: Option<Box<KeyError>>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) value: bytes::Bytes,
    #[prost(bool, tag = "4")]
    pub(crate) not_found: bool,
    #[prost(uint64, tag = "7")]
    pub(crate) commit_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct BatchGetRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) keys: Vec<bytes::Bytes>,
    #[prost(uint64, tag = "3")]
    pub(crate) version: u64,
    #[prost(bool, tag = "4")]
    pub(crate) need_commit_ts: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct BatchGetResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) pairs: Vec<KvPair>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ScanRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(uint32, tag = "3")]
    pub(crate) limit: u32,
    #[prost(uint64, tag = "4")]
    pub(crate) version: u64,
    #[prost(bool, tag = "5")]
    pub(crate) key_only: bool,
    #[prost(bool, tag = "6")]
    pub(crate) reverse: bool,
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) end_key: bytes::Bytes,
    #[prost(uint32, tag = "8")]
    pub(crate) sample_step: u32,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ScanResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) pairs: Vec<KvPair>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct PrewriteRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) mutations: Vec<Mutation>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) primary_lock: bytes::Bytes,
    #[prost(uint64, tag = "4")]
    pub(crate) start_version: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) lock_ttl: u64,
    #[prost(int32, repeated, tag = "7")]
    pub(crate) pessimistic_actions: Vec<i32>,
    #[prost(uint64, tag = "8")]
    pub(crate) txn_size: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) for_update_ts: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) min_commit_ts: u64,
    #[prost(bool, tag = "11")]
    pub(crate) use_async_commit: bool,
    #[prost(bool, tag = "13")]
    pub(crate) try_one_pc: bool,
    #[prost(uint64, tag = "14")]
    pub(crate) max_commit_ts: u64,
    #[prost(int32, tag = "15")]
    pub(crate) assertion_level: i32,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct PrewriteResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) errors: Vec<KeyError>,
    #[prost(uint64, tag = "3")]
    pub(crate) min_commit_ts: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) one_pc_commit_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CommitRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(uint64, tag = "2")]
    pub(crate) start_version: u64,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(crate) keys: Vec<bytes::Bytes>,
    #[prost(uint64, tag = "4")]
    pub(crate) commit_version: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CommitResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "2")]
    pub(crate) error: Option<Box<KeyError>>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct BatchRollbackRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(uint64, tag = "2")]
    pub(crate) start_version: u64,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(crate) keys: Vec<bytes::Bytes>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct BatchRollbackResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "2")]
    pub(crate) error: Option<Box<KeyError>>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CheckTxnStatusRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) primary_key: bytes::Bytes,
    #[prost(uint64, tag = "3")]
    pub(crate) lock_ts: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) caller_start_ts: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) current_ts: u64,
    #[prost(bool, tag = "6")]
    pub(crate) rollback_if_not_exist: bool,
    #[prost(bool, tag = "8")]
    pub(crate) resolving_pessimistic_lock: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CheckTxnStatusResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "2")]
    pub(crate) error: Option<Box<KeyError>>,
    #[prost(uint64, tag = "3")]
    pub(crate) lock_ttl: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) commit_version: u64,
    #[prost(int32, tag = "5")]
    pub(crate) action: i32,
    #[prost(message, tag = "6")]
    pub(crate) lock_info: Option<LockInfo>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CleanupRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) key: bytes::Bytes,
    #[prost(uint64, tag = "3")]
    pub(crate) start_version: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) current_ts: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct CleanupResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "2")]
    pub(crate) error: Option<Box<KeyError>>,
    #[prost(uint64, tag = "3")]
    pub(crate) commit_version: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct TxnInfo {
    #[prost(uint64, tag = "1")]
    pub(crate) txn: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) status: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ResolveLockRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(uint64, tag = "2")]
    pub(crate) start_version: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) commit_version: u64,
    #[prost(message, repeated, tag = "4")]
    pub(crate) txn_infos: Vec<TxnInfo>,
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub(crate) keys: Vec<bytes::Bytes>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ResolveLockResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "2")]
    pub(crate) error: Option<Box<KeyError>>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ScanLockRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(uint64, tag = "2")]
    pub(crate) max_version: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(uint32, tag = "4")]
    pub(crate) limit: u32,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) end_key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct ScanLockResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "2")]
    pub(crate) error: Option<Box<KeyError>>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) locks: Vec<LockInfo>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct PessimisticLockRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) mutations: Vec<Mutation>,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) primary_lock: bytes::Bytes,
    #[prost(uint64, tag = "4")]
    pub(crate) start_version: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) lock_ttl: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) for_update_ts: u64,
    #[prost(int64, tag = "8")]
    pub(crate) wait_timeout: i64,
    #[prost(bool, tag = "10")]
    pub(crate) return_values: bool,
    #[prost(bool, tag = "12")]
    pub(crate) check_existence: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct PessimisticLockResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) errors: Vec<KeyError>,
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub(crate) values: Vec<bytes::Bytes>,
    #[prost(bool, repeated, tag = "6")]
    pub(crate) not_founds: Vec<bool>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct PessimisticRollbackRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(uint64, tag = "2")]
    pub(crate) start_version: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) for_update_ts: u64,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub(crate) keys: Vec<bytes::Bytes>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct PessimisticRollbackResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) errors: Vec<KeyError>,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct TxnHeartBeatRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) primary_lock: bytes::Bytes,
    #[prost(uint64, tag = "3")]
    pub(crate) start_version: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) advise_lock_ttl: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct TxnHeartBeatResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "2")]
    pub(crate) error: Option<Box<KeyError>>,
    #[prost(uint64, tag = "3")]
    pub(crate) lock_ttl: u64,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct DeleteRangeRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) end_key: bytes::Bytes,
    #[prost(bool, tag = "4")]
    pub(crate) notify_only: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct DeleteRangeResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct UnsafeDestroyRangeRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) start_key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) end_key: bytes::Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct UnsafeDestroyRangeResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct SplitRegionRequest {
    #[prost(message, tag = "1")]
    pub(crate) context: Option<Context>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) split_key: bytes::Bytes,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(crate) split_keys: Vec<bytes::Bytes>,
    #[prost(bool, tag = "4")]
    pub(crate) is_raw_kv: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(crate) struct SplitRegionResponse {
    #[prost(message, tag = "1")]
    pub(crate) region_error: Option<Box<super::errorpb::Error>>,
    #[prost(message, tag = "2")]
    pub(crate) left: Option<super::metapb::Region>,
    #[prost(message, tag = "3")]
    pub(crate) right: Option<super::metapb::Region>,
    #[prost(message, repeated, tag = "4")]
    pub(crate) regions: Vec<super::metapb::Region>,
    #[prost(message, repeated, tag = "100")]
    pub(crate) errors: Vec<KeyError>,
}
