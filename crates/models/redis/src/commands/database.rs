//! Commands on whole databases, and between databases. Database 0 is sharded by slot. Databases 1 to 15 are in one
//! shard, unless one has moved to a *dedicated* shard. A command that needs several shards runs at a *coordinator* of
//! cross-shard transactions (`keys.spans_shards`), and a single shard refuses it.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use quorate_proto::ReplyWriter;

use super::{Args, Done, Failure, Function, Stop, commands};
use crate::keys::{Class, Keys};
use crate::layout::DATABASES;
use crate::text::integer;

commands! {
    for Function { group: "server", acl: "keyspace dangerous" }

    /// Remove all keys from the current database
    "flushdb" "[async(ASYNC@4.0.0 | SYNC@6.2.0)]" => flush {
        arity: -1, flags: "write", tips: "request_policy:all_shards response_policy:all_succeeded", route: FlushShards,
        frees: Always, alone: true, is_audited: true, order: Plain, replaces_databases: true,
        reach: Some(|_| Reach::OwnDatabase),
        added: Databases, since: "1.0.0", complexity: "O(S), S being the number of shards",
    }

    /// FLUSHALL at the coordinator
    "flushall" => flush_all {
        arity: -1, flags: "write", frees: Always, is_inner: true, added: CrossShard, order: Plain,
        replaces_databases: true, reach: Some(|_| Reach::Everything),
    }

    /// FLUSHALL of a node that sees to the databases with shards of their own
    FlushTheRest => flush_the_rest {
        arity: 2, flags: "write", frees: Always, added: CrossShard, order: Plain, replaces_databases: true,
        is_common_to_databases: true,
    }

    /// SELECT in a transaction or a script
    "select" => select {
        arity: 2, databases: Some(|_| 1..2), is_inner: true, added: CrossShard, reach: Some(|_| Reach::Everything),
    }

    /// Swaps two Redis databases
    "swapdb" "index1:int index2:int" => swap {
        // SWAPDB never swaps database 0, and the other databases are in one shard.
        arity: 3, flags: "write fast", route: ToDatabases, databases: Some(|_| 1..3), is_audited: true,
        order: Announces, replaces_databases: true, is_common_to_databases: true, reach: Some(|_| Reach::Database(1)),
        added: Databases, since: "4.0.0",
        complexity: "O(N) where N is the count of clients watching or blocking on keys from both databases.",
    }

    /// Move a key to another database
    "move" "key db:int" => move_key {
        arity: 3, flags: "write fast", group: "generic", acl: "keyspace", keys: &[key(1, "RW access update")],
        databases: Some(|_| 2..3), order: Announces, reach: Some(|words| Reach::into_database(words, 2)),
        added: Databases, since: "1.0.0", complexity: "O(1)",
    }
}

const DEDICATED: Failure = Failure::new(crate::layout::databases::REFUSAL);
const NOT_ALL: Failure = Failure::new(
    "ERR a database has a shard of its own, so FLUSHALL works only outside of transactions and scripts, on a node that has \
     heard of that shard",
);
const OUT_OF_RANGE: Failure = Failure::new("ERR DB index is out of range");
/// The error of a command that cannot use the sharded database. Replicas store it as the answer to exactly-once writes,
/// so it cannot change, and the client's node rewords it.
pub const STORED_SPREAD: &str = "ERR one of the databases is spread over the cluster: it cannot be flushed in a \
                                 transaction, nor swapped, nor can a key go from it to another database or back";
const SHARDED: Failure = Failure::new(STORED_SPREAD);

/// Parses a database number; `None` if it is out of range. `otherwise` is the error for something that is not
/// a number.
fn database(args: &Args<'_>, at: usize, otherwise: Failure) -> Result<Option<u8>, Failure> {
    let number = integer::parse(args.get(at)?).and_then(|number| i32::try_from(number).ok());
    let number = number.ok_or(otherwise)?;
    Ok(u8::try_from(number).ok().filter(|number| *number < DATABASES))
}

fn check_flush(args: &Args<'_>) -> Result<(), Failure> {
    if args.len() > 2 || args.len() == 2 && !args.is(1, "async") && !args.is(1, "sync") {
        return Err(Failure::SYNTAX);
    }
    Ok(())
}

/// Fails unless the command runs at the coordinator.
fn check_all_in_view(keys: &Keys<'_, '_>) -> Result<(), Failure> {
    if keys.spans_shards { Ok(()) } else { Err(SHARDED) }
}

/// Fails if this is a shard that lacks one of two different databases.
fn check_reachable(keys: &Keys<'_, '_>, one: u8, other: u8) -> Done {
    if one != other && !keys.spans_shards && !keys.databases()?.has_all([one, other]) {
        return Err(DEDICATED.into());
    }
    Ok(())
}

/// `SELECT index`
fn select(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let to = database(args, 1, Failure::NOT_AN_INTEGER)?.ok_or(OUT_OF_RANGE)?;
    check_reachable(keys, keys.database, to)?;
    check_all_in_view(keys)?;
    keys.enter(to)?;
    reply.ok();
    Ok(())
}

/// `FLUSHALL [ASYNC | SYNC]`
fn flush_all(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_flush(args)?;
    check_all_in_view(keys)?;
    if !keys.spans_shards {
        return flush_all_but(keys, 0, reply);
    }
    // A flush fails if it reads a row that the coordinator has not fetched yet. The others are tried all the same, so
    // that one round trip fetches for all.
    let flushes = (1..DATABASES).map(|database| keys.flush_database(database));
    flushes.fold(Ok(()), Result::and)?;
    keys.flush_sharded()?;
    reply.ok();
    Ok(())
}

fn flush_the_rest(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    flush_all_but(keys, args.int(1)? as u16, reply)
}

/// Flushes the databases that are here. `dedicated` has a bit for each database in a dedicated shard that the sender
/// flushes itself. Fails if there is another such database.
fn flush_all_but(keys: &mut Keys<'_, '_>, dedicated: u16, reply: &mut ReplyWriter) -> Done {
    if keys.databases()?.given_away().0 & !dedicated != 0 {
        return Err(NOT_ALL.into());
    }
    crate::keys::flush_databases(keys)?;
    if keys.spans_shards {
        keys.flush_sharded()?;
    }
    reply.ok();
    Ok(())
}

/// `FLUSHDB [ASYNC | SYNC]`
fn flush(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_flush(args)?;
    let selected = keys.database;
    if selected == 0 {
        check_all_in_view(keys)?;
        keys.flush_sharded()?;
        reply.ok();
        return Ok(());
    }
    let mut databases = keys.table_of(selected)?;
    databases.flush(keys.txn, keys.generations, selected)?;
    keys.location = databases.location(selected);
    reply.ok();
    Ok(())
}

/// `SWAPDB index1 index2`
fn swap(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let one = database(args, 1, Failure::new("ERR invalid first DB index"))?;
    let other = database(args, 2, Failure::new("ERR invalid second DB index"))?;
    let (one, other) = (one.ok_or(OUT_OF_RANGE)?, other.ok_or(OUT_OF_RANGE)?);
    if one != other {
        check_reachable(keys, one, other)?;
        // Sent from database 0, the command may have reached a shard that does not have the other databases.
        if one == 0 || other == 0 || keys.database == 0 && !keys.spans_shards {
            return Err(SHARDED.into());
        }
        let (mut databases, selected) = (keys.databases()?, keys.database);
        if databases.has_all([one, other]) {
            databases.swap(keys.txn, one, other);
        } else {
            keys.swap_by_copying([one, other])?;
        }
        keys.enter(selected)?;
    }
    reply.ok();
    Ok(())
}

/// `MOVE key db`
fn move_key(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, from) = (args.get(1)?, keys.database);
    let to = database(args, 2, Failure::NOT_AN_INTEGER)?.ok_or(OUT_OF_RANGE)?;
    if from == to {
        return Err(Failure::SAME_OBJECT.into());
    }
    check_reachable(keys, from, to)?;
    let (has_sharded, location) = (from == 0 || to == 0, keys.location);
    if has_sharded {
        check_all_in_view(keys)?;
    }
    let Some(stored) = keys.find(key)? else {
        reply.int(0);
        return Ok(());
    };
    keys.enter(to)?;
    let is_free = keys.find(key)?.is_none();
    // The databases of one shard share a range of element rows, so elements need not move between them.
    let copies = has_sharded || location.tag() != keys.location.tag();
    if is_free && copies {
        let copy = keys.copy_elements((location, key), key, &stored)?;
        keys.put_stored(key, &copy)?;
    } else if is_free {
        keys.put_stored(key, &stored)?;
    }
    keys.enter(from)?;
    if is_free {
        if copies {
            keys.erase(key, keys.at(key), &stored);
        } else {
            keys.release(key, &stored);
        }
        keys.notify(Class::Generic, "move_from", key);
        keys.database = to;
        keys.notify(Class::Generic, "move_to", key);
        keys.database = from;
    }
    reply.int(is_free.into());
    Ok(())
}

/// Parses and checks the target database of COPY.
pub(super) fn copy_target(keys: &Keys<'_, '_>, args: &Args<'_>, at: usize) -> Result<u8, Stop> {
    let to = database(args, at, Failure::NOT_AN_INTEGER)?.ok_or(OUT_OF_RANGE)?;
    check_reachable(keys, keys.database, to)?;
    if (keys.database == 0) != (to == 0) {
        check_all_in_view(keys)?;
    }
    Ok(to)
}
