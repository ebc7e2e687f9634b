//! The requests that wait at a shard's leader because it has too much unapplied work to admit them to its log. Clients
//! are served fairly, by the cost of their requests. `admission` decides when the next one may go.
//!
//! Codes such as A10 name rules in `docs/internals/rules.md`.

use quorate_storage::StoreId;

use crate::pending::fair_queue::{Backlog, Client, FairQueue};
use crate::pending::held::Held;
use crate::pending::waiters::ForLeader;

#[derive(Debug, Default)]
pub(crate) struct AdmissionQueue {
    pub(super) waiting: FairQueue<Queued>,
    /// The shard's version by which they were routed.
    pub(super) version: u64,
    /// Whether a request waits whose turn it is. New ones must then not take the room that becomes free.
    pub(super) is_contended: bool,
    /// The cost of admitted requests that wait in the shard's model. It is counted now and then, and raised with each
    /// admission in between. So it may be too high, but not too low.
    pub(crate) held: Held,
    /// A tick in which the leader waited for its majority, and the cost that it has admitted in it.
    pub(super) paced: (u64, u64),
}

#[derive(Debug)]
pub(super) struct Queued {
    pub(super) request: ForLeader,
    pub(super) since_us: u64,
}

impl AdmissionQueue {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    #[inline]
    pub(crate) fn has(&self, client: Client) -> bool {
        self.waiting.has(client)
    }

    /// Takes out all requests, those of each client in order.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = ForLeader> + use<> {
        self.is_contended = false;
        let all = self.waiting.extract(|_, _| true);
        all.into_iter().map(|queued| queued.request)
    }

    /// Drops the requests of a store whose connection has broken. It has ended their attempts, and sends them again.
    pub(crate) fn forget(&mut self, store: StoreId) {
        self.waiting.extract(|client, _| client.store == store);
        self.is_contended &= !self.is_empty();
    }

    pub(crate) fn backlogs(&self) -> impl Iterator<Item = Backlog> {
        (self.waiting.flows()).map(|(client, items, rows)| Backlog {
            client,
            requests: items.len() as u64,
            rows: items.len() as u64 * rows,
            since_us: items[0].since_us,
        })
    }
}
