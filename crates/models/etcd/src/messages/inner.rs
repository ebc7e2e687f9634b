// Generated from inner.proto by scripts/grpc-messages.

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct State {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(int64, tag = "2")]
    pub compacted: i64,
    #[prost(int64, tag = "3")]
    pub swept_revision: i64,
    #[prost(uint32, tag = "4")]
    pub swept_position: u32,
    #[prost(uint64, tag = "5")]
    pub new_events: u64,
    #[prost(uint64, tag = "6")]
    pub bytes: u64,
    #[prost(bool, tag = "7")]
    pub is_restoring: bool,
    #[prost(uint64, tag = "8")]
    pub restore: u64,
    #[prost(bytes = "bytes", tag = "9")]
    pub clear_from: bytes::Bytes,
    #[prost(uint64, tag = "10")]
    pub id: u64,
    #[prost(uint64, tag = "11")]
    pub quota_bytes: u64,
    #[prost(bool, tag = "12")]
    pub is_deleted: bool,
    #[prost(uint64, tag = "13")]
    pub leases: u64,
    #[prost(message, tag = "14")]
    pub import: Option<Import>,
    #[prost(int64, tag = "15")]
    pub replaced_at: i64,
    #[prost(uint64, tag = "16")]
    pub replaced_bytes: u64,
    #[prost(uint64, tag = "17")]
    pub recoveries: u64,
    #[prost(int64, tag = "18")]
    pub recovered_at: i64,
    #[prost(int64, tag = "19")]
    pub overhead_from: i64,
    #[prost(message, tag = "20")]
    pub retention: Option<StoredRetention>,
    #[prost(message, tag = "21")]
    pub cluster_retention: Option<StoredRetention>,
    #[prost(uint64, tag = "22")]
    pub restore_run: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Create {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint64, tag = "2")]
    pub quota_bytes: u64,
    #[prost(bool, tag = "3")]
    pub is_for_restore: bool,
    #[prost(uint64, tag = "4")]
    pub recoveries: u64,
    #[prost(bool, tag = "5")]
    pub counts_overhead: bool,
    #[prost(message, tag = "6")]
    pub cluster_retention: Option<StoredRetention>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Recoveries {
    #[prost(uint64, tag = "1")]
    pub count: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Quota {
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
    #[prost(bool, tag = "2")]
    pub counts_overhead: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StoredRetention {
    #[prost(uint64, tag = "1")]
    pub age_ms: u64,
    #[prost(uint32, tag = "2")]
    pub revisions: u32,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetRetention {
    #[prost(message, tag = "1")]
    pub retention: Option<StoredRetention>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Retain {
    #[prost(uint64, tag = "1")]
    pub now_ms: u64,
    #[prost(message, tag = "2")]
    pub cluster_retention: Option<StoredRetention>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Retained {
    #[prost(message, tag = "1")]
    pub state: Option<State>,
    #[prost(uint64, tag = "2")]
    pub next_ms: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Mark {
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    #[prost(int64, tag = "2")]
    pub revision: i64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Marks {
    #[prost(message, repeated, tag = "1")]
    pub marks: Vec<Mark>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UsageQuery {
    #[prost(bytes = "bytes", tag = "1")]
    pub prefix: bytes::Bytes,
    #[prost(uint32, tag = "2")]
    pub depth: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub cursor: bytes::Bytes,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PrefixUsage {
    #[prost(bytes = "bytes", tag = "1")]
    pub prefix: bytes::Bytes,
    #[prost(uint64, tag = "2")]
    pub keys: u64,
    #[prost(uint64, tag = "3")]
    pub live_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub history_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UsagePage {
    #[prost(message, repeated, tag = "1")]
    pub prefixes: Vec<PrefixUsage>,
    #[prost(bytes = "bytes", tag = "2")]
    pub next: bytes::Bytes,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RangeQuery {
    #[prost(message, tag = "1")]
    pub request: Option<super::etcd::RangeRequest>,
    #[prost(bool, tag = "2")]
    pub skips_count: bool,
    #[prost(bool, tag = "3")]
    pub reads_import: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RangePage {
    #[prost(message, tag = "1")]
    pub response: Option<super::etcd::RangeResponse>,
    #[prost(bool, tag = "2")]
    pub is_cut: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EventsQuery {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: bytes::Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub range_end: bytes::Bytes,
    #[prost(int64, tag = "3")]
    pub revision: i64,
    #[prost(uint32, tag = "4")]
    pub position: u32,
    #[prost(bool, tag = "5")]
    pub prev_kv: bool,
    #[prost(bool, tag = "6")]
    pub follows: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct EventsPage {
    #[prost(message, repeated, tag = "1")]
    pub events: Vec<super::etcd::Event>,
    #[prost(int64, tag = "2")]
    pub next_revision: i64,
    #[prost(uint32, tag = "3")]
    pub next_position: u32,
    #[prost(message, tag = "4")]
    pub state: Option<State>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LeaderTime {
    #[prost(uint64, tag = "1")]
    pub start_us: u64,
    #[prost(uint64, tag = "2")]
    pub now_us: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Lease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    #[prost(uint64, tag = "3")]
    pub used_ms: u64,
    #[prost(message, tag = "4")]
    pub at: Option<LeaderTime>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Renewed {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(uint64, tag = "2")]
    pub at_us: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LeaseCall {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    #[prost(bool, tag = "3")]
    pub lists_keys: bool,
    #[prost(message, tag = "4")]
    pub now: Option<LeaderTime>,
    #[prost(uint64, tag = "5")]
    pub renewed_us: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LeaseStatus {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    #[prost(int64, tag = "3")]
    pub left_ms: i64,
    #[prost(bool, tag = "4")]
    pub has_checkpoint: bool,
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub keys: Vec<bytes::Bytes>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Revoke {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(bool, tag = "2")]
    pub is_limited: bool,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub keys: Vec<bytes::Bytes>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Expire {
    #[prost(message, tag = "1")]
    pub now: Option<LeaderTime>,
    #[prost(message, repeated, tag = "2")]
    pub leases: Vec<Renewed>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LeasesQuery {
    #[prost(uint64, tag = "1")]
    pub from_id: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LeasesPage {
    #[prost(message, repeated, tag = "1")]
    pub leases: Vec<Lease>,
    #[prost(bool, tag = "2")]
    pub has_more: bool,
    #[prost(message, tag = "3")]
    pub state: Option<State>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupPage {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(message, repeated, tag = "2")]
    pub leases: Vec<Lease>,
    #[prost(message, repeated, tag = "3")]
    pub kvs: Vec<super::etcd::KeyValue>,
    #[prost(bool, tag = "4")]
    pub is_first: bool,
    #[prost(bytes = "bytes", tag = "5")]
    pub name: bytes::Bytes,
    #[prost(uint64, tag = "6")]
    pub quota_bytes: u64,
    #[prost(bool, tag = "7")]
    pub is_unfinished: bool,
    #[prost(message, tag = "8")]
    pub retention: Option<StoredRetention>,
    #[prost(uint64, tag = "9")]
    pub run: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RestoreStep {
    #[prost(uint64, tag = "1")]
    pub restore: u64,
    #[prost(bool, tag = "2")]
    pub keeps_revision_short: bool,
    #[prost(uint64, tag = "3")]
    pub run: u64,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Import {
    #[prost(uint64, tag = "1")]
    pub source: u64,
    #[prost(uint64, tag = "2")]
    pub run: u64,
    #[prost(uint64, tag = "3")]
    pub step: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub next_key: bytes::Bytes,
    #[prost(uint32, tag = "5")]
    pub position: u32,
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub prefixes: Vec<bytes::Bytes>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BeginImport {
    #[prost(uint64, tag = "1")]
    pub source: u64,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    #[prost(uint64, tag = "3")]
    pub last_run: u64,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub prefixes: Vec<bytes::Bytes>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ImportStep {
    #[prost(uint64, tag = "1")]
    pub run: u64,
    #[prost(uint64, tag = "2")]
    pub number: u64,
    #[prost(message, tag = "3")]
    pub begin: Option<BeginImport>,
    #[prost(message, repeated, tag = "4")]
    pub kvs: Vec<super::etcd::KeyValue>,
    #[prost(bool, tag = "5")]
    pub ends_copy: bool,
    #[prost(message, repeated, tag = "6")]
    pub events: Vec<super::etcd::Event>,
    #[prost(bool, tag = "7")]
    pub is_cut: bool,
    #[prost(bool, tag = "8")]
    pub clears_leases: bool,
    #[prost(message, repeated, tag = "9")]
    pub leases: Vec<Lease>,
    #[prost(bool, tag = "10")]
    pub ends: bool,
}
