//! The calls in which TinyKV, PingCAP's teaching version of TiKV, differs from TiKV. Each is translated, and
//! served by the code for TiKV's call.

use tonic::Status;

use crate::errors::Error;
use crate::messages::{kvrpcpb as tikv, metapb, pdpb, tinykvpb as pb};
use crate::reply::Reply;
use crate::session::Session;
use crate::{scan, scheduler, txn};

/// The field of `RawScanResponse` that has the pairs.
const RAW_PAIRS_FIELD: u32 = 3;

pub(crate) async fn raw_scan(session: &Session, request: pb::RawScanRequest) -> Result<Reply, Error> {
    let pb::RawScanRequest {
        context,
        start_key,
        limit,
        cf,
    } = request;
    let request = tikv::RawScanRequest {
        context,
        start_key,
        limit,
        cf,
        ..Default::default()
    };
    scan::raw_into(RAW_PAIRS_FIELD, session, request).await
}

pub(crate) async fn prewrite(
    session: &Session,
    request: pb::PrewriteRequest,
) -> Result<tikv::PrewriteResponse, Error> {
    let request = tikv::PrewriteRequest {
        context: request.context,
        mutations: request.mutations.into_iter().map(mutation).collect(),
        primary_lock: request.primary_lock,
        start_version: request.start_version,
        lock_ttl: request.lock_ttl,
        ..Default::default()
    };
    // `false`: TinyKV has no one-phase commit, so the transaction cannot have committed already.
    txn::prewrite_keys(session, request, false).await
}

fn mutation(pb::Mutation { op, key, value }: pb::Mutation) -> tikv::Mutation {
    let op = match op {
        pb::Op::Put => tikv::Op::Put,
        pb::Op::Del => tikv::Op::Del,
        pb::Op::Lock => tikv::Op::Lock,
        _ => tikv::Op::Rollback,
    };
    tikv::Mutation {
        op,
        key,
        value,
        assertion: tikv::Assertion::None,
    }
}

pub(crate) async fn check_status(
    session: &Session,
    request: pb::CheckTxnStatusRequest,
) -> Result<pb::CheckTxnStatusResponse, Error> {
    let request = tikv::CheckTxnStatusRequest {
        context: request.context,
        primary_key: request.primary_key,
        lock_ts: request.lock_ts,
        current_ts: request.current_ts,
        rollback_if_not_exist: true,
        ..Default::default()
    };
    let status = txn::check_status(session, request)
        .await
        .map_err(|error| match error {
            Error::Keys(errors) if errors.iter().any(|error| error.primary_mismatch.is_some()) => {
                Error::invalid("the key is not the primary key of the transaction")
            }
            other => other,
        })?;
    Ok(pb::CheckTxnStatusResponse {
        lock_ttl: status.lock_ttl,
        commit_version: status.commit_version,
        action: status.action,
        region_error: None,
    })
}

/// As in TiKV, but a region without a leader gets an empty peer instead of this node as a stand-in leader.
pub(crate) async fn scan_regions(
    session: &Session,
    request: pdpb::ScanRegionsRequest,
) -> Result<pdpb::ScanRegionsResponse, Status> {
    let mut response = scheduler::scan_regions(session, request).await?;
    let map = session.node.map();
    for (region, leader) in response.region_metas.iter().zip(&mut response.leaders) {
        if map
            .by_id(region.id)
            .is_some_and(|located| located.region.leader.is_none())
        {
            *leader = metapb::Peer::default();
        }
    }
    Ok(response)
}
