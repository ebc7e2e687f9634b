//! What a node's work costs in processor time. With prices in its [plan](crate::Plan::prices), a simulated worker is busy
//! for the cost of each turn (one iteration of its event loop), so that a cluster has a finite throughput.
//!
//! Every item can be counted on a real node too. `scripts/sim-prices` does so under many loads, and fits the prices to the
//! processor time of the whole process. So they include the kernel's part, and that of flushes and compactions.

/// A kind of work that has a price.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Item {
    /// An iteration of the event loop.
    Turn,
    /// A TCP segment, sent or received. All that one turn sends to a peer or a client shares one.
    Packet,
    /// A write and sync of the Raft log, without the wait for the disk.
    Sync,
    /// A client's command.
    Command,
    /// A request that is forwarded to another node.
    Forward,
    /// A message to or from another node.
    Message,
    /// A log entry that is applied.
    Entry,
    /// A row that is written to the state engine.
    Row,
    /// A linearizable read.
    Read,
    /// A byte to or from the network, or to the log.
    Byte,
    /// Work for another thread: a background job, a round of scripts, or a pass over a batch of transactions.
    Job,
    /// A Lua script in such a round.
    Script,
    /// A cross-shard transaction, at its coordinator.
    Transaction,
}

impl Item {
    /// All items, in the order of their declaration.
    pub const ALL: [Self; 13] = [
        Self::Turn,
        Self::Packet,
        Self::Sync,
        Self::Command,
        Self::Forward,
        Self::Message,
        Self::Entry,
        Self::Row,
        Self::Read,
        Self::Byte,
        Self::Job,
        Self::Script,
        Self::Transaction,
    ];
}

/// The price of each item, in nanoseconds.
pub type Prices = fn(Item) -> f64;

/// The prices of real nodes. `scripts/sim-prices BINARY --write` replaces this file from the body on.
#[must_use]
pub fn real_prices(item: Item) -> f64 {
    // Estimated from bench/instructions.json and docs/performance.md.
    match item {
        Item::Turn => 4_000.0,
        Item::Packet => 5_000.0,
        Item::Sync => 25_000.0,
        Item::Command => 1_000.0,
        Item::Forward => 1_000.0,
        Item::Message => 600.0,
        Item::Entry => 1_500.0,
        Item::Row => 1_500.0,
        Item::Read => 1_200.0,
        Item::Byte => 2.5,
        Item::Job => 15_000.0,
        Item::Script => 8_000.0,
        Item::Transaction => 8_000.0,
    }
}
