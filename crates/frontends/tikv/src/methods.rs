//! The table of TiKV's and TinyKV's gRPC methods, and routing by path. A handler that returns `()` gives the empty
//! response, which means success.

use bytes::Bytes;
use quorate_api::ordered::Call;
use tonic::Status;

use crate::codec::decode;
use crate::errors::{Error, Refusals};
use crate::fields::{Checked, Fields};
use crate::reply::Reply;
use crate::session::{Pending, Session, Unknown};
use crate::timer::{Ending, Timer};
use crate::{
    coprocessor, delete_range, etcd, health, pessimistic, raw, safe_point, scan, scheduler, split, tinykv,
    txn,
};

pub(crate) enum Route {
    Unary(&'static Method),
    Batch,
    Timestamps,
    Regions,
    HealthWatch,
}

/// A call with one request and one response.
pub(crate) struct Method {
    name: &'static str,
    /// The method's field number in `BatchCommands`; 0 if it has none.
    number: u32,
    /// `None` if the method is refused whatever its request says.
    fields: Option<&'static Fields>,
    refusals: Refusals,
    handler: fn(&Session, Bytes) -> Pending<'_, Result<Reply, Error>>,
}

// A row is: name, field number in `BatchCommands` (0 for none), how the response reports a refusal, and handler. In
// `refused!` the last column is the reason for the client.
macro_rules! methods {
    ($($name:ident, $number:literal, $refusals:ident, $handler:path;)*) => {
        &[$(Method {
            name: stringify!($name),
            number: $number,
            fields: Some(fields_of(&$handler)),
            refusals: Refusals::$refusals,
            handler: |session, request| Box::pin(async move {
                Ok(Reply::from($handler(session, decode(request)?).await?))
            }),
        }),*]
    };
}

macro_rules! refused {
    ($($name:ident, $number:literal, $refusals:ident, $why:expr;)*) => {
        &[$(Method {
            name: stringify!($name),
            number: $number,
            fields: None,
            refusals: Refusals::$refusals,
            handler: |_, _| Box::pin(async { Err(Error::invalid(format!("{} ({})", $why, stringify!($name)))) }),
        }),*]
    };
}

/// The verdicts on the fields of a handler's request.
const fn fields_of<M: Checked, F>(_: &impl Fn(&'static Session, M) -> F) -> &'static Fields {
    M::FIELDS
}

/// The methods that TiKV's and TinyKV's store services share.
static STORE: &[Method] = methods! {
    RawGet, 13, Text, raw::get;
    RawPut, 15, Text, raw::put;
    RawDelete, 17, Text, raw::delete;
    KvGet, 1, Keys, txn::get;
    KvScan, 2, Pairs, scan::txn;
    KvCommit, 4, Keys, txn::commit;
    KvBatchRollback, 8, Keys, txn::rollback;
    KvResolveLock, 10, Keys, txn::resolve;
};

static TINYKV: &[Method] = methods! {
    RawScan, 0, Text, tinykv::raw_scan;
    KvPrewrite, 0, Keys, tinykv::prewrite;
    KvCheckTxnStatus, 0, Status, tinykv::check_status;
    Coprocessor, 0, Coprocessor, coprocessor::call;
};

static TIKV: &[Method] = methods! {
    RawBatchGet, 14, Status, scan::raw_keys;
    RawBatchPut, 16, Text, raw::batch_put;
    RawBatchDelete, 18, Text, raw::batch_delete;
    RawScan, 19, Status, scan::raw;
    RawDeleteRange, 20, Text, delete_range::raw;
    RawBatchScan, 21, Status, scan::raw_ranges;
    RawCompareAndSwap, 0, Text, raw::compare_and_swap;
    KvPrewrite, 3, Keys, txn::prewrite;
    KvCleanup, 6, Keys, txn::cleanup;
    KvBatchGet, 7, Pairs, scan::txn_keys;
    KvScanLock, 9, Keys, scan::locks;
    KvDeleteRange, 12, Text, delete_range::txn;
    KvPessimisticLock, 23, Keys, pessimistic::lock;
    KVPessimisticRollback, 24, Keys, pessimistic::rollback;
    KvCheckTxnStatus, 25, Keys, txn::check_status;
    KvTxnHeartBeat, 26, Keys, txn::heartbeat;
    UnsafeDestroyRange, 0, Text, delete_range::destroy;
    SplitRegion, 0, Region, split::region;
};

const PIPELINED: &str = "pipelined transactions are not supported";
const FLASHBACK: &str = "flashback is not supported";
const INSPECTION: &str = "inspecting versions and lock waits is not supported";

/// Methods of TiKV that are refused inside their response. Clients would take `UNIMPLEMENTED` for an outage of the
/// store, and retry for most of a minute.
static TIKV_REFUSED: &[Method] = refused! {
    RawGetKeyTTL, 0, Text, "raw keys cannot have a TTL";
    RawChecksum, 0, Region, "checksums are not supported";
    Coprocessor, 22, Coprocessor, "the coprocessor of TiDB is not supported";
    RawCoprocessor, 34, Text, "coprocessor plugins are not supported";
    KvImport, 5, Text, "importing is not supported: use transactions";
    KvGC, 11, Keys, "the cluster collects old versions itself: raise the safe point";
    KvCheckSecondaryLocks, 33, Keys, "async commit is not supported";
    KvFlush, 37, Keys, PIPELINED;
    KvBufferBatchGet, 38, Keys, PIPELINED;
    BroadcastTxnStatus, 40, Region, PIPELINED;
    KvFlashbackToVersion, 35, Text, FLASHBACK;
    KvPrepareFlashbackToVersion, 36, Text, FLASHBACK;
    GetHealthFeedback, 39, Region, "stores do not report how slow they are";
    MvccGetByKey, 0, Text, INSPECTION;
    MvccGetByStartTs, 0, Text, INSPECTION;
    GetLockWaitInfo, 0, Text, INSPECTION;
};

/// Methods that clients try unasked, and do without after `UNIMPLEMENTED`. They do not count as unknown.
const OPTIONAL: &[&str] = &[
    "AcquireTokenBuckets",
    "BatchScanRegions",
    "GetClusterInfo",
    "GetStoreSafeTS",
];

/// The methods that TiKV's placement driver and TinyKV's scheduler share.
static SCHEDULER: &[Method] = methods! {
    GetMembers, 0, Status, scheduler::members;
    GetRegion, 0, Status, scheduler::region;
    GetPrevRegion, 0, Status, scheduler::previous_region;
    GetRegionByID, 0, Status, scheduler::region_by_id;
    GetStore, 0, Status, scheduler::store;
    GetAllStores, 0, Status, scheduler::all_stores;
    IsBootstrapped, 0, Status, scheduler::is_bootstrapped;
    Bootstrap, 0, Status, scheduler::bootstrap;
    AllocID, 0, Status, scheduler::allocate_id;
    ScatterRegion, 0, Status, split::scatter;
    GetOperator, 0, Status, split::operator;
    GetGCSafePoint, 0, Status, safe_point::get;
    UpdateGCSafePoint, 0, Status, safe_point::update;
};

static TINYKV_SCHEDULER: &[Method] = methods! {
    ScanRegions, 0, Status, tinykv::scan_regions;
};

static PD: &[Method] = methods! {
    ScanRegions, 0, Status, scheduler::scan_regions_of_pd;
    SplitRegions, 0, Status, split::regions;
    UpdateServiceGCSafePoint, 0, Status, safe_point::update_service;
    GetGCState, 0, Status, safe_point::state;
    AdvanceTxnSafePoint, 0, Status, safe_point::advance;
    AdvanceGCSafePoint, 0, Status, safe_point::advance;
    SetGCBarrier, 0, Status, safe_point::set_barrier;
    DeleteGCBarrier, 0, Status, safe_point::delete_barrier;
};

static ETCD: &[Method] = methods! {
    Range, 0, Status, etcd::range;
    MemberList, 0, Status, etcd::members;
};

static META_STORAGE: &[Method] = methods! {
    Get, 0, Status, etcd::meta_get;
};

static HEALTH: &[Method] = methods! {
    Check, 0, Status, health::check;
};

pub(crate) fn needs_login(path: &str) -> bool {
    !path.starts_with("/grpc.health.v1.Health/")
}

pub(crate) fn route(path: &str) -> Option<Route> {
    let (service, name) = path.rsplit_once('/')?;
    let tables: &[&[Method]] = match (service, name) {
        ("/tikvpb.Tikv", "BatchCommands") => return Some(Route::Batch),
        ("/pdpb.PD" | "/schedulerpb.Scheduler", "Tso") => return Some(Route::Timestamps),
        ("/pdpb.PD", "QueryRegion") => return Some(Route::Regions),
        ("/grpc.health.v1.Health", "Check") => &[HEALTH],
        ("/grpc.health.v1.Health", "Watch") => return Some(Route::HealthWatch),
        ("/tikvpb.Tikv", _) => &[STORE, TIKV, TIKV_REFUSED],
        ("/tinykvpb.TinyKv", _) => &[STORE, TINYKV],
        ("/pdpb.PD", _) => &[SCHEDULER, PD],
        ("/schedulerpb.Scheduler", _) => &[SCHEDULER, TINYKV_SCHEDULER],
        ("/etcdserverpb.KV", "Range") | ("/etcdserverpb.Cluster", "MemberList") => &[ETCD],
        ("/meta_storagepb.MetaStorage", _) => &[META_STORAGE],
        _ => return None,
    };
    tables
        .iter()
        .copied()
        .flatten()
        .find(|method| method.name == name)
        .map(Route::Unary)
}

/// Counts a call that has no route, and returns its status.
pub(crate) fn unimplemented(session: &Session, path: &str) -> Status {
    match OPTIONAL.iter().find(|name| path.rsplit('/').next() == Some(name)) {
        Some(name) => Timer::start(session, name).end(Ending::Refused),
        None => session.node.count_unknown(Unknown::Call, path),
    }
    if path.starts_with("/etcdserverpb.") {
        return Status::unimplemented(format!("{path:.128}: {}", etcd::OTHER_PORT));
    }
    Status::unimplemented(format!("Quorate does not serve {path:.128}"))
}

/// The method with this number in `BatchCommands`. An unknown number is counted.
pub(crate) fn in_batch(session: &Session, number: u32) -> Option<&'static Method> {
    let mut methods = STORE.iter().chain(TIKV).chain(TIKV_REFUSED);
    let method = methods.find(|method| method.number == number);
    if method.is_none() {
        let name = format!("request {number} of BatchCommands");
        session.node.count_unknown(Unknown::Call, &name);
    }
    method
}

impl Method {
    async fn handle(&self, session: &Session, request: Bytes) -> Result<Reply, Error> {
        if let Some(fields) = self.fields {
            fields.check(session, &request)?;
        }
        (self.handler)(session, request).await
    }

    pub(crate) async fn run(&self, session: &Session, request: Bytes) -> Result<Reply, Status> {
        let timer = Timer::start(session, self.name).with_request(self.fields, request.clone());
        let handled = self
            .handle(session, request)
            .await
            .and_then(|response| Ok(response.held(&session.budget)?));
        timer.end(match handled {
            Ok(_) => Ending::Ok,
            Err(Error::Region(_)) => Ending::RegionError,
            Err(Error::Keys(_)) => Ending::Refused,
            Err(Error::Status(_)) => Ending::Failed,
        });
        let mut error = match handled {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        // A region error reveals where regions are, and it may have come before any permission check. `Locate(None)`
        // makes one.
        if matches!(error, Error::Region(_))
            && let Err(failed) = session.node.call(Call::Locate(None)).await
        {
            error = failed.into();
        }
        Reply::encoded(error.response(self.refusals)?).held(&session.budget)
    }
}
