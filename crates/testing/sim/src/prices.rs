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
    // Fitted on Intel(R) Xeon(R) Processor @ 2.00GHz.
    // The typical error for a load is 59 %.
    match item {
        Item::Turn => 14_900.0,
        Item::Packet => 7_270.0,
        Item::Sync => 169_000.0,
        Item::Command => 22.1,
        Item::Forward => 610.0,
        Item::Message => 288.0,
        Item::Entry => 31_500.0,
        Item::Row => 2_900.0,
        Item::Read => 1_910.0,
        Item::Byte => 3.62,
        Item::Job => 239_000.0,
        Item::Script => 4_540.0,
        Item::Transaction => 50_500.0,
    }
}
