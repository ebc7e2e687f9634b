//! The services for locks and elections. They use the same keys as etcd's client library, so both kinds of clients can
//! compete for one lock.
//!
//! Each contender puts a key `NAME/LEASE`, with its lease. The oldest of these keys holds the lock, or leads. Every other
//! contender waits for the deletion of the key before its own.

use bytes::Bytes;
use quorate_model_etcd::messages::etcd::{
    CampaignRequest, CampaignResponse, Compare, CompareTarget, DeleteRangeRequest, Done, KeyValue, LeaderKey,
    LeaderRequest, LeaderResponse, LeaseGrantRequest, LockRequest, LockResponse, ProclaimRequest, PutRequest,
    RangeRequest, RangeResponse, RequestOp, ResignRequest, ResponseHeader, SortOrder, SortTarget, TxnRequest,
    TxnResponse, UnlockRequest,
};
use quorate_model_etcd::messages::inner::EventsQuery;
use tonic::Status;

use crate::exchange::{Requests, Responses};
use crate::session::{Session, revision_of};
use crate::subscription::{Batch, Subscription};
use crate::{feed, kv, leases, range};

/// The TTL of the lease that a contender without one gets.
const DEFAULT_TTL: i64 = 60;

/// The request for the oldest key of a lock's contenders.
fn oldest(name: &[u8]) -> RangeRequest {
    RangeRequest {
        key: [name, b"/"].concat().into(),
        range_end: [name, b"0"].concat().into(),
        limit: 1,
        sort_target: SortTarget::CREATE,
        sort_order: SortOrder::ASCEND,
        ..RangeRequest::default()
    }
}

fn get(key: &Bytes) -> RangeRequest {
    RangeRequest {
        key: key.clone(),
        ..RangeRequest::default()
    }
}

fn delete(key: &Bytes) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: key.clone(),
        ..DeleteRangeRequest::default()
    }
}

fn put(holder: &LeaderKey, value: Bytes) -> PutRequest {
    PutRequest {
        key: holder.key.clone(),
        value,
        lease: holder.lease,
        ..PutRequest::default()
    }
}

/// Runs an operation if the key was created at the holder's revision, or is missing if that is 0. Otherwise reads the key.
async fn if_held(
    session: &Session,
    holder: &LeaderKey,
    operation: impl Into<RequestOp>,
) -> Result<TxnResponse, Status> {
    let compare = Compare {
        target: CompareTarget::CREATE,
        key: holder.key.clone(),
        create_revision: holder.rev,
        ..Compare::default()
    };
    let txn = TxnRequest {
        compare: vec![compare],
        failure: vec![get(&holder.key).into()],
        ..TxnRequest::of(operation)
    };
    kv::txn(session, txn).await
}

/// Withdraws a contender whose call ends before it has won, so that the others need not wait for its lease.
struct Contender<'a>(&'a Session, Option<LeaderKey>);

impl Drop for Contender<'_> {
    fn drop(&mut self) {
        if let (Some(holder), Ok(runtime)) = (self.1.take(), tokio::runtime::Handle::try_current()) {
            let session = self.0.clone();
            runtime.spawn(async move { if_held(&session, &holder, delete(&holder.key)).await });
        }
    }
}

/// Joins the contenders, unless the lease has a key among them, and waits until its key is the oldest. The headers are
/// those of its joining and of its winning.
async fn contend(
    session: &Session,
    name: &[u8],
    lease: i64,
    value: Bytes,
) -> Result<([Option<ResponseHeader>; 2], LeaderKey), Status> {
    // The holder and the range before it each have the name twice.
    let _kept = session.budget.keep(4 * name.len())?;
    let lease = match lease {
        0 => {
            leases::grant(
                session,
                LeaseGrantRequest {
                    ttl: DEFAULT_TTL,
                    id: 0,
                },
            )
            .await?
            .id
        }
        lease => lease,
    };
    let sign = if lease < 0 { "-" } else { "" };
    let key = [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()]
        .concat()
        .into();
    let mut holder = LeaderKey {
        name: name.to_vec().into(),
        key,
        rev: 0,
        lease,
    };
    let mut joined = if_held(session, &holder, put(&holder, value.clone())).await?;
    let existing = joined
        .responses
        .pop()
        .and_then(|response| response.response_range?.kvs.pop());
    holder.rev = existing
        .as_ref()
        .map_or(revision_of(&joined.header), |pair| pair.create_revision);
    let mut contender = Contender(session, Some(holder.clone()));
    if existing.is_some_and(|pair| pair.value != value) {
        if_held(session, &holder, put(&holder, value)).await?;
    }
    let before = RangeRequest {
        sort_order: SortOrder::DESCEND,
        max_create_revision: holder.rev - 1,
        ..oldest(name)
    };
    while let RangeResponse { header, kvs, .. } = range::first_page(session, before.clone()).await?
        && let [KeyValue { key, .. }] = &kvs[..]
    {
        let mut changes = Changes::after(session, &get(key), revision_of(&header))?;
        changes.next().await?;
    }
    let own = range::first_page(session, get(&holder.key)).await?;
    if own
        .kvs
        .first()
        .is_none_or(|pair| pair.create_revision != holder.rev)
    {
        return Err(Status::unknown("mutex: session is expired"));
    }
    contender.1 = None;
    Ok(([joined.header, own.header], holder))
}

/// The changes of some keys.
struct Changes<'a>(Subscription<'a>);

impl<'a> Changes<'a> {
    /// Watches the keys of a read, which has shown this revision.
    fn after(session: &'a Session, read: &RangeRequest, revision: i64) -> Result<Self, Status> {
        let (key, range_end) = (read.key.clone(), read.range_end.clone());
        let mut subscription = Subscription::new(session);
        subscription.add(
            EventsQuery {
                key,
                range_end,
                revision: revision + 1,
                ..EventsQuery::default()
            },
            revision,
        )?;
        Ok(Self(subscription))
    }

    /// Waits for changes, and returns their revisions. `None` if they are compacted, which ends the watch.
    async fn next(&mut self) -> Result<Option<Vec<i64>>, Status> {
        let mut revisions = Vec::new();
        while revisions.is_empty() {
            let (id, mut goes_on) = (self.0.ready().await?, true);
            while goes_on {
                let Batch::Events { events, is_cut, .. } = self.0.read(id).await? else {
                    return Ok(None);
                };
                revisions.extend(events.iter().map(feed::revision_of));
                revisions.dedup();
                goes_on = is_cut;
            }
        }
        Ok(Some(revisions))
    }
}

pub(crate) async fn lock(session: &Session, request: LockRequest) -> Result<LockResponse, Status> {
    let ([_, header], holder) = contend(session, &request.name, request.lease, Bytes::new()).await?;
    Ok(LockResponse {
        header,
        key: holder.key,
    })
}

pub(crate) async fn unlock(session: &Session, request: UnlockRequest) -> Result<Done, Status> {
    Ok(Done {
        header: kv::delete(session, delete(&request.key)).await?.header,
    })
}

pub(crate) async fn campaign(
    session: &Session,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    let ([header, _], holder) = contend(session, &request.name, request.lease, request.value).await?;
    Ok(CampaignResponse {
        header,
        leader: Some(holder),
    })
}

fn given(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))
}

pub(crate) async fn proclaim(session: &Session, request: ProclaimRequest) -> Result<Done, Status> {
    let holder = given(request.leader)?;
    match if_held(session, &holder, put(&holder, request.value)).await? {
        TxnResponse {
            header,
            succeeded: true,
            ..
        } => Ok(Done { header }),
        _ => Err(Status::unknown("election: not leader")),
    }
}

pub(crate) async fn resign(session: &Session, request: ResignRequest) -> Result<Done, Status> {
    let holder = given(request.leader)?;
    Ok(Done {
        header: if_held(session, &holder, delete(&holder.key)).await?.header,
    })
}

/// The leader at a revision, or now if that is 0. The response has no pair if there is none.
async fn leader_at(session: &Session, name: &[u8], revision: i64) -> Result<LeaderResponse, Status> {
    let mut found = range::first_page(
        session,
        RangeRequest {
            revision,
            ..oldest(name)
        },
    )
    .await?;
    Ok(LeaderResponse {
        header: found.header,
        kv: found.kvs.pop(),
    })
}

pub(crate) async fn leader(session: &Session, request: LeaderRequest) -> Result<LeaderResponse, Status> {
    let response = Some(leader_at(session, &request.name, 0).await?);
    response
        .filter(|response| response.kv.is_some())
        .ok_or_else(|| Status::unknown("election: no leader"))
}

/// Sends each leader, and each value that it proclaims.
pub(crate) async fn observe(
    session: &Session,
    mut requests: Requests,
    mut responses: Responses<'_>,
) -> Result<(), Status> {
    let LeaderRequest { name } = requests.only().await?;
    let (mut revisions, mut changes, mut told) = (vec![0], None, None);
    loop {
        for revision in revisions {
            let response = leader_at(session, &name, revision).await?;
            if changes.is_none() {
                changes = Some(Changes::after(
                    session,
                    &oldest(&name),
                    revision_of(&response.header),
                )?);
            }
            if response.kv.is_some() && response.kv != told {
                told.clone_from(&response.kv);
                responses.send(session, response).await?;
            }
        }
        let watch = changes.as_mut().expect("a read has begun the watch");
        let changed = tokio::select! {
            changed = watch.next() => changed?,
            status = responses.cancelled() => return Err(status),
        };
        changes.take_if(|_| changed.is_none());
        revisions = changed.unwrap_or(vec![0]);
    }
}
