//! RAW and TXN: commands on the ordered key spaces, which TiKV's clients reach by gRPC.
//!
//! Each command is one request, which any node forwards. The TXN commands are the steps of Percolator's two-phase
//! commit over MVCC data, and the client coordinates them.

mod parse;

use bytes::Bytes;
use quorate_proto::ordered::OrderedWrite;
use quorate_proto::{Answer, ForwardBody, Op, Query};
use quorate_store::Target;
use quorate_store::rsm::CONTROLLER;

use super::server::command_info::manual::manual;
use super::table::{self, CommandSpec};
use super::{Handler, commands};
use crate::connection::reply::Shape;
use crate::connection::reply::ordered::write;
use crate::connection::{CommandContext, Part};
use crate::failure::Handled;
use crate::wire::{Args, Protocol, encoded};

pub(crate) use parse::body;

commands! {
    for Handler { group: "generic" }

    /// A container for commands on ordered keys without transactions
    "raw" {
        arity: -2, since: "1.0.0", complexity: "Depends on subcommand.",
    }

    /// A container for the steps of transactions on ordered keys
    "txn" {
        arity: -2, since: "1.0.0", complexity: "Depends on subcommand.",
    }

    /// Delete an ordered key
    "raw|del" "name [CF family]" => run {
        arity: -3, flags: "write noscript", since: "1.0.0", complexity: "O(log N)", order: Plain,
    }

    /// Get the value of an ordered key
    "raw|get" "name [CF family]" => run {
        arity: -3, flags: "readonly noscript", since: "1.0.0", complexity: "O(log N)",
    }

    /// Show helpful text about the different subcommands
    "raw|help" => help {
        arity: 2, flags: "loading stale", since: "1.0.0", complexity: "O(1)",
    }

    /// Set an ordered key to a value
    "raw|put" "name value [CF family]" => run {
        arity: -4, flags: "write noscript", since: "1.0.0", complexity: "O(log N)", order: Plain,
    }

    /// Get a page of pairs in order, behind the key at which the rest begins
    "raw|scan" "[PREFIX prefix] [FROM start] [TO end] [REV] [LIMIT count:int] [CF family]" => run {
        arity: -2, flags: "readonly noscript", since: "1.0.0", complexity: "O(log N + M) for M pairs",
    }

    /// Turn the locks of a transaction into versions
    "txn|commit" "start:int commit:int name..." => run {
        arity: -5, flags: "write noscript", since: "1.0.0", complexity: "O(M log N) for M keys", order: Plain,
    }

    /// Get the value that a key had at a timestamp
    "txn|get" "timestamp:int name" => run {
        arity: 4, flags: "readonly noscript", since: "1.0.0", complexity: "O(log N)",
    }

    /// Prolong the lock of a transaction's primary key
    "txn|heartbeat" "start:int milliseconds:int primary" => run {
        arity: 5, flags: "write noscript", since: "1.0.0", complexity: "O(log N)", order: Plain,
    }

    /// Show helpful text about the different subcommands
    "txn|help" => help {
        arity: 2, flags: "loading stale", since: "1.0.0", complexity: "O(1)",
    }

    /// Keep the safe point from passing a timestamp
    "txn|hold" "service timestamp:int milliseconds:int" => run {
        arity: 5, flags: "noscript", since: "1.0.0", complexity: "O(1)",
    }

    /// Lock keys, and put their new values aside
    "txn|prewrite" "start:int milliseconds:int primary change(put(PUT name value) | DEL deleted | LOCK locked)..." => run {
        arity: -7, flags: "write noscript", since: "1.0.0", complexity: "O(M log N) for M keys", order: Plain,
    }

    /// Finish the locks that an ended transaction has left
    "txn|resolve" "start:int commit:int name..." => run {
        arity: -5, flags: "write noscript", since: "1.0.0", complexity: "O(M log N) for M keys", order: Plain,
    }

    /// Give up keys of a transaction for good
    "txn|rollback" "start:int name..." => run {
        arity: -4, flags: "write noscript", since: "1.0.0", complexity: "O(M log N) for M keys", order: Plain,
    }

    /// Get or raise the timestamp below which old versions are collected
    "txn|safepoint" "[timestamp:int]" => run {
        arity: -2, flags: "noscript", since: "1.0.0", complexity: "O(1)",
    }

    /// Get a page of pairs as they were at a timestamp
    "txn|scan" "timestamp:int [PREFIX prefix] [FROM start] [TO end] [REV] [LIMIT count:int]" => run {
        arity: -3, flags: "readonly noscript", since: "1.0.0", complexity: "O(M log N) for M pairs",
    }

    /// Ask how the transaction of a lock stands, and end it if it has expired
    "txn|status" "start:int milliseconds:int now:int primary [PESSIMISTIC]" => run {
        arity: -6, flags: "write noscript", since: "1.0.0", complexity: "O(log N)", order: Plain,
    }

    /// Get a timestamp for a transaction
    "txn|timestamp" => run {
        arity: 2, flags: "readonly noscript", since: "1.0.0", complexity: "O(1)",
    }

    /// Remove pessimistic locks
    "txn|unlock" "start:int update:int name..." => run {
        arity: -5, flags: "write noscript", since: "1.0.0", complexity: "O(M log N) for M keys", order: Plain,
    }

    /// Commit a transaction whose keys are in one region, in one phase
    "txn|write" "start:int milliseconds:int primary change(put(PUT name value) | DEL deleted | LOCK locked)..." => run {
        arity: -7, flags: "write noscript", since: "1.0.0", complexity: "O(M log N) for M keys", order: Plain,
    }
}

fn run(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let body = body(args)?;
    if let Err(text) = ctx.check_reach(quorate_api::ordered::reach(&body), args) {
        return ctx.reply_error(&text);
    }
    let checked = match &body {
        ForwardBody::Read(Query::Ordered(read)) => read.check(),
        ForwardBody::Write(Op::Ordered(write)) => write.check(),
        ForwardBody::Write(_) => {
            ctx.audit(args);
            Ok(())
        }
        _ => Ok(()),
    };
    if let Err(error) = checked {
        ctx.reply(|writer| write(&error.into(), Shape::Plain, writer));
        return Ok(());
    }
    let shape = shape_of(&body);
    send(ctx, body, shape)
}

fn help(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let container = String::from_utf8_lossy(args.get(0)).to_uppercase();
    let lines = Vec::from_iter(manual().into_iter().filter_map(|command| {
        let name = command
            .name
            .strip_prefix(&container)?
            .strip_prefix(' ')
            .filter(|name| *name != "HELP")?;
        let usage = command
            .arguments
            .iter()
            .fold(name.to_owned(), |usage, argument| usage + " " + &argument.text);
        Some((usage, command.summary))
    }));
    ctx.reply_help(
        &container,
        &Vec::from_iter(lines.iter().map(|(usage, summary)| (usage.as_str(), *summary))),
    );
    Ok(())
}

/// Sends a request on ordered keys, or one for timestamps or the garbage collection safe point.
pub(crate) fn send(ctx: &mut CommandContext<'_>, body: ForwardBody, shape: Shape) -> Handled {
    let is_raw_read = matches!(&body, ForwardBody::Read(Query::Ordered(read)) if read.is_raw());
    // The request is always forwarded, because MOVED can only name a slot.
    let mut request = Part::new(target_of(&body), body).forwarded();
    // A stale read could show only a part of a transaction.
    if !is_raw_read {
        request = request.never_stale();
    }
    ctx.send(request, shape);
    Ok(())
}

pub(crate) fn is_ordered(spec: &CommandSpec) -> bool {
    spec.name.starts_with("raw|") || spec.name.starts_with("txn|")
}

/// Whether the command is a RAW write, which needs a ONCE session to be retried safely.
pub(crate) fn is_raw_write(spec: &CommandSpec) -> bool {
    matches!(spec.name, "raw|put" | "raw|del")
}

fn shape_of(body: &ForwardBody) -> Shape {
    use quorate_proto::ordered::OrderedRead::{RawScan, Scan};
    match body {
        ForwardBody::Read(Query::Ordered(read)) => match &**read {
            RawScan { scan, .. } | Scan { scan, .. } if scan.is_reverse => Shape::Descending,
            _ => Shape::Plain,
        },
        ForwardBody::Write(Op::Ordered(write)) if matches!(**write, OrderedWrite::Heartbeat { .. }) => {
            Shape::Flag
        }
        _ => Shape::Plain,
    }
}

/// Where a RAW or TXN request goes: to the shard of its key, or to the controller.
#[must_use]
pub fn target_of(body: &ForwardBody) -> Target {
    match body {
        ForwardBody::Read(Query::Ordered(_) | Query::Opaque(_) | Query::RawBackup { .. })
        | ForwardBody::Write(Op::Ordered(_) | Op::Opaque(_) | Op::ForgetSessionsAt(_)) => {
            Target::of_ordered(body)
        }
        _ => Target::Shard(CONTROLLER),
    }
}

/// The request that a session would make for a RAW or TXN command, if that is well-formed. For drivers without
/// sessions, such as the simulator.
#[must_use]
pub fn request_of(words: &[Bytes]) -> Option<ForwardBody> {
    let args = Args::of(words);
    table::resolve(&args).ok().filter(|spec| is_ordered(spec))?;
    body(&args).ok()
}

/// The RESP2 reply that a session would give for the answer to a request from [`request_of`].
#[must_use]
pub fn reply_of(body: &ForwardBody, answer: &Answer) -> Bytes {
    encoded(Protocol::Resp2, |writer| shape_of(body).write(answer, writer))
}
