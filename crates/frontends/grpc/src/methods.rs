//! The table of gRPC methods, and routing by path. A handler that returns `()` gives the empty response, which means
//! success.

use bytes::Bytes;
use quorate_api::ordered::Call;
use tonic::Status;

use crate::codec::{decode, encode};
use crate::errors::{Error, Refusals};
use crate::session::{Pending, Session};
use crate::timer::{Ending, Timer};
use crate::{health, pessimistic, raw, scheduler, tinykv, txn};

pub(crate) enum Route {
    Unary(&'static Method),
    Batch,
    Timestamps,
    HealthWatch,
}

/// A call with one request and one response.
pub(crate) struct Method {
    name: &'static str,
    /// The method's field number in `BatchCommands`; 0 if it has none.
    number: u32,
    refusals: Refusals,
    handler: fn(&Session, Bytes) -> Pending<'_, Result<Bytes, Error>>,
}

macro_rules! methods {
    ($($name:ident, $number:literal, $refusals:ident, $handler:path;)*) => {
        &[$(Method {
            name: stringify!($name),
            number: $number,
            refusals: Refusals::$refusals,
            handler: |session, request| Box::pin(async move {
                Ok(encode(&$handler(session, decode(request)?).await?))
            }),
        }),*]
    };
}

/// The methods that TiKV's and TinyKV's store services share.
static STORE: &[Method] = methods! {
    RawGet, 13, Text, raw::get;
    RawPut, 15, Text, raw::put;
    RawDelete, 17, Text, raw::delete;
    KvGet, 1, Keys, txn::get;
    KvScan, 2, Pairs, txn::scan;
    KvCommit, 4, Keys, txn::commit;
    KvBatchRollback, 8, Keys, txn::rollback;
    KvResolveLock, 10, Keys, txn::resolve;
};

static TINYKV: &[Method] = methods! {
    RawScan, 0, Text, tinykv::raw_scan;
    KvPrewrite, 0, Keys, tinykv::prewrite;
    KvCheckTxnStatus, 0, Status, tinykv::check_status;
};

static TIKV: &[Method] = methods! {
    RawBatchGet, 14, Status, raw::batch_get;
    RawBatchPut, 16, Text, raw::batch_put;
    RawBatchDelete, 18, Text, raw::batch_delete;
    RawScan, 19, Status, raw::scan;
    RawDeleteRange, 20, Text, raw::delete_range;
    RawBatchScan, 21, Status, raw::batch_scan;
    RawCompareAndSwap, 0, Text, raw::compare_and_swap;
    KvPrewrite, 3, Keys, txn::prewrite;
    KvCleanup, 6, Keys, txn::cleanup;
    KvBatchGet, 7, Pairs, txn::batch_get;
    KvScanLock, 9, Keys, txn::scan_locks;
    KvDeleteRange, 12, Text, txn::delete_range;
    KvPessimisticLock, 23, Keys, pessimistic::lock;
    KVPessimisticRollback, 24, Keys, pessimistic::rollback;
    KvCheckTxnStatus, 25, Keys, txn::check_status;
    KvTxnHeartBeat, 26, Keys, txn::heartbeat;
};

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
};

static TINYKV_SCHEDULER: &[Method] = methods! {
    ScanRegions, 0, Status, tinykv::scan_regions;
};

static PD: &[Method] = methods! {
    ScanRegions, 0, Status, scheduler::scan_regions;
    GetGCSafePoint, 0, Status, scheduler::safe_point;
    UpdateGCSafePoint, 0, Status, scheduler::set_safe_point;
    UpdateServiceGCSafePoint, 0, Status, scheduler::hold_safe_point;
};

static ETCD: &[Method] = methods! {
    Range, 0, Status, scheduler::etcd_range;
    MemberList, 0, Status, scheduler::etcd_members;
};

static HEALTH: &[Method] = methods! {
    Check, 0, Status, health::check;
};

pub(crate) fn needs_login(path: &str) -> bool {
    !path.starts_with("/grpc.health.v1.Health/")
}

pub(crate) fn route(path: &str) -> Option<Route> {
    let (service, name) = path.rsplit_once('/')?;
    let tables = match (service, name) {
        ("/tikvpb.Tikv", "BatchCommands") => return Some(Route::Batch),
        ("/pdpb.PD" | "/schedulerpb.Scheduler", "Tso") => return Some(Route::Timestamps),
        ("/grpc.health.v1.Health", "Check") => [HEALTH, &[]],
        ("/grpc.health.v1.Health", "Watch") => return Some(Route::HealthWatch),
        ("/tikvpb.Tikv", _) => [STORE, TIKV],
        ("/tinykvpb.TinyKv", _) => [STORE, TINYKV],
        ("/pdpb.PD", _) => [SCHEDULER, PD],
        ("/schedulerpb.Scheduler", _) => [SCHEDULER, TINYKV_SCHEDULER],
        ("/etcdserverpb.KV", "Range") | ("/etcdserverpb.Cluster", "MemberList") => [ETCD, &[]],
        _ => return None,
    };
    tables
        .into_iter()
        .flatten()
        .find(|method| method.name == name)
        .map(Route::Unary)
}

pub(crate) fn in_batch(number: u32) -> Option<&'static Method> {
    STORE.iter().chain(TIKV).find(|method| method.number == number)
}

impl Method {
    pub(crate) async fn run(&self, session: &Session, request: Bytes) -> Result<Bytes, Status> {
        let timer = Timer::start(session, self.name);
        let handled = (self.handler)(session, request)
            .await
            .and_then(|response| Ok(session.budget.hold(response)?));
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
        // A region error reveals part of the map, and no worker may have checked the caller's permissions yet.
        if matches!(error, Error::Region(_))
            && let Err(failed) = session.node.call(Call::Locate(None)).await
        {
            error = failed.into();
        }
        session.budget.hold(error.response(self.refusals)?.into())
    }
}
