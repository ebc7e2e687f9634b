//! Grants, renews, lists and revokes etcd's leases. The shard's leader keeps their time, so it answers all reads here.
//!
//! The leader counts a TTL from the arrival of a grant or a renewal, and the client from the answer. So an answer that has
//! taken longer than the lease's *grace* (the time by which it outlives its TTL) is obtained again, and if it is still
//! late, it names a shorter TTL.

use std::collections::VecDeque;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::Either;
use futures_util::stream::{FuturesOrdered, FuturesUnordered, StreamExt};
use quorate_api::etcd::{Call, may_write_all};
use quorate_api::ordered::ReadFrom;
use quorate_model_etcd::messages::etcd::{
    Done, Empty, LeaseGrantRequest, LeaseGrantResponse, LeaseId, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use quorate_model_etcd::messages::inner::{LeaseCall, LeaseStatus, LeasesPage, LeasesQuery, Revoke, State};
use quorate_model_etcd::{Error, GRACE_MS, Read, Write, granted_ttl};
use quorate_tikv::Pending;
use quorate_tikv::transport::{Reply, Spool};
use ring::rand::{SecureRandom, SystemRandom};
use tokio::time::{Instant, timeout};
use tonic::Status;

use crate::errors::{self, refusal};
use crate::exchange::{Requests, Responses};
use crate::session::Session;

/// The numbers of the fields of a `LeaseLeasesResponse`.
const HEADER: u32 = 1;
const LEASES: u32 = 2;
/// The most renewals of a stream that are under way.
const RENEWALS_MAX: usize = 64;
/// After this long, the later renewals of a stream may pass a slow one. It is less than their grace.
const PASSED_AFTER: Duration = Duration::from_millis(GRACE_MS * 4 / 5);

fn call_on(id: i64) -> LeaseCall {
    LeaseCall {
        id,
        ..LeaseCall::default()
    }
}

fn random_id() -> Result<i64, Status> {
    let mut bytes = [0; 8];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Status::internal("the system has no random numbers"))?;
    Ok((i64::from_le_bytes(bytes) & i64::MAX).max(1))
}

pub(crate) async fn grant(
    session: &Session,
    request: LeaseGrantRequest,
) -> Result<LeaseGrantResponse, Status> {
    let ttl = granted_ttl(request.ttl).map_err(refusal)?;
    let id = if request.id == 0 { random_id()? } else { request.id };
    let (sent, status) = (
        Instant::now(),
        session
            .write(Write::Grant(LeaseCall { ttl, ..call_on(id) }))
            .await?,
    );
    let response = Renewal { id, sent, status }
        .unless_late(session)
        .await?
        .response(session)?;
    // The lease may have expired before its grant could be answered.
    Some(response)
        .filter(|response| response.ttl > 0)
        .ok_or_else(errors::timed_out)
}

/// Answers the renewals of a stream. Several are under way at once, because one client may have thousands of leases.
pub(crate) async fn keep_alive(
    session: &Session,
    mut requests: Requests,
    mut responses: Responses<'_>,
) -> Result<(), Status> {
    let (mut renewals, mut done, mut has_requests) = (Renewals::default(), VecDeque::new(), true);
    let mut leader_lost = pin!(session.leader_lost());
    while has_requests || renewals.len() > 0 {
        tokio::select! {
            biased;
            status = &mut leader_lost => return Err(status),
            request = requests.next(), if has_requests && renewals.len() < RENEWALS_MAX => match request? {
                Some(LeaseId { id }) => renewals.begin(session, id),
                None => has_requests = false,
            },
            Some(renewal) = renewals.next() => done.push_back(renewal?),
        }
        while let Some(renewal) = done.pop_front() {
            let mut send = pin!(responses.send(session, renewal.response(session)?));
            // Calls under way hold the node's permits, so they must go on while the client does not read.
            loop {
                tokio::select! {
                    biased;
                    sent = &mut send => break sent?,
                    Some(renewal) = renewals.next() => done.push_back(renewal?),
                }
            }
        }
    }
    Ok(())
}

type Renewing<'a> = Pending<'a, Result<Renewal, Status>>;

/// The renewals of a stream that are under way. They end in their order, as on etcd. But one that has to wait for the log is
/// passed, or it would make the stream's other leases expire.
#[derive(Default)]
struct Renewals<'a> {
    /// Each ends with its result, or with itself if it is slow.
    ordered: FuturesOrdered<Pending<'a, Either<Result<Renewal, Status>, Renewing<'a>>>>,
    slow: FuturesUnordered<Renewing<'a>>,
}

impl<'a> Renewals<'a> {
    fn len(&self) -> usize {
        self.ordered.len() + self.slow.len()
    }

    fn begin(&mut self, session: &'a Session, id: i64) {
        let mut renewing: Renewing<'a> = Box::pin(async move {
            check_keys(session, id).await?;
            renew(session, id).await?.unless_late(session).await
        });
        self.ordered.push_back(Box::pin(async move {
            match timeout(PASSED_AFTER, &mut renewing).await {
                Ok(renewal) => Either::Left(renewal),
                Err(_) => Either::Right(renewing),
            }
        }));
    }

    /// This is cancel-safe.
    async fn next(&mut self) -> Option<Result<Renewal, Status>> {
        loop {
            tokio::select! {
                biased;
                Some(renewal) = self.slow.next() => return Some(renewal),
                Some(first) = self.ordered.next() => match first {
                    Either::Left(renewal) => return Some(renewal),
                    Either::Right(renewing) => self.slow.push(renewing),
                },
                else => return None,
            }
        }
    }
}

/// Fails unless the client may write all keys of a lease. Otherwise it could keep another user's lock alive, or add a key that
/// keeps that user from renewing and revoking its lease.
pub(crate) async fn check_keys(session: &Session, id: i64) -> Result<(), Status> {
    if may_write_all(&*session.user()?, &session.tenant.key_space.name) {
        return Ok(());
    }
    // As in etcd, the local replica's keys count, however old they are. A renewal must wait for no write.
    let (node, any_revision) = (session.as_node(), |_: &LeaseStatus| i64::MAX);
    let status = Box::pin(node.read_serializable(listing(id), session.nearest(), any_revision)).await?;
    let keys = status.keys.into_iter().map(|key| (key, Default::default()));
    Box::pin(session.call(Call::MayWrite(keys.collect())))
        .await
        .map(drop)
}

async fn renew(session: &Session, id: i64) -> Result<Renewal, Status> {
    let sent = Instant::now();
    let mut status: LeaseStatus = session
        .read(Read::KeepAlive(call_on(id)), ReadFrom::Leader)
        .await?;
    // A renewal usually needs no log entry. But if the stored lease records that some of its TTL has passed, it does.
    if status.has_checkpoint {
        status = session.write(Write::Renew(call_on(id))).await?;
    }
    Ok(Renewal { id, sent, status })
}

/// A grant or a renewal that the leader has answered. An unknown lease has the TTL 0.
struct Renewal {
    id: i64,
    sent: Instant,
    status: LeaseStatus,
}

impl Renewal {
    /// The seconds of the TTL that may have passed by now, rounded up.
    fn lost_s(&self) -> i64 {
        let late_ms = (self.sent.elapsed().as_millis() as u64).saturating_sub(GRACE_MS);
        late_ms.div_ceil(1000).cast_signed().min(self.status.ttl)
    }

    /// This one, or a new one if it is late.
    async fn unless_late(self, session: &Session) -> Result<Self, Status> {
        match self.lost_s() {
            0 => Ok(self),
            _ => Box::pin(renew(session, self.id)).await,
        }
    }

    fn response(&self, session: &Session) -> Result<LeaseGrantResponse, Status> {
        let ttl = self.status.ttl - self.lost_s();
        // The TTL 0 would say that the lease is gone.
        if ttl == 0 && self.status.ttl > 0 {
            return Err(errors::timed_out());
        }
        Ok(LeaseGrantResponse {
            header: session.header(self.status.revision),
            id: self.id,
            ttl,
        })
    }
}

/// The read of a lease with its keys.
fn listing(id: i64) -> Read {
    Read::Lease(LeaseCall {
        lists_keys: true,
        ..call_on(id)
    })
}

/// The caller must check the client's permissions for the keys.
async fn with_keys(session: &Session, id: i64) -> Result<LeaseStatus, Status> {
    session.as_node().read(listing(id), ReadFrom::Leader).await
}

pub(crate) async fn time_to_live(
    session: &Session,
    request: LeaseTimeToLiveRequest,
) -> Result<LeaseTimeToLiveResponse, Status> {
    let status = if request.keys {
        let status = with_keys(session, request.id).await?;
        let is_limited = !is_unrestricted(session);
        let keys = status.keys.iter().filter(|_| is_limited);
        session
            .call(Call::MayRead(
                keys.map(|key| (key.clone(), Default::default())).collect(),
            ))
            .await?;
        status
    } else {
        session
            .read(Read::Lease(call_on(request.id)), ReadFrom::Leader)
            .await?
    };
    Ok(LeaseTimeToLiveResponse {
        header: session.header(status.revision),
        id: request.id,
        ttl: if status.ttl == 0 {
            -1
        } else {
            status.left_ms / 1000
        },
        granted_ttl: status.ttl,
        keys: status.keys,
    })
}

/// Whether the client's user may do everything.
fn is_unrestricted(session: &Session) -> bool {
    session.user().is_ok_and(|user| user.has_all_rights())
}

/// A user with limited permissions names the keys that the revocation deletes, and tries again if there are others by then.
pub(crate) async fn revoke(session: &Session, LeaseId { id }: LeaseId) -> Result<Done, Status> {
    loop {
        let is_limited = !is_unrestricted(session);
        let keys = if is_limited {
            with_keys(session, id).await?.keys
        } else {
            Vec::new()
        };
        match session
            .write::<State>(Write::Revoke(Revoke { id, is_limited, keys }))
            .await
        {
            Err(status) if errors::is(&status, Error::OtherKeys) => {}
            state => {
                return Ok(Done {
                    header: session.header(state?.revision),
                });
            }
        }
    }
}

pub(crate) async fn list(session: &Session, _: Empty) -> Result<Reply, Status> {
    let (mut spool, mut from_id) = (Spool::new(&session.budget), 0);
    loop {
        let page: LeasesPage = session
            .read_in_any_case(Read::Leases(LeasesQuery { from_id }))
            .await?;
        for lease in &page.leases {
            spool.field(LEASES, &LeaseId { id: lease.id }).await?;
            from_id = lease.id.cast_unsigned().wrapping_add(1);
        }
        if !page.has_more {
            let header = session.header(page.state.unwrap_or_default().revision);
            spool.field(HEADER, &header.unwrap_or_default()).await?;
            return Ok(spool.finish()?);
        }
    }
}
