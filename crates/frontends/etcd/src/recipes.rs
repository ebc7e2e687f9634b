//! etcd's services for locks and elections. They use the same keys as etcd's client library, so both kinds of clients can
//! compete for one lock.
//!
//! Each contender puts a key `NAME/LEASE`, with its lease. The oldest of these keys holds the lock, or leads. Every other
//! contender waits for the deletion of the key before its own.
//!
//! A contender whose call ends early is withdrawn, so that the others need not wait for its lease. That can take effect at any
//! later time, when the client may have repeated its call with the same key. So a withdrawal requires that an older contender
//! still exists, and never removes a holder. If it removes the key of a repeated call that waits, that call joins again.

use bytes::Bytes;
use quorate_model_etcd::Error;
use quorate_model_etcd::messages::etcd::{
    CampaignRequest, CampaignResponse, Compare, CompareTarget, DeleteRangeRequest, Done, KeyValue, LeaderKey,
    LeaderRequest, LeaderResponse, LeaseGrantRequest, LockRequest, LockResponse, ProclaimRequest, PutRequest,
    RangeRequest, RequestOp, ResignRequest, ResponseHeader, SortOrder, SortTarget, TxnRequest, TxnResponse,
    UnlockRequest,
};
use quorate_model_etcd::messages::inner::EventsQuery;
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::exchange::{Requests, Responses};
use crate::session::{Session, revision_of};
use crate::subscription::{Batch, RETRY_PAUSE, Subscription};
use crate::{errors, feed, kv, leases, range};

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

/// Holds if the key was created at this revision, or is missing if that is 0.
fn created(key: &Bytes, create_revision: i64) -> Compare {
    Compare {
        target: CompareTarget::CREATE,
        key: key.clone(),
        create_revision,
        ..Compare::default()
    }
}

/// Runs an operation if the key is still the holder's.
async fn if_held(
    session: &Session,
    holder: &LeaderKey,
    operation: impl Into<RequestOp>,
) -> Result<TxnResponse, Status> {
    let txn = TxnRequest {
        compare: vec![created(&holder.key, holder.rev)],
        ..TxnRequest::of(operation)
    };
    kv::txn(session, txn).await
}

/// Runs a transaction whose branches end with two reads, and returns the first pair of each.
async fn read_two(
    session: &Session,
    txn: TxnRequest,
) -> Result<(Option<ResponseHeader>, [Option<KeyValue>; 2]), Status> {
    let mut response = kv::txn(session, txn).await?;
    let mut last = || response.responses.pop()?.response_range?.kvs.pop();
    let (second, first) = (last(), last());
    Ok((response.header, [first, second]))
}

/// Where a contender is in the line.
enum Position {
    /// Its key is gone. The flag says whether an older contender exists.
    Out(bool),
    First(Option<ResponseHeader>),
    /// This is the key before its own, at this revision.
    Behind(KeyValue, i64),
}

/// Its place at a revision, or now if that is 0.
async fn place_of(session: &Session, holder: &LeaderKey, revision: i64) -> Result<Position, Status> {
    let own = RangeRequest {
        revision,
        ..get(&holder.key)
    };
    let before = RangeRequest {
        revision,
        sort_order: SortOrder::DESCEND,
        max_create_revision: holder.rev - 1,
        keys_only: true,
        ..oldest(&holder.name)
    };
    let txn = TxnRequest {
        success: vec![own.into(), before.into()],
        ..TxnRequest::default()
    };
    let (header, [own, before]) = read_two(session, txn).await?;
    Ok(
        match (own.filter(|own| own.create_revision == holder.rev), before) {
            (None, before) => Position::Out(before.is_some()),
            (_, None) => Position::First(header),
            (_, Some(before)) => Position::Behind(before, revision_of(&header)),
        },
    )
}

/// Repeats some work for as long as an outage makes it fail, or until the node shuts down.
async fn through_outages<T, F: Future<Output = Result<T, Status>>>(
    session: &Session,
    work: impl Fn() -> F,
) -> Result<T, Status> {
    loop {
        match work().await {
            Err(status) if errors::is_outage(&status) && !*session.is_closing.borrow() => {
                sleep(RETRY_PAUSE).await
            }
            done => return done,
        }
    }
}

/// Waits until a contender is first or out.
async fn await_turn(session: &Session, holder: &LeaderKey) -> Result<Position, Status> {
    loop {
        match place_of(session, holder, 0).await? {
            Position::Behind(before, revision) => {
                Changes::after(session, &get(&before.key), revision)?
                    .next()
                    .await?
            }
            place => return Ok(place),
        };
    }
}

/// Removes a contender's key, unless it has won.
async fn withdraw(session: &Session, holder: &LeaderKey) -> Result<(), Status> {
    while let Position::Behind(before, _) = place_of(session, holder, 0).await? {
        let txn = TxnRequest {
            compare: vec![
                created(&holder.key, holder.rev),
                created(&before.key, before.create_revision),
            ],
            ..TxnRequest::of(delete(&holder.key))
        };
        if kv::txn(session, txn).await?.succeeded {
            break;
        }
    }
    Ok(())
}

/// Whether a key that existed at `revision`, and is gone, was deleted while it waited. Otherwise its client has had the lock by
/// another call.
async fn was_withdrawn(session: &Session, holder: &LeaderKey, revision: i64) -> Result<bool, Status> {
    let mut changes = Changes::after(session, &get(&holder.key), revision)?;
    while let Some(revisions) = changes.next().await? {
        for revision in revisions {
            if let Position::Out(was_behind) = place_of(session, holder, revision).await? {
                return Ok(was_behind);
            }
        }
    }
    Ok(false)
}

/// Withdraws a contender when it is dropped.
struct Contender<'a>(&'a Session, Option<LeaderKey>);

impl Drop for Contender<'_> {
    fn drop(&mut self) {
        if let (Some(holder), Ok(runtime)) = (self.1.take(), tokio::runtime::Handle::try_current()) {
            let session = self.0.clone();
            runtime.spawn(async move { through_outages(&session, || withdraw(&session, &holder)).await });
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
    // As on etcd, a contender waits through an outage, even with `hasleader`.
    let patient = &Session {
        needs_leader: false,
        ..session.clone()
    };
    let (expired, mut is_again) = (|| Status::unknown("mutex: session is expired"), false);
    loop {
        let first = RangeRequest {
            keys_only: true,
            ..oldest(name)
        };
        let join = TxnRequest {
            compare: vec![created(&holder.key, 0)],
            success: vec![put(&holder, value.clone()).into(), first.clone().into()],
            failure: vec![get(&holder.key).into(), first.into()],
        };
        let (joined, [existing, first]) = match read_two(session, join).await {
            Err(status) if is_again && errors::is(&status, Error::LeaseNotFound) => return Err(expired()),
            joined => joined?,
        };
        holder.rev = existing
            .as_ref()
            .map_or(revision_of(&joined), |pair| pair.create_revision);
        let mut contender = Contender(patient, Some(holder.clone()));
        let must_proclaim = existing.as_ref().is_some_and(|pair| pair.value != value);
        if must_proclaim {
            if_held(session, &holder, put(&holder, value.clone())).await?;
        }
        let place = match !must_proclaim && first.is_some_and(|first| first.key == holder.key) {
            true => Ok(Position::First(joined.clone())),
            false => through_outages(patient, || await_turn(patient, &holder)).await,
        };
        // After `Unavailable` the client repeats its call at another node, and should keep its place.
        (contender.1).take_if(|_| {
            place
                .as_ref()
                .err()
                .is_none_or(|status| status.code() == Code::Unavailable)
        });
        match place? {
            Position::First(won) => return Ok(([joined, won], holder)),
            _ if existing.is_some() && was_withdrawn(patient, &holder, revision_of(&joined)).await? => {
                is_again = true
            }
            _ => return Err(expired()),
        }
    }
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
            biased;
            status = responses.cancelled() => return Err(status),
            changed = watch.next() => changed?,
        };
        changes.take_if(|_| changed.is_none());
        revisions = changed.unwrap_or(vec![0]);
    }
}
