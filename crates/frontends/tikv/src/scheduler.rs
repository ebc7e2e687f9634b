//! The calls of TiKV's placement driver (PD) and TinyKV's scheduler. Every node can serve as the PD leader.
//!
//! They tell clients where the stores and the *regions* (shards) are. Most answers come from the node's own `Map` of
//! those. The *controller* is the Raft group that manages the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::Done;
use quorate_api::ordered::Call;
use quorate_proto::{Answer, IDS_MAX, Service, decode_store_rows};
use quorate_storage::StoreId;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::codec::encode;
use crate::fields;
use crate::inbox::Inbox;
use crate::map::{Located, Map};
use crate::messages::metapb::{Store, StoreState};
use crate::messages::pdpb as pb;
use crate::outbox::Outbox;
use crate::session::Session;
use crate::status::failure;
use crate::timer::{Ending, Timer};

/// How long a look-up waits for a new key space, or for the other half of a split. Clients wait two seconds or more.
const REGION_WAIT: Duration = Duration::from_millis(1500);
/// After this long, stores are listed without the controller, so that clients can find them while it is down.
const CONTROLLER_WAIT: Duration = Duration::from_millis(500);
/// The version of TiKV that stores report. The Java client resolves locks by `KvCheckTxnStatus` from 4.0 on, and
/// expects keyspaces from 6.1 on.
const TIKV_VERSION: &str = "6.0.0";

pub(crate) fn header(map: &Map) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader {
        cluster_id: map.cluster,
        error: None,
    })
}

pub(crate) fn check_cluster(map: &Map, header: Option<pb::RequestHeader>) -> Result<(), Status> {
    match header.unwrap_or_default().cluster_id {
        id if id == map.cluster => Ok(()),
        // Clients match on this wording.
        id => Err(Status::failed_precondition(format!(
            "mismatch cluster id, need {} but got {id}",
            map.cluster
        ))),
    }
}

/// The current map, after checking that the client may see it. Creates the key space if it does not exist.
pub(crate) async fn authorized_map(session: &Session) -> Result<Arc<Map>, Status> {
    session
        .node
        .call(Call::Locate(Some(session.space)))
        .await
        .map_err(failure)?;
    Ok(session.node.map())
}

pub(crate) async fn checked_map(
    session: &Session,
    header: Option<pb::RequestHeader>,
) -> Result<Arc<Map>, Status> {
    let map = authorized_map(session).await?;
    check_cluster(&map, header)?;
    Ok(map)
}

/// Like `checked_map`, but waits for a while until the map has a region for each key.
async fn checked_map_with(
    session: &Session,
    header: Option<pb::RequestHeader>,
    keys: &[&Bytes],
) -> Result<Arc<Map>, Status> {
    let (mut map, deadline) = (checked_map(session, header).await?, Instant::now() + REGION_WAIT);
    while keys.iter().any(|key| map.region_at(session.space, key).is_none()) && Instant::now() < deadline {
        sleep(Duration::from_millis(10)).await;
        map = session.node.map();
    }
    Ok(map)
}

pub(crate) fn member(session: &Session, map: &Map, store: StoreId) -> Option<pb::Member> {
    let scheme = if session.node.is_encrypted() {
        "https"
    } else {
        "http"
    };
    Some(pb::Member {
        name: format!("store-{store}"),
        member_id: store.0,
        peer_urls: Vec::new(),
        client_urls: vec![format!("{scheme}://{}", map.address(store, session.space)?)],
    })
}

pub(crate) async fn members(
    session: &Session,
    _: pb::GetMembersRequest,
) -> Result<pb::GetMembersResponse, Status> {
    let map = authorized_map(session).await?;
    let leader = session.pd_leader(&map);
    Ok(pb::GetMembersResponse {
        header: header(&map),
        members: map
            .stores
            .keys()
            .filter_map(|store| member(session, &map, *store))
            .collect(),
        leader: member(session, &map, leader),
        etcd_leader: member(session, &map, leader),
    })
}

fn found(map: &Map, located: Option<&Located>) -> pb::GetRegionResponse {
    pb::GetRegionResponse {
        header: header(map),
        region: located.map(|located| map.describe(located)),
        leader: located.map(|located| map.leader(located)),
    }
}

pub(crate) async fn region(
    session: &Session,
    request: pb::GetRegionRequest,
) -> Result<pb::GetRegionResponse, Status> {
    let map = checked_map_with(session, request.header, &[&request.region_key]).await?;
    Ok(found(&map, map.region_at(session.space, &request.region_key)))
}

pub(crate) async fn previous_region(
    session: &Session,
    request: pb::GetRegionRequest,
) -> Result<pb::GetRegionResponse, Status> {
    let map = checked_map_with(session, request.header, &[&request.region_key]).await?;
    let located = map.region_at(session.space, &request.region_key);
    Ok(found(&map, located.and_then(|located| map.before(located))))
}

pub(crate) async fn region_by_id(
    session: &Session,
    request: pb::GetRegionByIDRequest,
) -> Result<pb::GetRegionResponse, Status> {
    let map = checked_map(session, request.header).await?;
    Ok(found(
        &map,
        map.by_id(request.region_id)
            .filter(|located| located.space == session.space),
    ))
}

/// PD's stream `QueryRegion`: each request is a batch of the three look-ups above.
pub(crate) async fn query_regions(
    session: &Session,
    mut inbox: Inbox,
    outbox: &mut Outbox,
) -> Result<(), Status> {
    outbox.open()?;
    while let Some(request) = inbox.next().await? {
        let timer = Timer::start(session, "QueryRegion");
        let response = outbox.unless_cancelled(pin!(query(session, request))).await?;
        timer.end(if response.is_ok() {
            Ending::Ok
        } else {
            Ending::Failed
        });
        outbox.send(encode(&response?)).await?;
    }
    Ok(())
}

async fn query(session: &Session, request: Bytes) -> Result<pb::QueryRegionResponse, Status> {
    let request: pb::QueryRegionRequest = fields::decode(session, request)?;
    let keys = Vec::from_iter(request.keys.iter().chain(&request.prev_keys));
    let map = checked_map_with(session, request.header, &keys).await?;
    let at = |key: &Bytes| map.region_at(session.space, key);
    // The id 0 means that there is no such region.
    let id = |located: Option<&Located>| located.map_or(0, |located| located.region.shard.0);
    let key_id_map = Vec::from_iter(request.keys.iter().map(|key| id(at(key))));
    let previous = |key| id(at(key).and_then(|located| map.before(located)));
    let prev_key_id_map = Vec::from_iter(request.prev_keys.iter().map(previous));
    let ids = BTreeSet::from_iter(request.ids.iter().chain(&key_id_map).chain(&prev_key_id_map));
    let regions_by_id = ids
        .into_iter()
        .filter_map(|id| map.by_id(*id))
        .filter(|located| located.space == session.space)
        .map(|located| pb::RegionById {
            key: located.region.shard.0,
            value: Some(pb::Region {
                region: Some(map.describe(located)),
                leader: Some(map.leader(located)),
            }),
        })
        .collect();
    Ok(pb::QueryRegionResponse {
        header: header(&map),
        key_id_map,
        prev_key_id_map,
        regions_by_id,
    })
}

/// PD lists the regions twice: the Go client reads the two older lists, and the Java client `regions`.
pub(crate) async fn scan_regions_of_pd(
    session: &Session,
    request: pb::ScanRegionsRequest,
) -> Result<pb::ScanRegionsResponse, Status> {
    let mut response = scan_regions(session, request).await?;
    let pairs = response.region_metas.iter().zip(&response.leaders);
    response.regions = pairs
        .map(|(region, leader)| pb::Region {
            region: Some(region.clone()),
            leader: Some(leader.clone()),
        })
        .collect();
    Ok(response)
}

pub(crate) async fn scan_regions(
    session: &Session,
    request: pb::ScanRegionsRequest,
) -> Result<pb::ScanRegionsResponse, Status> {
    let map = checked_map_with(session, request.header, &[&request.start_key]).await?;
    let (region_metas, leaders) = map
        .regions_from(session.space, &request.start_key)
        .iter()
        .take_while(|located| request.end_key.is_empty() || located.borders.start < request.end_key)
        .take(if request.limit > 0 {
            request.limit as usize
        } else {
            usize::MAX
        })
        .map(|located| (map.describe(located), map.leader(located)))
        .unzip();
    Ok(pb::ScanRegionsResponse {
        header: header(&map),
        region_metas,
        leaders,
        regions: Vec::new(),
    })
}

/// Lists the stores. An unknown address is left empty.
async fn stores(session: &Session, map: &Map) -> Vec<Store> {
    let rows = match timeout(CONTROLLER_WAIT, session.node.call(Call::Stores)).await {
        Ok(Ok(Done::Answer(Answer::Bulk(rows)))) => decode_store_rows(&rows).unwrap_or_default(),
        _ => Vec::new(),
    };
    let mut services = BTreeMap::from_iter(map.stores.keys().map(|store| (*store, Service::Active)));
    services.extend(rows.iter().map(|row| (row.record.store, row.service)));
    let describe = |(store, service): (StoreId, Service)| Store {
        id: store.0,
        address: map.address(store, session.space).cloned().unwrap_or_default(),
        state: match service {
            Service::Active => StoreState::Up,
            Service::Draining => StoreState::Offline,
            Service::Removed => StoreState::Tombstone,
        },
        version: TIKV_VERSION.to_owned(),
    };
    services.into_iter().map(describe).collect()
}

pub(crate) async fn store(
    session: &Session,
    request: pb::GetStoreRequest,
) -> Result<pb::GetStoreResponse, Status> {
    let (map, id) = (checked_map(session, request.header).await?, request.store_id);
    match stores(session, &map)
        .await
        .into_iter()
        .find(|store| store.id == id)
    {
        // Deliberately not PD's wording, which makes the Go client never ask for the store again.
        None => Err(Status::unknown(format!("this node knows no store {id}"))),
        store => Ok(pb::GetStoreResponse {
            header: header(&map),
            store,
        }),
    }
}

pub(crate) async fn all_stores(
    session: &Session,
    request: pb::GetAllStoresRequest,
) -> Result<pb::GetAllStoresResponse, Status> {
    let map = checked_map(session, request.header).await?;
    let mut stores = stores(session, &map).await;
    stores.retain(|store| match store.state {
        StoreState::Tombstone => !request.exclude_tombstone_stores,
        _ => !store.address.is_empty(),
    });
    Ok(pb::GetAllStoresResponse {
        header: header(&map),
        stores,
    })
}

pub(crate) async fn is_bootstrapped(
    session: &Session,
    request: pb::IsBootstrappedRequest,
) -> Result<pb::IsBootstrappedResponse, Status> {
    let map = checked_map(session, request.header).await?;
    Ok(pb::IsBootstrappedResponse {
        header: header(&map),
        bootstrapped: true,
    })
}

pub(crate) async fn bootstrap(
    session: &Session,
    request: pb::BootstrapRequest,
) -> Result<pb::BootstrapResponse, Status> {
    let cluster_id = checked_map(session, request.header).await?.cluster;
    let error = Some(pb::Error {
        r#type: pb::ErrorType::ALREADY_BOOTSTRAPPED,
        message: "the cluster is bootstrapped already".to_owned(),
    });
    Ok(pb::BootstrapResponse {
        header: Some(pb::ResponseHeader { cluster_id, error }),
    })
}

/// Reserves `count` consecutive ids. As in PD, the answer is the last of them.
pub(crate) async fn allocate_id(
    session: &Session,
    request: pb::AllocIDRequest,
) -> Result<pb::AllocIDResponse, Status> {
    let map = checked_map(session, request.header).await?;
    let count = request.count.max(1);
    if count > IDS_MAX {
        return Err(Status::invalid_argument(format!(
            "count may be at most {IDS_MAX}"
        )));
    }
    Ok(pb::AllocIDResponse {
        header: header(&map),
        id: session.number(Call::AllocateIds(count)).await? + u64::from(count - 1),
        count: request.count,
    })
}
