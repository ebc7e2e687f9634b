//! What is going to happen: everything that the queue can hold.

use quorate_proto::{ForwardBody, PeerMessage};
use quorate_storage::StoreId;
use quorate_storage::engine::BatchSeq;
use quorate_store::ClientOutcome;

use crate::plan::Strike;
use crate::rng::Rng;

#[derive(Debug)]
pub(crate) enum Event {
    /// A process takes what came in, unless it has ended.
    Turn { node: usize, life: u64 },
    /// Something else is due for a process, unless it has ended.
    Due { node: usize, life: u64, what: Due },
    /// A message arrives, if its connection is still open.
    Deliver {
        from: usize,
        /// The worker that has sent it.
        sender: usize,
        to: usize,
        number: u64,
        message: Box<PeerMessage>,
    },
    /// A process starts.
    Start { node: usize },
    /// A node gets the newest release, and is restarted.
    Upgrade { node: usize },
    /// A pause ends.
    Resume { node: usize },
    /// A full disk has room again.
    Freed { node: usize },
    /// A pair tries to connect.
    Connect { a: usize, b: usize },
    /// A side learns that a connection begins.
    Opened {
        side: usize,
        other: usize,
        number: u64,
        life: u64,
    },
    /// A side learns that a connection ended.
    Closed { side: usize, other: usize, number: u64 },
    /// A connection on a link that is cut for good has been silent for so long that the transport gives it up.
    Silent { a: usize, b: usize },
    /// These directions of the network work again.
    Unblock { pairs: Vec<(usize, usize)> },
    /// A fault strikes or goes on, unless faults have ended.
    Fault(Box<FaultStep>),
    /// A client of the seed asks.
    Ask(Asker),
    /// A command of Quorate's client may go on.
    Command { command: u64 },
    /// A call of a script's client goes on.
    Call(CallStep),
    /// A client with scripts or waits goes on.
    Queues(QueueStep),
    /// A client of ordered keys goes on.
    Ordered(OrderedStep),
    /// A client with transactions over shards may have waited long enough.
    Transactions,
    /// A node asks the controller for ids.
    TakeIds,
    /// An operator changes the users.
    ChangeUsers,
    /// The operator looks at the placement again.
    Placement(PlacementStep),
}

/// What is due for a process.
#[derive(Debug)]
pub(crate) enum Due {
    /// A tick, or the end of a worker's rest.
    Tick,
    /// A log sync ends.
    Synced { worker: usize },
    /// The engine has become durable.
    Durable { worker: usize, up_to: BatchSeq },
    /// Housekeeping of the log.
    Maintain,
    /// A round of scripts ends.
    Round { worker: usize, number: u64 },
    /// A job ends.
    Job { worker: usize, number: u64 },
}

/// A command that was sent on a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Ticket(pub(crate) usize);

/// What happens to the clients of ordered keys.
#[derive(Debug)]
pub(crate) enum OrderedStep {
    /// The program with this number has waited long enough.
    Wake(usize),
    /// A request arrives for which nobody waits.
    Stray(Box<ForwardBody>),
}

/// What a client with scripts or waits does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QueueStep {
    /// The client with this number begins something new.
    Next(usize),
    /// The job with this number is sent again.
    Repeat(usize),
    /// A command is interrupted, unless it has ended.
    Cut(Ticket),
}

#[derive(Debug)]
pub(crate) enum FaultStep {
    /// One of the schedule strikes.
    Strike(Strike),
    /// Links that are blocked and open in turn change over.
    Flap {
        pairs: Vec<(usize, usize)>,
        is_blocked: bool,
        period_us: u64,
        until_us: u64,
    },
    /// A bad clock is good again.
    Steady { node: usize },
    /// A wall clock that was set wrong by so much is right again.
    WallBack { node: usize, by_ms: i64 },
    /// A node is struck that has taken a step of a batch on this shard.
    MidBatch { node: usize, shard: u64, rng: Rng },
    /// A fault of several steps goes on, with draws of its own.
    Next { step: Step, rng: Rng },
}

/// A step of a fault that was begun.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// A leader is struck.
    Depose { node: usize },
    /// A node loses power.
    PowerLoss { node: usize },
    /// A node that was damaged restarts, and will do so `left` more times.
    Restart { node: usize, left: u64 },
    /// A node is cut off.
    CutOff { node: usize },
    /// Nothing gets out of a node any more.
    Mute { node: usize, lasts_us: u64 },
    /// A node is struck because a change is under way.
    StrikeMidChange { node: usize },
    /// A node between a shard's leader and one that does not hear it restarts; so many are left.
    Bridge { shard: u64, far: usize, left: u64 },
}

/// Who asks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Asker {
    /// A client with this number.
    Client(usize),
    /// A client in a hurry, which asks for the hot key half of the time, and so often after this one.
    Burst { client: usize, hot: usize, left: u64 },
    /// The last phase; the request is one of those that must be answered well.
    Last(LastTask),
}

/// What the last phase wants done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LastTask {
    /// A write on a key, through a node.
    Write { key: usize, node: usize },
    /// The last read of a key.
    Read { key: usize },
}

/// What happens to a call of a script's client on its way.
#[derive(Debug)]
pub(crate) enum CallStep {
    /// A client looks what its program does next.
    Next { client: usize },
    /// A client asks.
    Attempt { call: usize },
    /// The request reaches the node.
    Arrive { call: usize, attempt: u64 },
    /// The outcome reaches the client.
    Answer {
        call: usize,
        attempt: u64,
        outcome: Box<ClientOutcome>,
    },
    /// The connection to the node cannot be made, or broke.
    Broken {
        call: usize,
        attempt: u64,
        may_be_applied: bool,
    },
    /// The client has waited long enough for this attempt.
    TimedOut { call: usize, attempt: u64 },
}

/// What the operator of the placement looks at again.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PlacementStep {
    /// Whether the machine that asked has an id.
    Birth,
    /// Whether a store is removed.
    Removal(StoreId),
    /// A cluster that grows gets its next store.
    Growth,
}
