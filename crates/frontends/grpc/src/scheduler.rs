//! The calls of TiKV's placement driver (PD) and TinyKV's scheduler. Every node answers as if it were the PD leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Done;
use quorate_api::ordered::Call;
use quorate_proto::{Answer, SafePointCommand, Service, decode_store_rows};
use quorate_storage::StoreId;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::map::{Located, Map};
use crate::messages::metapb::{Store, StoreState};
use crate::messages::{etcdserverpb as etcd, pdpb as pb};
use crate::session::Session;
use crate::status::failure;

/// How long a look-up waits for a new key space, or for the other half of a split. Clients wait two seconds or more.
const REGION_WAIT: Duration = Duration::from_millis(1500);
/// After this long, stores are listed without the controller, so that clients can find them while it is down.
const CONTROLLER_WAIT: Duration = Duration::from_millis(500);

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
async fn authorized_map(session: &Session) -> Result<Arc<Map>, Status> {
    session
        .node
        .call(Call::Locate(Some(session.space)))
        .await
        .map_err(failure)?;
    Ok(session.node.map())
}

async fn checked_map(session: &Session, header: Option<pb::RequestHeader>) -> Result<Arc<Map>, Status> {
    let map = authorized_map(session).await?;
    check_cluster(&map, header)?;
    Ok(map)
}

/// Like `checked_map`, but waits for a while until the map has a region for the key.
async fn checked_map_with(
    session: &Session,
    header: Option<pb::RequestHeader>,
    key: &[u8],
) -> Result<Arc<Map>, Status> {
    let (mut map, deadline) = (checked_map(session, header).await?, Instant::now() + REGION_WAIT);
    while map.region_at(session.space, key).is_none() && Instant::now() < deadline {
        sleep(Duration::from_millis(10)).await;
        map = session.node.map();
    }
    Ok(map)
}

fn member(session: &Session, map: &Map, store: StoreId) -> Option<pb::Member> {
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
    Ok(pb::GetMembersResponse {
        header: header(&map),
        members: map
            .stores
            .keys()
            .filter_map(|store| member(session, &map, *store))
            .collect(),
        leader: member(session, &map, map.own),
        etcd_leader: member(session, &map, map.own),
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
    let map = checked_map_with(session, request.header, &request.region_key).await?;
    Ok(found(&map, map.region_at(session.space, &request.region_key)))
}

pub(crate) async fn previous_region(
    session: &Session,
    request: pb::GetRegionRequest,
) -> Result<pb::GetRegionResponse, Status> {
    let map = checked_map_with(session, request.header, &request.region_key).await?;
    let is_meant = |pair: &&[Located]| {
        pair[1].borders.contains(&request.region_key) && pair[0].keys.end == pair[1].keys.start
    };
    let pair = map.regions(session.space).windows(2).find(is_meant);
    Ok(found(&map, pair.map(|pair| &pair[0])))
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

pub(crate) async fn scan_regions(
    session: &Session,
    request: pb::ScanRegionsRequest,
) -> Result<pb::ScanRegionsResponse, Status> {
    let map = checked_map_with(session, request.header, &request.start_key).await?;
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

pub(crate) async fn allocate_id(
    session: &Session,
    request: pb::AllocIDRequest,
) -> Result<pb::AllocIDResponse, Status> {
    let map = checked_map(session, request.header).await?;
    Ok(pb::AllocIDResponse {
        header: header(&map),
        id: session.number(Call::AllocateId).await?,
    })
}

pub(crate) async fn safe_point(
    session: &Session,
    request: pb::GetGCSafePointRequest,
) -> Result<pb::GetGCSafePointResponse, Status> {
    let map = checked_map(session, request.header).await?;
    Ok(pb::GetGCSafePointResponse {
        header: header(&map),
        safe_point: session.number(Call::SafePoint).await?,
    })
}

pub(crate) async fn set_safe_point(
    session: &Session,
    request: pb::UpdateGCSafePointRequest,
) -> Result<pb::UpdateGCSafePointResponse, Status> {
    let map = checked_map(session, request.header).await?;
    let call = Call::ChangeSafePoint(SafePointCommand::Set {
        to: request.safe_point,
    });
    Ok(pb::UpdateGCSafePointResponse {
        header: header(&map),
        new_safe_point: session.number(call).await?,
    })
}

pub(crate) async fn hold_safe_point(
    session: &Session,
    request: pb::UpdateServiceGCSafePointRequest,
) -> Result<pb::UpdateServiceGCSafePointResponse, Status> {
    let map = checked_map(session, request.header).await?;
    let call = Call::ChangeSafePoint(SafePointCommand::Hold {
        service: request.service_id,
        at: request.safe_point,
        ttl_ms: (request.TTL.max(0) as u64).saturating_mul(1000),
    });
    Ok(pb::UpdateServiceGCSafePointResponse {
        header: header(&map),
        min_safe_point: session.number(call).await?,
    })
}

/// The Go client stops reading unless it can poll this etcd key for a safe point. An empty answer is enough, since
/// shards refuse reads below the safe point.
pub(crate) async fn etcd_range(
    session: &Session,
    request: etcd::RangeRequest,
) -> Result<etcd::RangeResponse, Status> {
    if !request.key.ends_with(b"/tidb/store/gcworker/saved_safe_point") {
        return Err(Status::unimplemented("Quorate does not serve etcd's keys"));
    }
    let cluster_id = authorized_map(session).await?.cluster;
    Ok(etcd::RangeResponse {
        header: Some(etcd::ResponseHeader { cluster_id }),
    })
}

pub(crate) async fn etcd_members(
    session: &Session,
    _: etcd::MemberListRequest,
) -> Result<etcd::MemberListResponse, Status> {
    let map = authorized_map(session).await?;
    let members = map
        .stores
        .keys()
        .filter_map(|store| member(session, &map, *store));
    Ok(etcd::MemberListResponse {
        header: Some(etcd::ResponseHeader {
            cluster_id: map.cluster,
        }),
        members: members
            .map(|member| etcd::Member {
                ID: member.member_id,
                name: member.name,
                clientURLs: member.client_urls,
            })
            .collect(),
    })
}
