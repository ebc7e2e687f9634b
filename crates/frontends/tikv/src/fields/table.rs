//! The verdict on every field of every request that Quorate serves, and on the headers.
//!
//! The fields are those of TiKV's kvproto of August 2026, and of TinyKV. Where TinyKV numbers a message like TiKV, it
//! has a subset of TiKV's fields. `docs/internals/grpc-fields.md` is generated from this file.
//!
//! A served field needs a case in `crates/quorate/tests/grpc/fields.py`, in which it changes the result.

use super::Handling::{ClusterId, Harmless, Nested, Numbers, Only, Refused, Served};
use super::{Checked, Fields, Handling, Row};
use crate::messages::{coprocessor, etcdserverpb, health, kvrpcpb, meta_storagepb, metapb, pdpb, tinykvpb};

/// This message is not generated, because the calls in it stay encoded. Each is checked when it runs.
mod tikvpb {
    pub(super) use crate::batch::Requests as BatchCommandsRequest;
}

macro_rules! table {
    ($($package:ident.$message:ident { $($($number:literal $name:ident),+: $verdict:expr;)* })*) => {
        $(impl Checked for $package::$message {
            const FIELDS: &'static Fields = &Fields {
                message: concat!(stringify!($package), ".", stringify!($message)),
                rows: &[$(Row { fields: &[$(($number, stringify!($name))),+], verdict: $verdict }),*],
            };
        })*

        #[cfg(test)]
        pub(super) const MESSAGES: &[&Fields] = &[$($package::$message::FIELDS),*];
    };
}

const CONTEXT: Handling = Nested(kvrpcpb::Context::FIELDS);
const HEADER: Handling = Nested(pdpb::RequestHeader::FIELDS);
const SCOPE: Handling = Nested(pdpb::KeyspaceScope::FIELDS);
const ATOMIC: Handling = Harmless("every raw write is ordered with compare-and-swap");
const BUCKETS: Handling = Harmless("regions have no buckets");
const EMPTY: Handling = Harmless("the answer is always empty");
const TRACING: Handling = Harmless("only for tracing and statistics");
const TTL: Handling = Only(&[0], "raw keys cannot have a TTL");
const TXN_FILE: Handling = Refused("file-based transactions are not supported");
const KEYSPACES: &str = "keyspaces (API versions 2 and 3) are not supported";
const FAIR_LOCKING: &str = "fair locking is not supported";

#[rustfmt::skip]
pub(super) const HEADERS: &[(&[&str], Handling)] = &[
    (&["grpc-encoding", "grpc-timeout", "tikv-forwarded-host", "user-agent"], Served),
    (&["content-length", "content-type", "te"], Harmless("only for HTTP")),
    (&["accept-encoding", "grpc-accept-encoding"], Harmless("responses are not compressed")),
    (&["pd-allow-follower-handle", "pd-forwarded-host", "hasleader"], Harmless("every node answers as the leader of PD")),
    (&["client-api-version", "grpc-previous-rpc-attempts", "grpc-tags-bin", "grpc-trace-bin", "tikv-batch-conn-index"], TRACING),
];

table! {
    kvrpcpb.Context {
        1 region_id, 12 replica_read, 17 stale_read: Served;
        13 resolved_locks, 22 committed_locks: Numbers;
        2 region_epoch: Nested(metapb::RegionEpoch::FIELDS);
        3 peer: Nested(metapb::Peer::FIELDS);
        35 cluster_id: ClusterId;
        21 api_version: Only(&[0, 1], KEYSPACES);
        7 isolation_level: Only(&[0, 1], "the isolation level RCCheckTS is not supported");
        38 keyspace_identity: Refused(KEYSPACES);
        31 keyspace_name, 32 keyspace_id: Harmless("they mean something only with API version 2");
        5 term, 15 applied_index: Harmless("every read is confirmed by the current leader");
        9 sync_log: Harmless("every write is synced");
        14 max_execution_duration_ms: Harmless("twice the node's `request_timeout_ms` limits a call");
        19 disk_full_opt: Harmless("the node decides which writes a full disk admits");
        20 is_retry_request: Harmless("a repeated call gets the same checks as the first");
        33 buckets_version: BUCKETS;
        6 priority, 8 not_fill_cache, 16 task_id, 27 busy_threshold_ms, 28 resource_control_context:
            Harmless("hints for scheduling and caching");
        10 record_time_stat, 11 record_scan_stat, 18 resource_group_tag, 23 trace_context, 24 request_source,
        25 txn_source, 29 request_origin, 34 source_stmt, 36 trace_id, 37 trace_control_flags: TRACING;
    }
    metapb.RegionEpoch {
        2 version: Served;
        1 conf_ver: Harmless("a membership change does not change a region's keys");
    }
    metapb.Peer {
        2 store_id: Served;
        1 id, 3 role, 4 is_witness: Harmless("a store has one replica of a region");
    }
    kvrpcpb.KeyRange { 1 start_key, 2 end_key: Served; }
    kvrpcpb.KvPair {
        2 key, 3 value: Served;
        4 commit_ts: Harmless("it means something only in a response");
        1 error: Refused("only a response can have an error");
    }

    tikvpb.BatchCommandsRequest { 1 requests: Served; 2 request_ids: Numbers; 3 client_send_time_ns: TRACING; }

    kvrpcpb.RawGetRequest { 1 context: CONTEXT; 2 key, 3 cf: Served; }
    kvrpcpb.RawBatchGetRequest { 1 context: CONTEXT; 2 keys, 3 cf: Served; }
    kvrpcpb.RawPutRequest { 1 context: CONTEXT; 2 key, 3 value, 4 cf: Served; 5 ttl: TTL; 6 for_cas: ATOMIC; }
    kvrpcpb.RawBatchPutRequest {
        1 context: CONTEXT;
        2 pairs: Nested(kvrpcpb::KvPair::FIELDS);
        3 cf: Served;
        4 ttl, 6 ttls: TTL;
        5 for_cas: ATOMIC;
    }
    kvrpcpb.RawDeleteRequest { 1 context: CONTEXT; 2 key, 3 cf: Served; 4 for_cas: ATOMIC; }
    kvrpcpb.RawBatchDeleteRequest { 1 context: CONTEXT; 2 keys, 3 cf: Served; 4 for_cas: ATOMIC; }
    kvrpcpb.RawDeleteRangeRequest { 1 context: CONTEXT; 2 start_key, 3 end_key, 4 cf: Served; }
    kvrpcpb.RawScanRequest { 1 context: CONTEXT; 2 start_key, 3 limit, 4 key_only, 5 cf, 6 reverse, 7 end_key: Served; }
    kvrpcpb.RawBatchScanRequest {
        1 context: CONTEXT;
        2 ranges: Nested(kvrpcpb::KeyRange::FIELDS);
        3 each_limit, 4 key_only, 5 cf, 6 reverse: Served;
    }
    kvrpcpb.RawCASRequest {
        1 context: CONTEXT;
        2 key, 3 value, 4 previous_not_exist, 5 previous_value, 6 cf, 8 delete: Served;
        7 ttl: TTL;
    }

    kvrpcpb.GetRequest { 1 context: CONTEXT; 2 key, 3 version, 4 need_commit_ts: Served; }
    kvrpcpb.BatchGetRequest { 1 context: CONTEXT; 2 keys, 3 version, 4 need_commit_ts: Served; }
    kvrpcpb.ScanRequest {
        1 context: CONTEXT;
        2 start_key, 3 limit, 4 version, 5 key_only, 6 reverse, 7 end_key, 8 sample_step: Served;
    }
    kvrpcpb.Mutation {
        2 key, 3 value: Served;
        1 op: Only(&[0, 1, 2, 3, 4, 5, 6], "shared locks are not supported");
        4 assertion: Only(&[0, 1, 2], "this assertion is unknown");
    }
    kvrpcpb.PrewriteRequest {
        1 context: CONTEXT;
        2 mutations: Nested(kvrpcpb::Mutation::FIELDS);
        3 primary_lock, 4 start_version, 5 lock_ttl, 8 txn_size, 9 for_update_ts, 10 min_commit_ts,
        11 use_async_commit, 13 try_one_pc, 14 max_commit_ts: Served;
        7 pessimistic_actions: Only(&[0, 1, 2], "this pessimistic action is unknown");
        15 assertion_level: Only(&[0, 1, 2], "this assertion level is unknown");
        6 skip_constraint_check: Harmless("conflicts are always checked");
        12 secondaries: Harmless("the response declines async commit");
        16 for_update_ts_constraints: Refused(FAIR_LOCKING);
        100 txn_file_chunks: TXN_FILE;
    }
    kvrpcpb.CommitRequest {
        1 context: CONTEXT;
        2 start_version, 3 keys, 4 commit_version: Served;
        6 commit_role, 7 primary_key, 8 use_async_commit: Harmless("only for diagnosing a failed commit");
        100 is_txn_file: TXN_FILE;
    }
    kvrpcpb.BatchRollbackRequest { 1 context: CONTEXT; 2 start_version, 3 keys: Served; 100 is_txn_file: TXN_FILE; }
    kvrpcpb.CheckTxnStatusRequest {
        1 context: CONTEXT;
        2 primary_key, 3 lock_ts, 4 caller_start_ts, 5 current_ts, 6 rollback_if_not_exist,
        8 resolving_pessimistic_lock: Served;
        7 force_sync_commit: Harmless("there is no async commit");
        9 verify_is_primary: Harmless("the primary key is always verified");
        100 is_txn_file: TXN_FILE;
    }
    kvrpcpb.CleanupRequest { 1 context: CONTEXT; 2 key, 3 start_version, 4 current_ts: Served; }
    coprocessor.KeyRange { 1 start, 2 end: Served; }
    coprocessor.Request {
        1 context: CONTEXT;
        2 tp, 3 data, 7 start_ts: Served;
        4 ranges: Nested(coprocessor::KeyRange::FIELDS);
    }
    kvrpcpb.TxnInfo { 1 txn, 2 status: Served; 100 is_txn_file: TXN_FILE; }
    kvrpcpb.ResolveLockRequest {
        1 context: CONTEXT;
        2 start_version, 3 commit_version, 5 keys: Served;
        4 txn_infos: Nested(kvrpcpb::TxnInfo::FIELDS);
        6 is_async: Harmless("the response comes when the locks are resolved");
        100 is_txn_file: TXN_FILE;
    }
    kvrpcpb.ScanLockRequest { 1 context: CONTEXT; 2 max_version, 3 start_key, 4 limit, 5 end_key: Served; }
    kvrpcpb.PessimisticLockRequest {
        1 context: CONTEXT;
        2 mutations: Nested(kvrpcpb::Mutation::FIELDS);
        3 primary_lock, 4 start_version, 5 lock_ttl, 6 for_update_ts, 8 wait_timeout, 10 return_values,
        12 check_existence: Served;
        11 min_commit_ts: Harmless("readers pass a pessimistic lock without pushing it");
        7 is_first_lock: Harmless("only saves a search for deadlocks");
        9 force: Refused("forced locks are not supported");
        13 lock_only_if_exists: Refused("locking only existing keys is not supported");
        14 wake_up_mode: Refused(FAIR_LOCKING);
    }
    kvrpcpb.PessimisticRollbackRequest { 1 context: CONTEXT; 2 start_version, 3 for_update_ts, 4 keys: Served; }
    kvrpcpb.TxnHeartBeatRequest {
        1 context: CONTEXT;
        2 primary_lock, 3 start_version, 4 advise_lock_ttl: Served;
        5 min_commit_ts: Harmless("readers push the commit timestamp themselves");
        100 is_txn_file: TXN_FILE;
    }
    kvrpcpb.DeleteRangeRequest { 1 context: CONTEXT; 2 start_key, 3 end_key, 4 notify_only: Served; }
    kvrpcpb.UnsafeDestroyRangeRequest { 1 context: CONTEXT; 2 start_key, 3 end_key: Served; }
    kvrpcpb.SplitRegionRequest { 1 context: CONTEXT; 2 split_key, 3 split_keys, 4 is_raw_kv: Served; }

    tinykvpb.RawScanRequest { 1 context: CONTEXT; 2 start_key, 3 limit, 4 cf: Served; }
    tinykvpb.Mutation { 1 op, 2 key, 3 value: Served; }
    tinykvpb.PrewriteRequest {
        1 context: CONTEXT;
        2 mutations: Nested(tinykvpb::Mutation::FIELDS);
        3 primary_lock, 4 start_version, 5 lock_ttl: Served;
    }
    tinykvpb.CheckTxnStatusRequest { 1 context: CONTEXT; 2 primary_key, 3 lock_ts, 4 current_ts: Served; }

    pdpb.RequestHeader { 1 cluster_id: Served; 2 sender_id, 3 caller_id, 4 caller_component: TRACING; }
    pdpb.GetMembersRequest { 1 header: Harmless("clients learn the cluster's id from this call"); }
    pdpb.TsoRequest { 1 header: HEADER; 2 count: Served; 3 dc_location: Harmless("all timestamps are global"); }
    pdpb.GetRegionRequest { 1 header: HEADER; 2 region_key: Served; 3 need_buckets: BUCKETS; }
    pdpb.GetRegionByIDRequest { 1 header: HEADER; 2 region_id: Served; 3 need_buckets: BUCKETS; }
    pdpb.QueryRegionRequest { 1 header: HEADER; 3 ids: Numbers; 4 keys, 5 prev_keys: Served; 2 need_buckets: BUCKETS; }
    pdpb.ScanRegionsRequest { 1 header: HEADER; 2 start_key, 3 limit, 4 end_key: Served; }
    pdpb.SplitRegionsRequest {
        1 header: HEADER;
        2 split_keys: Served;
        3 retry_limit: Harmless("a split is repeated for a fixed time");
    }
    pdpb.ScatterRegionRequest {
        1 header: HEADER;
        2 region_id, 3 region, 4 leader, 5 group, 6 regions_id, 7 retry_limit, 8 skip_store_limit:
            Harmless("the controller spreads all regions without being asked");
    }
    pdpb.GetOperatorRequest { 1 header: HEADER; 2 region_id: Served; }
    pdpb.GetStoreRequest { 1 header: HEADER; 2 store_id: Served; }
    pdpb.GetAllStoresRequest { 1 header: HEADER; 2 exclude_tombstone_stores: Served; }
    pdpb.IsBootstrappedRequest { 1 header: HEADER; }
    pdpb.BootstrapRequest { 1 header: HEADER; 2 store, 3 region: Harmless("the cluster is always bootstrapped already"); }
    pdpb.AllocIDRequest { 1 header: HEADER; 2 count: Served; }
    pdpb.GetGCSafePointRequest { 1 header: HEADER; }
    pdpb.UpdateGCSafePointRequest { 1 header: HEADER; 2 safe_point: Served; }
    pdpb.UpdateServiceGCSafePointRequest { 1 header: HEADER; 2 service_id, 3 TTL, 4 safe_point: Served; }
    pdpb.KeyspaceScope { 1 keyspace_id: Only(&[u32::MAX as u64], KEYSPACES); 2 keyspace_identity: Refused(KEYSPACES); }
    pdpb.AdvanceSafePointRequest { 1 header: HEADER; 2 keyspace_scope: SCOPE; 3 target: Served; }
    pdpb.SetGCBarrierRequest { 1 header: HEADER; 2 keyspace_scope: SCOPE; 3 barrier_id, 4 barrier_ts, 5 ttl_seconds: Served; }
    pdpb.DeleteGCBarrierRequest { 1 header: HEADER; 2 keyspace_scope: SCOPE; 3 barrier_id: Served; }
    pdpb.GetGCStateRequest {
        1 header: HEADER;
        2 keyspace_scope: SCOPE;
        3 exclude_gc_barriers: Served;
        4 include_global_gc_barriers: Harmless("there are no global barriers");
    }

    meta_storagepb.RequestHeader { 1 cluster_id: ClusterId; 2 source: TRACING; }
    meta_storagepb.GetRequest {
        1 header: Nested(meta_storagepb::RequestHeader::FIELDS);
        2 key, 3 range_end, 4 limit, 5 revision: EMPTY;
    }
    etcdserverpb.RangeRequest {
        1 key: Served;
        2 range_end, 3 limit, 4 revision, 5 sort_order, 6 sort_target, 7 serializable, 8 keys_only, 9 count_only,
        10 min_mod_revision, 11 max_mod_revision, 12 min_create_revision, 13 max_create_revision: EMPTY;
    }
    etcdserverpb.MemberListRequest { 1 linearizable: Harmless("the list is only a source of addresses"); }
    health.HealthCheckRequest { 1 service: Served; }
}
