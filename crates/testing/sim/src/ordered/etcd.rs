//! The simulated clients of etcd's key space, as async programs. They make the calls that the gRPC front end makes.
//!
//! `recorder` collects all events. The other clients note what each response implies as a `Claim`, and at the end
//! `revisions` checks the claims against the events. `seen` is the highest revision that any client has been told, and
//! `see` fails if a response to a later request has a lower one. `think` sleeps, and returns false once the faults have
//! ended.

use bytes::Bytes;
use prost::Message;
use quorate_client_core::Effect;
use quorate_model_etcd::messages::etcd::{
    CompactionRequest, Compare, CompareTarget, DeleteRangeRequest, Event, PutRequest, RangeRequest,
    TxnRequest, TxnResponse,
};
use quorate_model_etcd::messages::inner::{
    EventsPage, EventsQuery, LeaseCall, LeaseStatus, LeasesPage, LeasesQuery, RangePage, RangeQuery, Revoke,
    State,
};
use quorate_model_etcd::{Error, Read, TTL_MIN, Write, decode_answer};

use super::link::SimLink;
use super::revisions::{Claim, pair_of};
use crate::violation::Violation;

const KEYS: u64 = 8;
const THINK_US: u64 = 60_000;
const TTL_US: u64 = TTL_MIN as u64 * 1_000_000;

/// `None` if the outcome is unknown, or no node has answered.
type Told<M> = Option<Result<M, Error>>;

async fn read<M: Message + Default>(link: &SimLink, read: Read) -> Told<M> {
    link.ask(Effect::Read, &read.body(b""))
        .await
        .ok()
        .map(decode_answer)
}

async fn write<M: Message + Default>(link: &SimLink, write: Write) -> Told<M> {
    link.ask(Effect::Plain, &write.body(b""))
        .await
        .ok()
        .map(decode_answer)
}

/// Keys that are prefixes of each other and have zeros, which the rows must keep apart.
fn any_key(link: &SimLink) -> Bytes {
    let number = link.below(KEYS);
    [&[b'a' + number as u8 / 2][..], &vec![0; number as usize % 2]]
        .concat()
        .into()
}

/// The key `\0`. To etcd it means no upper bound as the end of a range, and it is also the lowest key.
fn no_end() -> Bytes {
    Bytes::from_static(&[0])
}

fn unexpected<T>(error: Error) -> Result<T, Violation> {
    Violation::err("etcd refuses a call only for a reason", error.to_string())
}

/// Whether a refusal is that of a read at a revision that may be compacted.
fn is_compacted(link: &SimLink, error: Error, revision: i64) -> bool {
    error == Error::Compacted && revision > 0 && revision < link.shared().etcd.compacted
}

/// Reads, puts and deletes keys, and sometimes compacts.
pub(super) async fn client(link: SimLink, client: u64) -> Result<(), Violation> {
    while link.think(THINK_US).await {
        let (key, seen) = (any_key(&link), link.shared().etcd.seen);
        match link.below(16) {
            0..4 => _ = put(&link, key, client, 0, None).await?,
            4..7 => {
                let pairs = range(&link, key.clone(), Bytes::new(), 0).await?;
                put(&link, key, client, 0, Some(pairs.unwrap_or(0))).await?;
            }
            7..9 => {
                let range_end = if link.one_in(2) {
                    any_key(&link)
                } else {
                    Bytes::new()
                };
                let delete = TxnRequest::of(DeleteRangeRequest {
                    key,
                    range_end,
                    prev_kv: false,
                });
                if let Some(told) = write::<TxnResponse>(&link, Write::Txn(delete)).await {
                    let header = told.or_else(unexpected)?.header.unwrap_or_default();
                    link.shared().etcd.see(seen, header.revision)?;
                }
            }
            9..12 => _ = range(&link, key, no_end(), 0).await?,
            12..15 => _ = range(&link, key, no_end(), (seen - link.below(30) as i64).max(1)).await?,
            _ => {
                // The recorder has yet to read the later events.
                let recorded = link.shared().etcd.recorded();
                let revision = recorded - link.below(10) as i64;
                let highest = link.shared().etcd.compacted.max(revision);
                link.shared().etcd.compacted = highest;
                write::<State>(
                    &link,
                    Write::Compact(CompactionRequest {
                        revision,
                        physical: false,
                    }),
                )
                .await;
            }
        }
    }
    Ok(())
}

/// Puts a unique value. With `required`, it does so only if the key was last changed at that revision. `lease` is 0 for
/// none. Returns true if the put failed because the lease is gone.
async fn put(
    link: &SimLink,
    key: Bytes,
    client: u64,
    lease: i64,
    required: Option<i64>,
) -> Result<bool, Violation> {
    let (value, seen) = (
        Bytes::from(format!("{client}:{}", link.now_us())),
        link.shared().etcd.seen,
    );
    let compare = required.map(|mod_revision| Compare {
        target: CompareTarget::MOD,
        key: key.clone(),
        mod_revision,
        ..Compare::default()
    });
    let put = PutRequest {
        key,
        value: value.clone(),
        lease,
        ..PutRequest::default()
    };
    let txn = TxnRequest {
        compare: Vec::from_iter(compare),
        ..TxnRequest::of(put)
    };
    let Some(told) = write::<TxnResponse>(link, Write::Txn(txn)).await else {
        return Ok(false);
    };
    let etcd = &mut link.shared().etcd;
    match told {
        Ok(TxnResponse {
            header, succeeded, ..
        }) => {
            let revision = header.unwrap_or_default().revision;
            etcd.see(seen + i64::from(succeeded), revision)?;
            etcd.claims.push(if succeeded {
                Claim::Put {
                    revision,
                    value,
                    required,
                }
            } else {
                Claim::NoPut(value)
            });
            Ok(false)
        }
        Err(Error::LeaseNotFound) if lease != 0 => {
            etcd.claims.push(Claim::NoPut(value));
            Ok(true)
        }
        Err(error) => unexpected(error),
    }
}

/// Reads a few keys at a revision, or now. Returns the revision at which the first was last changed.
async fn range(
    link: &SimLink,
    key: Bytes,
    range_end: Bytes,
    revision: i64,
) -> Result<Option<i64>, Violation> {
    let limit = 1 + link.below(KEYS) as i64;
    let seen = link.shared().etcd.seen;
    let request = RangeRequest {
        key,
        range_end,
        revision,
        limit,
        ..RangeRequest::default()
    };
    let query = RangeQuery {
        request: Some(request.clone()),
        skips_count: false,
        reads_import: false,
    };
    let page: RangePage = match read(link, Read::Range(query)).await {
        Some(Err(error)) if !is_compacted(link, error, revision) => return unexpected(error),
        Some(Ok(page)) => page,
        _ => return Ok(None),
    };
    let response = page.response.unwrap_or_default();
    let (now, first) = (
        response.header.as_ref().map_or(0, |header| header.revision),
        response.kvs.first().map(|pair| pair.mod_revision),
    );
    let etcd = &mut link.shared().etcd;
    etcd.see(seen, now)?;
    if !page.is_cut {
        etcd.claims.push(Claim::Range(
            if revision > 0 { revision } else { now },
            request,
            response,
        ));
    }
    Ok(first)
}

/// Reads whole revisions from one on. Returns their events and the next revision, which is 0 if they are compacted.
async fn events(
    link: &SimLink,
    key: Bytes,
    revision: i64,
    follows: bool,
) -> Result<Option<(Vec<Event>, i64)>, Violation> {
    let mut query = EventsQuery {
        key,
        range_end: no_end(),
        revision,
        position: 0,
        prev_kv: true,
        follows,
    };
    let mut events = Vec::new();
    loop {
        let Some(told) = read::<EventsPage>(link, Read::Events(query.clone())).await else {
            return Ok(None);
        };
        let page = told.or_else(unexpected)?;
        if page.next_revision == 0 && !is_compacted(link, Error::Compacted, query.revision) {
            return unexpected(Error::Compacted);
        }
        events.extend(page.events);
        if page.next_position == 0 {
            return Ok(Some((events, page.next_revision)));
        }
        (query.revision, query.position) = (page.next_revision, page.next_position);
    }
}

/// Records the next events, if there are any.
async fn record(link: &SimLink, follows: bool) -> Result<(), Violation> {
    let next = link.shared().etcd.recorded() + 1;
    let found = events(link, no_end(), next, follows).await?;
    found.map_or(Ok(()), |(events, _)| link.shared().etcd.record(&events))
}

/// Follows all events, as a node does for its watches.
pub(super) async fn recorder(link: SimLink) -> Result<(), Violation> {
    while link.think(THINK_US).await {
        record(&link, true).await?;
    }
    Ok(())
}

/// Watches some keys from past revisions, so that compactions and garbage collection overtake the watch.
pub(super) async fn watcher(link: SimLink) -> Result<(), Violation> {
    while link.think(2 * THINK_US).await {
        let (key, seen) = (any_key(&link), link.shared().etcd.seen);
        let from = (seen - link.below(60) as i64).max(1);
        if let Some((events, next @ 1..)) = events(&link, key.clone(), from, link.one_in(2)).await? {
            let last = events.last().map_or(0, |event| pair_of(event).mod_revision);
            let etcd = &mut link.shared().etcd;
            etcd.see(0, last)?;
            etcd.claims.push(Claim::Events(key, from..next, events));
        }
    }
    Ok(())
}

/// Holds one lease after the other: attaches keys, renews it for a while, and then revokes it or lets it expire.
pub(super) async fn holder(link: SimLink, id: i64) -> Result<(), Violation> {
    let (call, client) = (
        |id| LeaseCall {
            id,
            ttl: TTL_MIN,
            ..LeaseCall::default()
        },
        100 + id as u64,
    );
    for id in (id..).step_by(10) {
        if !link.think(THINK_US).await {
            break;
        }
        // When the last request was sent that has given the lease its whole TTL.
        let mut renewed_us = link.now_us();
        let Some(granted) = write::<LeaseStatus>(&link, Write::Grant(call(id))).await else {
            continue;
        };
        granted.or_else(unexpected)?;
        let (mut renewals, is_revoked) = (link.below(12), link.one_in(4));
        while link.think(TTL_US / 4).await {
            let sent_us = link.now_us();
            let is_gone = if link.one_in(3) {
                put(&link, any_key(&link), client, id, None).await?
            } else if renewals == 0 && is_revoked {
                write::<State>(
                    &link,
                    Write::Revoke(Revoke {
                        id,
                        ..Revoke::default()
                    }),
                )
                .await;
                break;
            } else {
                let renews = renewals > 0;
                renewals = renewals.saturating_sub(1);
                let asked = if renews {
                    Read::KeepAlive(call(id))
                } else {
                    Read::Lease(call(id))
                };
                let mut told = read::<LeaseStatus>(&link, asked).await;
                if renews && matches!(&told, Some(Ok(status)) if status.has_checkpoint) {
                    told = write(&link, Write::Renew(call(id))).await;
                }
                let status = told.transpose().or_else(unexpected)?;
                if renews && status.as_ref().is_some_and(|status| status.ttl > 0) {
                    renewed_us = sent_us;
                }
                status.is_some_and(|status| status.ttl == 0)
            };
            if is_gone {
                // Unless the run has clock faults, clocks run at most a twentieth too fast.
                let lasted_us = link.now_us() - renewed_us;
                if link.plan.has_sound_clocks && lasted_us < TTL_US - TTL_US / 16 {
                    return Violation::err(
                        "a lease lasts for its TTL",
                        format!("lease {id} is gone after {lasted_us} us"),
                    );
                }
                link.shared().counts.etcd_expiries += 1;
                break;
            }
        }
    }
    Ok(())
}

/// Waits until all leases have expired and garbage collection has ended, records the rest of the history, and checks
/// everything.
pub(super) async fn last(link: SimLink) -> Result<(), Violation> {
    let state = loop {
        if let Some(told) = read::<LeasesPage>(&link, Read::Leases(LeasesQuery::default())).await {
            let LeasesPage { leases, state, .. } = told.or_else(unexpected)?;
            if let Some(state) = state.filter(|state| leases.is_empty() && !state.has_garbage()) {
                break state;
            }
        }
        link.think(TTL_US / 4).await;
    };
    while link.shared().etcd.recorded() < state.revision {
        record(&link, false).await?;
    }
    let everything = RangeRequest {
        key: no_end(),
        range_end: no_end(),
        ..RangeRequest::default()
    };
    let query = RangeQuery {
        request: Some(everything),
        skips_count: false,
        reads_import: false,
    };
    if let Some(Ok(RangePage {
        response: Some(response),
        ..
    })) = read(&link, Read::Range(query)).await
        && let Some(pair) = response.kvs.iter().find(|pair| pair.lease != 0)
    {
        return Violation::err("a lease takes its keys with it", format!("{pair:?}"));
    }
    let mut shared = link.shared();
    shared.counts.etcd_revisions = state.revision as u64;
    shared.etcd.check()
}
