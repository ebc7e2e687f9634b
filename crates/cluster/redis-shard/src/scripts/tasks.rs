//! The work that is handed to the driver (the server or the simulator), to run on a thread with a Lua
//! interpreter: a shard's scripts, a read-only script, or a *pass*: one execution of a batch of cross-shard
//! transactions at their coordinator. The driver turns the store's `Task` into a `Round`, runs it, and hands
//! the result back.
//!
//! Codes such as X3 name rules in `docs/internals/rules.md`.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use quorate_model_redis::scripts::Runner;
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{Found, ScriptTaskRead, Task};

use crate::coordinator::pass::{Pass, PassResult};
use crate::scripts::overlay::Overlay;
use crate::scripts::read_only::ScriptRead;
use crate::scripts::run_round;

/// The scripts of a shard, a read-only script, or a pass over a batch of transactions.
#[derive(Debug)]
pub struct Round(Box<RoundOf>, Option<ScriptTaskRead>);

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "it always travels in a box")]
pub(crate) enum RoundOf {
    Shard(run_round::Round, Overlay),
    Read(ScriptRead),
    Batch(Pass),
}

/// What a [`Round`] has done. The driver passes it to [`RedisStore::round_ended`](crate::RedisStore::round_ended).
#[derive(Debug)]
pub struct RoundResult(pub(crate) RoundEnd);

#[derive(Debug)]
pub(crate) enum RoundEnd {
    Shard(Box<run_round::ShardRoundResult>),
    Read(ScriptTaskRead, Result<Found, EngineError>),
    Batch(PassResult),
}

impl RoundOf {
    /// The task for a round that serves no read.
    pub(crate) fn into_task(self) -> Task {
        Task {
            work: Box::new(self),
            read: None,
        }
    }
}

impl From<Task> for Round {
    fn from(task: Task) -> Self {
        Self(
            task.work.downcast().expect("only this model has tasks"),
            task.read,
        )
    }
}

impl Round {
    /// Whether this is a read-only script, for which no write waits.
    #[must_use]
    pub fn is_read(&self) -> bool {
        matches!(*self.0, RoundOf::Read(..))
    }

    /// Whether this is a coordinator's pass over a batch, which reads fetched rows instead of the engine.
    #[must_use]
    pub fn is_pass(&self) -> bool {
        matches!(*self.0, RoundOf::Batch(..))
    }

    /// The flag that is set when the running script must be stopped.
    #[must_use]
    pub fn is_killed(&self) -> Arc<AtomicBool> {
        match &*self.0 {
            RoundOf::Shard(round, _) => Arc::clone(&round.is_killed),
            RoundOf::Read(read) => Arc::clone(&read.is_killed),
            RoundOf::Batch(pass) => Arc::clone(&pass.signals.is_killed),
        }
    }

    /// Runs at least the first request, and others as long as there is time.
    pub fn run(self, runner: &mut dyn Runner) -> RoundResult {
        RoundResult(match *self.0 {
            RoundOf::Shard(round, overlay) => RoundEnd::Shard(Box::new(round.run(overlay, runner))),
            RoundOf::Read(read) => {
                RoundEnd::Read(self.1.expect("the store has named the read"), read.run(runner))
            }
            RoundOf::Batch(pass) => RoundEnd::Batch(pass.run(runner)),
        })
    }
}
