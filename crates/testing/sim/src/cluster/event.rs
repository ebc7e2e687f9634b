//! The events in the simulator's queue. `World` takes them out in the order of virtual time, and dispatches them.
//!
//! `node` is a machine's index. `life` counts its process starts, so that an event for a dead process is ignored. In
//! network events, `number` identifies a connection between two nodes in the same way. Faults come in a run's *safety
//! phase*. In the *liveness phase* after it, the cluster must recover.

use quorate_proto::{ForwardBody, PeerMessage};
use quorate_storage::StoreId;
use quorate_storage::engine::BatchSeq;
use quorate_store::ClientOutcome;

use super::turn::Turn;
use crate::plan::Strike;
use crate::rng::Rng;

#[derive(Debug)]
pub(crate) enum Event {
    /// A process runs one iteration of its event loop, unless it has ended.
    Turn { node: usize, life: u64 },
    /// The simulated processor time of a worker's turn has passed, so its effects happen, unless the process has ended.
    TurnEnds { node: usize, life: u64, turn: Box<Turn> },
    /// A timer or I/O of a process completes, unless the process has ended.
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
    /// A packet has left a link with limited bandwidth, unless its connection has broken.
    PacketSent { from: usize, to: usize, number: u64 },
    /// A process starts.
    Start { node: usize },
    /// A node gets the newest release, and is restarted.
    Upgrade { node: usize },
    /// A node gets the older release again, and is restarted.
    RollBack { node: usize },
    /// An operator tries to finish a *held* upgrade, in which the cluster has kept its old version so far.
    FinishUpgrade,
    /// A pause ends.
    Resume { node: usize },
    /// A full disk has free space again.
    Freed { node: usize },
    /// Two nodes try to connect.
    Connect { a: usize, b: usize },
    /// One side learns that a connection was established.
    Opened {
        side: usize,
        other: usize,
        number: u64,
        life: u64,
    },
    /// One side learns that a connection was closed.
    Closed { side: usize, other: usize, number: u64 },
    /// The transport times out a silent connection on a permanently cut link.
    Silent { a: usize, b: usize },
    /// These directions of the network work again.
    Unblock { pairs: Vec<(usize, usize)> },
    /// A fault is injected or continues. Ignored in the liveness phase.
    Fault(Box<FaultStep>),
    /// A client of the key-value workload sends a request.
    Ask(Asker),
    /// A command in the client library's retry logic resumes.
    Command { command: u64 },
    /// A call of a scripted test's client takes its next step.
    Call(CallStep),
    /// A client of the `queues` workload takes its next step.
    Queues(QueueStep),
    /// A client of the `ordered` workload takes its next step.
    Ordered(OrderedStep),
    /// A timer of the cross-shard `transactions` workload fires.
    Transactions,
    /// The clients that overload the cluster look for their replies.
    Crowd,
    /// A timer of the archiver fires.
    Archiver,
    /// A node asks the controller for ids.
    TakeIds,
    /// An operator changes the users.
    ChangeUsers,
    /// The placement operator takes its next step.
    Placement(PlacementStep),
}

/// A timer or I/O completion of a process.
#[derive(Debug)]
pub(crate) enum Due {
    /// A tick, or a descheduled worker may run again.
    Tick,
    /// A log sync ends.
    Synced { worker: usize, began_us: u64 },
    /// The engine has become durable.
    Durable { worker: usize, up_to: BatchSeq },
    /// Housekeeping of the log.
    Maintain,
    /// A batch of scripts finishes on its thread.
    Round { worker: usize, number: u64 },
    /// A background job finishes.
    Job { worker: usize, number: u64 },
}

/// Identifies a command that the `queues` workload sent on a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Ticket(pub(crate) usize);

/// An event of the `ordered` workload.
#[derive(Debug)]
pub(crate) enum OrderedStep {
    /// The timer of the client program with this number fires.
    Wake(usize),
    /// A late duplicate of a request arrives, which no client waits for.
    Stray(Box<ForwardBody>),
}

/// An event of the `queues` workload.
#[derive(Clone, Copy, Debug)]
pub(crate) enum QueueStep {
    /// The client with this number begins its next operation.
    Next(usize),
    /// The job (one client operation) with this number is sent again.
    Repeat(usize),
    /// A command is interrupted, unless it has ended.
    Cut(Ticket),
}

#[derive(Debug)]
pub(crate) enum FaultStep {
    /// A scheduled fault is injected.
    Strike(Strike),
    /// Flapping links toggle between blocked and open.
    Flap {
        pairs: Vec<(usize, usize)>,
        is_blocked: bool,
        period_us: u64,
        until_us: u64,
    },
    /// A clock's rate returns to within the drift bound.
    Steady { node: usize },
    /// A wall clock's jump of `by_ms` is undone.
    WallBack { node: usize, by_ms: i64 },
    /// A fault hits a node that has just taken a step of a cross-shard batch on this shard.
    MidBatch { node: usize, shard: u64, rng: Rng },
    /// An operator asks for another merge, and will do so `left` more times.
    Merge { left: u64, rng: Rng },
    /// A multi-step fault continues, with its own random stream.
    Next { step: Step, rng: Rng },
}

/// A step of a multi-step fault.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// A leader is killed or partitioned.
    Depose { node: usize },
    /// A node loses power.
    PowerLoss { node: usize },
    /// A node that was damaged restarts, and will do so `left` more times.
    Restart { node: usize, left: u64 },
    /// A node loses its log or its engine, or bits of its log flip.
    Damage { node: usize },
    /// A node loses the log of a replica that is empty, or whose shard has an id above `newest`. Tried `left` more times
    /// while there is none.
    LoseNewLog { newest: u64, left: u64 },
    /// A node is partitioned from all others.
    CutOff { node: usize },
    /// A node's outgoing links are blocked.
    Mute { node: usize, lasts_us: u64 },
    /// A node is killed or partitioned during a placement or membership change.
    StrikeMidChange { node: usize },
    /// A node that reaches both the shard's leader and `far`, which is cut off from the leader, restarts. `left` counts
    /// the restarts.
    Bridge { shard: u64, far: usize, left: u64 },
}

/// The origin of a key-value request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Asker {
    /// A client with this number.
    Client(usize),
    /// A client in a burst around a fault. It uses the key `hot` half of the time, and sends `left` more requests.
    Burst { client: usize, hot: usize, left: u64 },
    /// A task of the liveness phase, which must succeed.
    Last(FinalTask),
}

/// A request that must succeed in the liveness phase.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FinalTask {
    /// A write on a key, through a node.
    Write { key: usize, node: usize },
    /// The final read of a key.
    Read { key: usize },
}

/// A step of a call by a scripted test's client.
#[derive(Debug)]
pub(crate) enum CallStep {
    /// The client takes the next call from its program.
    Next { client: usize },
    /// The client sends an attempt.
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
    /// The attempt times out at the client.
    TimedOut { call: usize, attempt: u64 },
}

/// A timer of the placement operator.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PlacementStep {
    /// Check whether the joining machine has been given a store id.
    Birth,
    /// Check whether a store has been removed.
    Removal(StoreId),
    /// Add the next store to a growing cluster.
    Growth,
}
