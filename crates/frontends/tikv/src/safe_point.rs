//! The calls of TiKV's placement driver (PD) and TinyKV's scheduler on the *safe point*: the timestamp below which MVCC
//! garbage collection may remove old versions.
//!
//! PD has two: no transaction may read below its *txn safe point*, and versions are removed below its *GC safe point*,
//! which a client raises after it has resolved the older locks. Quorate's collector resolves those locks itself, so one
//! safe point stands for both. PD's service safe points and GC barriers are both *holds*, which keep it from rising.

use bytes::Bytes;
use quorate_api::ordered::Call;
use quorate_proto::SafePointCommand;
use tonic::{Code, Status};

use crate::messages::pdpb as pb;
use crate::scheduler::{checked_map, header};
use crate::session::Session;

/// The service name of TiDB's garbage collector. As in PD, it advances the safe point instead of holding it.
const GC_WORKER: &str = "gc_worker";

pub(crate) async fn get(
    session: &Session,
    request: pb::GetGCSafePointRequest,
) -> Result<pb::GetGCSafePointResponse, Status> {
    let map = checked_map(session, request.header).await?;
    Ok(pb::GetGCSafePointResponse {
        header: header(&map),
        safe_point: session.number(Call::SafePoint).await?,
    })
}

pub(crate) async fn state(
    session: &Session,
    request: pb::GetGCStateRequest,
) -> Result<pb::GetGCStateResponse, Status> {
    let map = checked_map(session, request.header).await?;
    if !request.exclude_gc_barriers {
        // With this code, a Go client that always asks for the barriers falls back to etcd.
        return Err(Status::unimplemented(
            "GetGCState cannot list GC barriers: set exclude_gc_barriers",
        ));
    }
    let at = session.number(Call::SafePoint).await?;
    Ok(pb::GetGCStateResponse {
        header: header(&map),
        gc_state: Some(pb::GCState {
            txn_safe_point: at,
            gc_safe_point: at,
        }),
    })
}

pub(crate) async fn update(
    session: &Session,
    request: pb::UpdateGCSafePointRequest,
) -> Result<pb::UpdateGCSafePointResponse, Status> {
    let map = checked_map(session, request.header).await?;
    Ok(pb::UpdateGCSafePointResponse {
        header: header(&map),
        new_safe_point: raise(session, request.safe_point).await?,
    })
}

/// `AdvanceTxnSafePoint` and `AdvanceGCSafePoint`.
pub(crate) async fn advance(
    session: &Session,
    request: pb::AdvanceSafePointRequest,
) -> Result<pb::AdvanceSafePointResponse, Status> {
    let map = checked_map(session, request.header).await?;
    let old_safe_point = session.number(Call::SafePoint).await?;
    let new_safe_point = raise(session, request.target).await?;
    let blocker_description = if new_safe_point < request.target {
        format!("a GC barrier, a service or a backup holds the safe point at {new_safe_point}")
    } else {
        String::new()
    };
    Ok(pb::AdvanceSafePointResponse {
        header: header(&map),
        old_safe_point,
        new_safe_point,
        blocker_description,
    })
}

pub(crate) async fn update_service(
    session: &Session,
    request: pb::UpdateServiceGCSafePointRequest,
) -> Result<pb::UpdateServiceGCSafePointResponse, Status> {
    let map = checked_map(session, request.header).await?;
    let min_safe_point = if request.service_id == GC_WORKER && request.TTL > 0 {
        // Earlier releases made an endless hold of this call.
        hold(session, request.service_id, 0, 0).await?;
        raise(session, request.safe_point).await?
    } else {
        hold(session, request.service_id, request.safe_point, request.TTL).await?
    };
    Ok(pb::UpdateServiceGCSafePointResponse {
        header: header(&map),
        min_safe_point,
    })
}

pub(crate) async fn set_barrier(
    session: &Session,
    request: pb::SetGCBarrierRequest,
) -> Result<pb::SetGCBarrierResponse, Status> {
    let map = checked_map(session, request.header).await?;
    let barrier = pb::GCBarrierInfo {
        barrier_id: request.barrier_id,
        barrier_ts: request.barrier_ts,
        ttl_seconds: request.ttl_seconds,
    };
    if barrier.barrier_id.is_empty() || barrier.ttl_seconds <= 0 {
        return Err(Status::invalid_argument(
            "a GC barrier needs an id and a positive TTL",
        ));
    }
    let name = barrier.barrier_id.clone().into();
    let lowest = hold(session, name, barrier.barrier_ts, barrier.ttl_seconds).await?;
    if lowest > barrier.barrier_ts {
        return Err(Status::failed_precondition(format!(
            "the safe point has passed the barrier: it is at {lowest}"
        )));
    }
    Ok(pb::SetGCBarrierResponse {
        header: header(&map),
        new_barrier_info: Some(barrier),
    })
}

pub(crate) async fn delete_barrier(
    session: &Session,
    request: pb::DeleteGCBarrierRequest,
) -> Result<pb::DeleteGCBarrierResponse, Status> {
    let map = checked_map(session, request.header).await?;
    hold(session, request.barrier_id.into(), 0, 0).await?;
    Ok(pb::DeleteGCBarrierResponse { header: header(&map) })
}

/// Raises the safe point as far as the holds allow, and returns it.
async fn raise(session: &Session, to: u64) -> Result<u64, Status> {
    let why = "the safe point cannot be set to a timestamp in the future: no transaction could begin";
    change(session, SafePointCommand::Set { to }, why).await
}

/// Sets a hold, or releases it if `ttl_s` is not positive. The hold is in force if the answer is at most `at`.
async fn hold(session: &Session, service: Bytes, at: u64, ttl_s: i64) -> Result<u64, Status> {
    let ttl_ms = (ttl_s.max(0) as u64).saturating_mul(1000);
    let why = "the safe point has too many holds, or this one's name is too long";
    change(session, SafePointCommand::Hold { service, at, ttl_ms }, why).await
}

/// `why` explains a refusal, which the controller only reports as "out of range".
async fn change(session: &Session, command: SafePointCommand, why: &str) -> Result<u64, Status> {
    let changed = session.number(Call::ChangeSafePoint(command)).await;
    changed.map_err(|status| match status.code() {
        Code::InvalidArgument => Status::invalid_argument(why),
        _ => status,
    })
}
