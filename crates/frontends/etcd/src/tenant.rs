//! A *tenant*: what a node keeps for the clients of one etcd key space, of which a cluster can have several, and their share
//! of its resources.
//!
//! Memory, watches and connections are divided by one rule, [`is_fair_share`]. Calls wait instead of failing: each needs a
//! *place* (a semaphore's permit). A tenant has a few of its own, and competes for the others with a bounded number of calls.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use quorate_acl::Table;
use quorate_api::etcd::{Call, Destination};
use quorate_model_etcd::{Read, Write};
use quorate_tikv::transport::{Usage, is_fair_share};
use tokio::sync::Semaphore;

use crate::feed::Feed;
use crate::node::{Options, Permit};

/// The most watches of a node. Each takes about 400 bytes.
const WATCHES_MAX: usize = 1_000_000;
/// So many calls of a tenant can be in progress whatever the others do.
const RESERVED_CALLS: usize = 4;
/// So many calls on leases can pass the tenant's own backlog, so that no lease expires because of it.
const LEASE_CALLS: usize = 8;
/// A write counts as one more call for so many bytes. Tenants share the log and the links, where nobody can pass it.
const CALL_BYTES: usize = 8 << 10;
/// A page of a range counts as so many calls, because it may be long.
const RANGE_WEIGHT: usize = 4;
/// Writes and ranges count so many times while other tenants are connected.
const SHARING_WEIGHT: usize = 8;

/// So many long responses of a tenant are translated to JSON at a time. Each has buffers of its own.
const TRANSLATIONS: usize = 4;

/// Names a range at a revision: the revision, its range end and its key.
pub(crate) type RangeAt = (i64, Vec<u8>, Vec<u8>);

/// What the tenants of a node share.
pub(crate) struct Resources {
    calls: Arc<Semaphore>,
    calls_max: usize,
    watches: Arc<Pool>,
    connections: Arc<Pool>,
}

impl Resources {
    pub(crate) fn new(options: &Options) -> Self {
        let pool = |most| {
            Arc::new(Pool {
                used: AtomicUsize::new(0),
                most,
            })
        };
        Self {
            calls: Arc::new(Semaphore::new(options.calls_max)),
            calls_max: options.calls_max,
            watches: pool(WATCHES_MAX),
            connections: pool(options.connections_max),
        }
    }
}

/// A key space from its creation to its deletion. A later one of the same name shares nothing with it.
pub(crate) struct Tenant {
    pub(crate) key_space: Destination,
    /// The highest revision that this node has told a client.
    pub(crate) told_revision: AtomicI64,
    /// Whether the local replica has reached its leader since the node's start.
    pub(crate) has_caught_up: AtomicBool,
    /// The users that the node had when the leader last confirmed the key space's id.
    confirmed_for: Mutex<Weak<Table>>,
    feed: Mutex<Feed>,
    /// How many keys are left for the clients that are reading a range in pages.
    counts: Mutex<BTreeMap<RangeAt, i64>>,
    pub(crate) memory: Arc<Usage>,
    pub(crate) translations: Semaphore,
    /// One snapshot at a time has a view of the shard, and takes space on the disk until it is sent.
    pub(crate) snapshots: Arc<Semaphore>,
    /// Likewise one range at a time has a view, so that the shard has some left for backups.
    pub(crate) ranges_in_view: Arc<Semaphore>,
    pub(crate) watches: Arc<Share>,
    pub(crate) connections: Arc<Share>,
    /// The calls that have a place or compete for one. They are at most half of the shared places.
    admitted_calls: Arc<Semaphore>,
    admitted_max: usize,
    lease_calls: Arc<Semaphore>,
    reserved_calls: Arc<Semaphore>,
    shared_calls: Arc<Semaphore>,
}

impl Tenant {
    pub(crate) fn new(key_space: Destination, shared: &Resources) -> Arc<Self> {
        let share = |pool| {
            Arc::new(Share {
                used: AtomicUsize::new(0),
                pool: Arc::clone(pool),
            })
        };
        Arc::new(Self {
            key_space,
            told_revision: AtomicI64::new(0),
            has_caught_up: AtomicBool::new(false),
            confirmed_for: Mutex::default(),
            feed: Mutex::default(),
            counts: Mutex::default(),
            memory: Arc::default(),
            translations: Semaphore::new(TRANSLATIONS),
            snapshots: Arc::new(Semaphore::new(1)),
            ranges_in_view: Arc::new(Semaphore::new(1)),
            watches: share(&shared.watches),
            connections: share(&shared.connections),
            admitted_calls: Arc::new(Semaphore::new(shared.calls_max / 2)),
            admitted_max: shared.calls_max / 2,
            lease_calls: Arc::new(Semaphore::new(LEASE_CALLS)),
            reserved_calls: Arc::new(Semaphore::new(RESERVED_CALLS)),
            shared_calls: Arc::clone(&shared.calls),
        })
    }

    /// Whether this key space still existed when the node had these users already. Then none of them is the user of a later
    /// one with its name, because a deletion disables the bound users.
    pub(crate) fn is_confirmed_for(&self, users: &Arc<Table>) -> bool {
        self.confirmed_for.lock().as_ptr() == Arc::as_ptr(users)
    }

    pub(crate) fn confirm_for(&self, users: &Arc<Table>) {
        *self.confirmed_for.lock() = Arc::downgrade(users);
    }

    /// Waits for a place for a call.
    pub(crate) async fn permit(&self, call: &Call) -> Permit {
        let is_alone = self.connections.used() >= self.connections.pool.used.load(Relaxed);
        let factor = if is_alone { 1 } else { SHARING_WEIGHT };
        match call {
            // A tenant has one poll, which mostly waits. It must not queue behind the writes that it is to report.
            Call::Read(Read::Events(query), _) if query.follows => Arc::new(()),
            Call::Read(Read::KeepAlive(_), _) | Call::Write(Write::Renew(_) | Write::Revoke(_)) => {
                tokio::select! {
                    biased;
                    place = Arc::clone(&self.lease_calls).acquire_owned() => Arc::new(place),
                    permit = self.queue(1) => permit,
                }
            }
            Call::Write(Write::Txn(txn)) => self.queue(factor * (1 + txn.encoded_len() / CALL_BYTES)).await,
            Call::Read(Read::Range(query), _)
                if query.request.iter().any(|range| !range.range_end.is_empty()) =>
            {
                self.queue(factor * RANGE_WEIGHT).await
            }
            Call::View(_) | Call::InView(..) => self.queue(factor * RANGE_WEIGHT).await,
            _ => self.queue(1).await,
        }
    }

    /// Waits behind the tenant's earlier calls, as so many of them.
    async fn queue(&self, weight: usize) -> Permit {
        let acquire = |places| Semaphore::acquire_owned(Arc::clone(places));
        let weight = weight.min(self.admitted_max / 2) as u32;
        let admitted = Arc::clone(&self.admitted_calls).acquire_many_owned(weight).await;
        let place = tokio::select! {
            biased;
            place = acquire(&self.reserved_calls) => place,
            place = acquire(&self.shared_calls) => place,
        };
        Arc::new((admitted, place))
    }

    pub(crate) fn feed(&self) -> MutexGuard<'_, Feed> {
        self.feed.lock()
    }

    pub(crate) fn counts(&self) -> MutexGuard<'_, BTreeMap<RangeAt, i64>> {
        self.counts.lock()
    }
}

/// A node's watches or connections.
struct Pool {
    used: AtomicUsize,
    most: usize,
}

/// A tenant's part of a [`Pool`].
pub(crate) struct Share {
    used: AtomicUsize,
    pool: Arc<Pool>,
}

/// One unit of a [`Share`], until it is dropped.
pub(crate) struct Slot(Arc<Share>);

impl Share {
    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub(crate) fn take(self: &Arc<Self>) -> Option<Slot> {
        let [own, all] = [&self.used, &self.pool.used].map(|used| used.fetch_add(1, Relaxed) + 1);
        // A slot that is not taken undoes the counts when it is dropped.
        let slot = Slot(Arc::clone(self));
        is_fair_share(own, all, self.pool.most).then_some(slot)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.used.fetch_sub(1, Relaxed);
        self.0.pool.used.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn greedy_tenants_leave_calls_and_connections_to_the_next() {
        let shared = Resources::new(&Options {
            calls_max: 100,
            connections_max: 400,
            ..Options::default()
        });
        let tenants = [(); 4].map(|()| Tenant::new(Destination::default(), &shared));
        // The second round shows that all was given back.
        for _ in 0..2 {
            let calls = tenants
                .each_ref()
                .map(|tenant| Vec::from_iter(std::iter::from_fn(|| tenant.queue(1).now_or_never())));
            assert_eq!(calls.each_ref().map(Vec::len), [50, 50, 12, RESERVED_CALLS]);
            let renewal = Call::Write(Write::Renew(Default::default()));
            assert!(tenants[0].permit(&renewal).now_or_never().is_some());
            let connections = tenants
                .each_ref()
                .map(|tenant| Vec::from_iter(std::iter::from_fn(|| tenant.connections.take())));
            assert_eq!(connections.each_ref().map(Vec::len), [300, 75, 19, 5]);
        }
    }
}
