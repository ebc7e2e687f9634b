//! TiKV's placement driver (PD) embeds an etcd, which TiKV's clients query directly or as PD's "meta storage". This gives the
//! few answers that they need. Nothing can be written to it, so it has no keys. The real etcd front end is `quorate_etcd`.

use tonic::Status;

use crate::messages::{etcdserverpb as etcd, meta_storagepb as meta};
use crate::scheduler::{authorized_map, member};
use crate::session::Session;

/// The answer to an etcd client that has come to this port.
pub(crate) const OTHER_PORT: &str =
    "this port serves TiKV's clients; etcd's API is at the address of --etcd-listen";

/// The Go client stops reading unless it can poll this etcd key for a safe point. An empty answer is enough, since
/// shards refuse reads below the safe point.
pub(crate) async fn range(
    session: &Session,
    request: etcd::RangeRequest,
) -> Result<etcd::RangeResponse, Status> {
    if !request.key.ends_with(b"/tidb/store/gcworker/saved_safe_point") {
        return Err(Status::unimplemented(OTHER_PORT));
    }
    let cluster_id = authorized_map(session).await?.cluster;
    Ok(etcd::RangeResponse {
        header: Some(etcd::ResponseHeader { cluster_id }),
    })
}

pub(crate) async fn members(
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

/// The Go client looks here for services that run apart from PD, and delays its start while the call fails.
pub(crate) async fn meta_get(session: &Session, _: meta::GetRequest) -> Result<meta::GetResponse, Status> {
    let cluster_id = authorized_map(session).await?.cluster;
    Ok(meta::GetResponse {
        header: Some(meta::ResponseHeader { cluster_id }),
    })
}
