//! Splits that clients ask for, at a store or at the placement driver (PD), and the calls that usually follow them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::{Failed, Fault};
use quorate_proto::KeySpace;
use quorate_proto::ordered::KeyRange;
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::errors::Error;
use crate::map::{Located, Map};
use crate::messages::{kvrpcpb, pdpb};
use crate::scheduler::{checked_map, header};
use crate::scope::Scope;
use crate::session::Session;
use crate::status::failure;

/// How long one split may take, with the wait for an earlier split or an election.
const SPLIT_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Splits a region at plain keys, and answers with all its parts.
pub(crate) async fn region(
    session: &Session,
    request: kvrpcpb::SplitRegionRequest,
) -> Result<kvrpcpb::SplitRegionResponse, Error> {
    let space = if request.is_raw_kv {
        KeySpace::Raw
    } else {
        KeySpace::Txn
    };
    let whole = Scope::new(session, space, request.context)?.clamp(KeyRange::default());
    let whole = whole.unwrap_or_default();
    let keys = match request.split_keys {
        keys if keys.is_empty() => vec![request.split_key],
        keys => keys,
    };
    if !keys.iter().all(|key| whole.contains(key)) {
        return Err(Error::region("a split key is in another region", |_| ()));
    }
    let map = split(session, space, &keys).await?;
    let parts = map
        .regions(space)
        .iter()
        .filter(|part| whole.contains(&part.keys.start));
    let parts = Vec::from_iter(parts);
    // Older clients read only `left` and `right`.
    let half = |at: usize| (parts.len() == 2).then(|| map.describe(parts[at]));
    Ok(kvrpcpb::SplitRegionResponse {
        left: half(0),
        right: half(1),
        regions: parts.iter().map(|part| map.describe(part)).collect(),
        ..Default::default()
    })
}

/// Splits at keys that are encoded like the regions' boundaries, and answers with the regions that begin at them.
pub(crate) async fn regions(
    session: &Session,
    request: pdpb::SplitRegionsRequest,
) -> Result<pdpb::SplitRegionsResponse, Status> {
    checked_map(session, request.header).await?;
    let space = session.space;
    let plain = |key: Bytes| match space {
        KeySpace::Raw | KeySpace::Etcd => Some(key),
        KeySpace::Txn => quorate_model_ordered::decode_key(&key).map(Bytes::from),
    };
    let keys = Option::<Vec<_>>::from_iter(request.split_keys.into_iter().map(plain));
    let keys = keys.ok_or_else(|| Status::invalid_argument("a split key is not in TiKV's key encoding"))?;
    let map = split(session, space, &keys).await.map_err(failure)?;
    let created = keys.iter().filter_map(|key| beginning_at(&map, space, key));
    Ok(pdpb::SplitRegionsResponse {
        header: header(&map),
        finished_percentage: 100,
        regions_id: created.map(|located| located.region.shard.0).collect(),
    })
}

/// Makes each key the first one of a region, and returns a map that shows it. A key that is a boundary already counts
/// as done, so a call can be repeated.
async fn split(session: &Session, space: KeySpace, keys: &[Bytes]) -> Result<Arc<Map>, Failed> {
    for key in keys {
        let deadline = Instant::now() + SPLIT_WAIT;
        while let Err(failed) = session.node.split(space, key.to_vec()).await {
            if failed.fault != Fault::Unavailable || Instant::now() >= deadline {
                return Err(failed);
            }
            sleep(POLL_INTERVAL).await;
        }
        while !is_boundary(&session.node.map(), space, key) {
            if Instant::now() >= deadline {
                return Err(Fault::Unavailable.because("this node has not heard of the new region yet"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(session.node.map())
}

/// Whether the map has the regions on both sides of a key. It may learn of one before the other.
fn is_boundary(map: &Map, space: KeySpace, key: &Bytes) -> bool {
    beginning_at(map, space, key).is_some_and(|located| map.before(located).is_some())
}

fn beginning_at<'a>(map: &'a Map, space: KeySpace, key: &Bytes) -> Option<&'a Located> {
    let regions = map.regions(space);
    let at = regions.binary_search_by(|located| located.keys.start.cmp(key));
    at.ok().map(|at| &regions[at])
}

/// Clients ask PD to spread the regions that they have created. The controller balances all regions anyway, so there
/// is nothing to start.
pub(crate) async fn scatter(
    session: &Session,
    request: pdpb::ScatterRegionRequest,
) -> Result<pdpb::ScatterRegionResponse, Status> {
    let map = checked_map(session, request.header).await?;
    Ok(pdpb::ScatterRegionResponse {
        header: header(&map),
        finished_percentage: 100,
    })
}

/// Clients wait while a region has a scatter operator. Since [`scatter`] starts none, the answer names none.
pub(crate) async fn operator(
    session: &Session,
    request: pdpb::GetOperatorRequest,
) -> Result<pdpb::GetOperatorResponse, Status> {
    let map = checked_map(session, request.header).await?;
    Ok(pdpb::GetOperatorResponse {
        header: header(&map),
        region_id: request.region_id,
    })
}
