//! Commands that block their connection: BLPOP, XREAD BLOCK and the like, and WAIT.
//!
//! No later command of the connection runs meanwhile. Unlike a multi-step command, a blocked one also reacts to events besides
//! its outcomes: its client may disconnect, and another may unblock it. `keys` and `multi_slot` wait for data, and `replicas`
//! for replication.

pub(crate) mod keys;
mod multi_slot;
mod replicas;

use quorate_proto::{Answer, ClientsQuery, Reply};
use quorate_store::ClientOutcome;

use super::{Handler, commands, integer};
use crate::connection::{CommandContext, WaitContext};
use crate::failure::{self, Failure, Handled};
use crate::wire::Args;

commands! {
    for Handler { group: "connection", acl: "connection" }

    /// Unblock a client blocked in a blocking command from a different connection
    "client|unblock" "client-id:int [timeout_error(TIMEOUT | ERROR)]" => unblock {
        arity: -3, flags: "admin noscript loading stale",
        since: "5.0.0", complexity: "O(N), N being the number of connections",
    }

    /// Wait for the synchronous replication of all the write commands sent in the context of the current connection
    "wait" "numreplicas:int timeout:int" => replicas::wait {
        arity: 3, group: "generic", tips: "request_policy:all_shards response_policy:agg_min",
        alone: true,
        since: "3.0.0", complexity: "O(1)",
    }

    /// Wait until the writes of the current connection are on the disks of the master and of replicas
    "waitaof" "numlocal:int numreplicas:int timeout:int" => replicas::wait_for_disks {
        arity: 4, group: "generic", tips: "request_policy:all_shards response_policy:agg_min",
        alone: true,
        since: "7.2.0", complexity: "O(1)",
    }
}

/// The state of a command that blocks its connection.
pub(crate) trait Blocking: std::fmt::Debug + Send + Sync + 'static {
    /// Sends the requests that are due: at the start, and after [`Progress::AwaitsUsers`].
    fn proceed(&mut self, ctx: &mut WaitContext<'_>) -> Progress;

    /// Takes the outcome of a request. It may belong to an earlier blocking command, and is then ignored.
    fn take(&mut self, id: u32, outcome: ClientOutcome, ctx: &mut WaitContext<'_>) -> Progress;

    /// Handles a CLIENT UNBLOCK from another client.
    fn unblock(&mut self, with_error: bool, ctx: &mut WaitContext<'_>) -> Progress;

    /// Gives up if that loses nothing, because the client has disconnected.
    fn hang_up(&mut self, ctx: &mut WaitContext<'_>) -> Progress;

    /// Whether the command is waiting for a call of [`Blocking::proceed`].
    fn is_held(&self) -> bool {
        false
    }

    /// Whether its keys are in several slots, so that it takes an element in a cross-shard transaction.
    fn spans_slots(&self) -> bool {
        false
    }
}

/// How a blocked command stands after a call.
#[must_use]
pub(crate) enum Progress {
    Waits,
    /// It was woken, but cannot check its permissions until this node's copy of the users is confirmed.
    AwaitsUsers,
    /// It replies as a single request for `slot` with this outcome would.
    Ended {
        outcome: ClientOutcome,
        slot: u16,
        is_write: bool,
    },
    /// It ends without a reply, and so does its connection.
    Abandoned,
}

impl Progress {
    /// The end of a command that has written nothing.
    fn ended(outcome: ClientOutcome) -> Self {
        Self::Ended {
            outcome,
            slot: 0,
            is_write: false,
        }
    }
}

/// The reply to a command that CLIENT UNBLOCK has ended with an error.
fn unblocked() -> Answer {
    Answer::Reply(Reply::of(|reply| {
        reply.error(b"UNBLOCKED client unblocked via CLIENT UNBLOCK")
    }))
}

/// `CLIENT UNBLOCK client-id [TIMEOUT | ERROR]`
fn unblock(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let with_error = match args
        .iter()
        .skip(3)
        .map(<[u8]>::to_ascii_lowercase)
        .collect::<Vec<_>>()[..]
    {
        [] => false,
        [ref reason] if reason == b"timeout" || reason == b"error" => reason == b"error",
        [_] => {
            return Err(Failure::Fixed(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
        _ => {
            return ctx.reply_error(&failure::malformed_subcommand("client", args.get(1)));
        }
    };
    let client = integer(args.get(2))?.cast_unsigned();
    ctx.ask_clients(ClientsQuery::Unblock { client, with_error }, true);
    Ok(())
}
