//! CLIENT PAUSE and UNPAUSE.
//!
//! Outside cluster mode the cluster appears as one server, so all connected nodes pause. Each keeps the pause in memory
//! and times it by its own clock. A command that is paused stays with its session (a connection's state), which runs
//! nothing further until the driver (the server's event loop) calls `ClientSession::release`.

use quorate_proto::ClientsQuery;
use quorate_store::RouteMode;

use crate::commands::table::CommandSpec;
use crate::commands::transactions::TransactionState;
use crate::commands::{Handler, commands, once};
use crate::connection::CommandContext;
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, parse_i64};

commands! {
    for Handler { group: "connection", acl: "connection" }

    /// Stop processing commands from clients for some time
    "client|pause" "timeout:int [mode(WRITE | ALL)@6.2.0]" => pause {
        arity: -3, flags: "admin noscript loading stale", is_audited: true, alone: true,
        since: "3.0.0", complexity: "O(1)",
    }

    /// Resume processing of clients that were paused
    "client|unpause" => unpause {
        arity: 2, flags: "admin noscript loading stale", is_audited: true,
        since: "6.2.0", complexity: "O(N), N being the number of connections",
    }
}

/// A CLIENT PAUSE that is in effect on a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pause {
    /// When it ends, by the driver's monotonic clock.
    pub until_us: u64,
    /// Whether all commands wait, and not only the writes.
    pub stops_reads: bool,
}

impl Pause {
    /// Combines this pause with one that is in effect. As in Redis, the later end and the stricter mode count.
    #[must_use]
    pub fn after(self, earlier: Option<Self>) -> Self {
        earlier.map_or(self, |earlier| Self {
            until_us: self.until_us.max(earlier.until_us),
            stops_reads: self.stops_reads || earlier.stops_reads,
        })
    }

    /// Whether a command must wait for the end of the pause.
    pub(crate) fn stops(self, spec: &CommandSpec, args: &Args, transaction: &TransactionState) -> bool {
        let is_exec = spec.name == "exec" || spec.name == "once" && once::is_of_exec(args);
        match spec.name {
            // An operator must be able to end a pause of the whole cluster, also from a new connection.
            "auth" | "hello" | "client|unpause" | "quorate" => false,
            _ if self.stops_reads => true,
            _ if is_exec => transaction.writes(),
            _ => spec.may_write(),
        }
    }
}

/// `CLIENT PAUSE timeout [WRITE | ALL]`
fn pause(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if args.len() > 4 {
        return ctx.reply_error(&failure::malformed_subcommand("client", args.get(1)));
    }
    let stops_reads = !args.is(3, "write");
    if args.len() == 4 && stops_reads && !args.is(3, "all") {
        return Err(Failure::Fixed("ERR CLIENT PAUSE mode must be WRITE or ALL"));
    }
    let ms = parse_i64(args.get(2)).ok_or(Failure::Fixed("ERR timeout is not an integer or out of range"))?;
    if ms.checked_add_unsigned(ctx.wall_ms).is_none() {
        return Err(Failure::Fixed("ERR timeout is out of range"));
    }
    let ms = u64::try_from(ms).map_err(|_| Failure::Fixed("ERR timeout is negative"))?;
    tell_nodes(ctx, ClientsQuery::Pause { ms, stops_reads })
}

/// CLIENT UNPAUSE
fn unpause(ctx: &mut CommandContext<'_>, _: &Args) -> Handled {
    tell_nodes(ctx, ClientsQuery::Unpause)
}

fn tell_nodes(ctx: &mut CommandContext<'_>, query: ClientsQuery) -> Handled {
    ctx.ask_clients(query, ctx.routing().mode == RouteMode::Proxy);
    Ok(())
}
