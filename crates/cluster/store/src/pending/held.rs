//! For admission control: the cost of the requests that a leader has admitted, but that its data model *holds* back from
//! the Raft log. Cost is counted in rows, each about a microsecond of work. The *window* is the most that may be unapplied.
//!
//! Some hold up every later write, as a script does, and so count against the shard's window. Others wait to one side,
//! for a lock or in a coordinator, while the shard goes on. Those count only against their own client (A8). Otherwise one
//! locked key could close the whole shard.
//!
//! Codes such as A8 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use super::cost::Cost;
use super::fair_queue::Client;

/// The cost of what a shard's model keeps.
#[derive(Debug, Default)]
pub struct Held {
    /// The cost of the requests that hold up every later write.
    ahead_rows: u64,
    /// The cost of the other requests, by client.
    aside: BTreeMap<Client, Aside>,
}

#[derive(Clone, Copy, Debug)]
struct Aside {
    rows: u64,
    /// The earliest time at which one of these requests last saw progress.
    progress_us: u64,
}

impl Held {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.ahead_rows == 0 && self.aside.is_empty()
    }

    #[inline]
    pub(crate) fn has_aside(&self) -> bool {
        !self.aside.is_empty()
    }

    /// The cost of the requests that later writes wait behind.
    #[inline]
    pub(crate) fn ahead_rows(&self) -> u64 {
        self.ahead_rows
    }

    /// Adds a request that later writes wait behind.
    pub fn add_ahead(&mut self, cost: Cost) {
        self.add_rows_ahead(cost.rows());
    }

    pub(crate) fn add_rows_ahead(&mut self, rows: u64) {
        self.ahead_rows += rows;
    }

    /// Adds a request that waits to one side, and last saw progress at `progress_us`.
    pub fn add_aside(&mut self, client: Option<Client>, cost: Cost, progress_us: u64) {
        if let Some(client) = client {
            let aside = self.aside.entry(client).or_insert(Aside { rows: 0, progress_us });
            (aside.rows, aside.progress_us) = (aside.rows + cost.rows(), aside.progress_us.min(progress_us));
        }
    }

    /// If a client has used up its share of `window_rows`, when the requests that fill it last saw progress.
    #[inline]
    pub(crate) fn blocks(&self, client: Client, window_rows: u64) -> Option<u64> {
        let aside = self.aside.get(&client)?;
        (aside.rows >= window_rows / self.aside.len() as u64).then_some(aside.progress_us)
    }
}
