//! OBJECT: the answers that a Redis with its default settings would give about a value.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. Tests such as
//! `is_corrected` select the command's *revision*, so that old log entries replay as before.

use quorate_proto::ReplyWriter;

use super::{Args, Done, Failure, Function, Stop, commands};
use crate::collections::{Collection as _, Hash, List, Members, Set, SortedSet};
use crate::keys::Keys;
use crate::layout::{Kind, Stored, slot_of};
use crate::text::integer;
use crate::txn::Order;

commands! {
    for Function { group: "generic", acl: "keyspace" }

    /// A container for object introspection commands
    "object" => object {
        arity: -2, acl: "", corrections: &[Corrections, Redis8Behavior],
        added: DataTypes, since: "2.2.3", complexity: "Depends on subcommand",
    }

    /// Inspect the internal encoding of a Redis object
    "object|encoding" "key" {
        arity: 3, flags: "readonly", keys: &[key(2, "RO")], tips: "nondeterministic_output",
        added: DataTypes, since: "2.2.3", complexity: "O(1)",
    }

    /// Get the logarithmic access frequency counter of a Redis object
    "object|freq" "key" {
        arity: 3, flags: "readonly", keys: &[key(2, "RO")], tips: "nondeterministic_output",
        added: DataTypes, since: "2.2.3", complexity: "O(1)",
    }

    /// Get the time since a Redis object was last accessed
    "object|idletime" "key" {
        arity: 3, flags: "readonly", keys: &[key(2, "RO")], tips: "nondeterministic_output",
        added: DataTypes, since: "2.2.3", complexity: "O(1)",
    }

    /// Get the number of references to the value of the key
    "object|refcount" "key" {
        arity: 3, flags: "readonly", keys: &[key(2, "RO")], tips: "nondeterministic_output",
        added: DataTypes, since: "2.2.3", complexity: "O(1)",
    }
}

fn object(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    if args.len() != 3 {
        return Err(args.unknown_subcommand()?.into());
    }
    let found = keys.find(args.get(2)?)?;
    let Some(stored) = found else {
        reply.nil();
        return Ok(());
    };
    if args.is(1, "encoding") {
        let encoding = encoding(keys, args.get(2)?, &stored)?;
        reply.bulk(encoding.as_bytes());
    } else if args.is(1, "refcount") {
        reply.int(1);
    } else if keys.is_corrected() && (args.is(1, "idletime") || args.is(1, "freq")) {
        return Err(Failure::new(
            "ERR Quorate does not track when or how often a key is used, and has no setting for it",
        )
        .into());
    } else if args.is(1, "idletime") {
        reply.int(0);
    } else if args.is(1, "freq") {
        return Err(Failure::new(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
             switching between policies at runtime LRU and LFU data will take some time to adjust.",
        )
        .into());
    } else {
        return Err(args.unknown_subcommand()?.into());
    }
    Ok(())
}

/// The longest member or value of a compact collection.
const COMPACT_BYTES_MAX: usize = 64;

fn encoding(keys: &mut Keys<'_, '_>, key: &[u8], stored: &Stored) -> Result<&'static str, Stop> {
    let is_compact = |members: &Members, most: u64| -> Result<bool, Stop> {
        if members.len() > most {
            return Ok(false);
        }
        for member in members.iter(keys) {
            let (member, value) = member?;
            if member.len().max(value.len()) > COMPACT_BYTES_MAX {
                return Ok(false);
            }
        }
        Ok(true)
    };
    Ok(match stored.kind {
        Kind::String if stored.string_len() <= 20 && integer::parse(&stored.payload).is_some() => "int",
        Kind::String if stored.string_len() <= 44 => "embstr",
        Kind::String | Kind::Json | Kind::Bloom => "raw",
        Kind::List
            if keys.follows_redis_8()
                && fits_a_node(keys, &List::decode(&stored.payload, slot_of(key))?)? =>
        {
            "listpack"
        }
        Kind::List => "quicklist",
        Kind::Stream => "stream",
        Kind::Hash => {
            let hash = Hash::decode(&stored.payload, slot_of(key))?;
            // Unlike in Redis, also for a large hash. It is the only quick way for an export to learn that it
            // must ask for deadlines.
            if hash.has_deadlines() {
                "listpackex"
            } else if is_compact(hash.stored(), 512)? {
                "listpack"
            } else {
                "hashtable"
            }
        }
        Kind::SortedSet => {
            let set = SortedSet::decode(&stored.payload, slot_of(key))?;
            if is_compact(set.members(), 128)? {
                "listpack"
            } else {
                "skiplist"
            }
        }
        Kind::Set => {
            let set = Set::decode(&stored.payload, slot_of(key))?;
            if set.sorted_integers(keys)?.is_some() {
                "intset"
            } else if keys.follows_redis_8() && is_compact(&set.0, 128)? {
                "listpack"
            } else {
                "hashtable"
            }
        }
    })
}

/// Whether a list would fit into one node of Redis's, of 8 KiB. A long list is estimated by its first elements.
fn fits_a_node(keys: &Keys<'_, '_>, list: &List) -> Result<bool, Stop> {
    let (sampled, mut bytes) = (list.len().min(128), 0);
    for element in list.range(keys, 0..sampled, Order::Ascending) {
        bytes += element?.len() as u64 + 2;
        if bytes > 8192 {
            return Ok(false);
        }
    }
    Ok(bytes * list.len() <= 8192 * sampled)
}
