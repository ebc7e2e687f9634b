//! MEMORY USAGE: the bytes of a key's rows (key-value pairs of the storage engine) in one replica, before
//! compression.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use quorate_proto::ReplyWriter;
use quorate_storage::engine::EngineError;

use super::{Args, Done, Failure, Function, Stop, commands};
use crate::bloom::Filter;
use crate::collections::stream::{Id, Stream};
use crate::collections::{Hash, List, Members, Set, SortedSet};
use crate::json::Document;
use crate::keys::Keys;
use crate::layout::{Kind, generations_of};
use crate::txn::Order;

commands! {
    for Function { group: "server", added: NewerCommands, since: "4.0.0" }

    /// A container for memory diagnostics commands
    "memory" => usage {
        arity: -2, complexity: "Depends on subcommand.",
    }

    /// Estimate the memory usage of a key
    "memory|usage" "key [SAMPLES count:int]" {
        arity: -3, flags: "readonly", keys: &[key(2, "RO")], complexity: "O(N), N being the number of samples",
    }
}

const SAMPLES_DEFAULT: usize = 5;
/// This limit applies to `SAMPLES 0` too, because all shards on this thread wait meanwhile.
const SAMPLES_MAX: usize = 10_000;
const SAMPLED_BYTES_MAX: u64 = 4 << 20;

/// What an element that shares its row takes besides its own bytes, and what a stream's entry takes more for its id.
const PACKED_BYTES: u64 = 2;
const PACKED_ID_BYTES: u64 = 10;

/// `MEMORY USAGE key [SAMPLES count]`
fn usage(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    if !args.is(1, "usage") {
        return Err(args.unknown_subcommand()?.into());
    }
    let (key, mut samples) = (args.get(2)?, SAMPLES_DEFAULT);
    for at in (3..args.len()).step_by(2) {
        if !args.is(at, "samples") || at + 1 == args.len() {
            return Err(Failure::SYNTAX.into());
        }
        samples = match args.int(at + 1)? {
            ..0 => return Err(Failure::SYNTAX.into()),
            0 => SAMPLES_MAX,
            count => count.min(SAMPLES_MAX as i64) as usize,
        };
    }
    keys.counts_lookups = false;
    let Some(stored) = keys.find(key)? else {
        reply.nil();
        return Ok(());
    };
    let in_index = stored
        .deadline_ms
        .map_or(0, |at_ms| keys.location.expiry_key(at_ms, key).len());
    let header = keys.encode_header(stored.deadline_ms, 0).len();
    let mut bytes = (keys.at(key).len() + header + stored.payload.len() + in_index) as u64;
    if stored.is_chunked {
        bytes += stored.string_len() as u64;
    } else if generations_of(&stored).next().is_some() {
        bytes += element_bytes(keys, key, stored.kind, samples)?;
    }
    reply.length(bytes);
    Ok(())
}

/// Estimates the size of a large collection's rows from a sample of its elements.
fn element_bytes(keys: &mut Keys<'_, '_>, key: &[u8], kind: Kind, samples: usize) -> Result<u64, Stop> {
    // A row's name has a position or a hash.
    let name_bytes = (keys.location.element_prefix_len() + size_of::<u64>()) as u64;
    let estimate = |count: u64, is_packed, lengths: &mut dyn Iterator<Item = Result<usize, EngineError>>| {
        let overhead = match (is_packed, kind) {
            (false, _) => name_bytes,
            (true, Kind::Stream) => PACKED_BYTES + PACKED_ID_BYTES,
            (true, _) => PACKED_BYTES,
        };
        let (mut seen, mut bytes) = (0, 0);
        for length in lengths.take(samples) {
            (seen, bytes) = (seen + 1, bytes + overhead + length? as u64);
            if bytes > SAMPLED_BYTES_MAX {
                break;
            }
        }
        Ok::<_, Stop>(count.saturating_mul(bytes).checked_div(seen).unwrap_or(0))
    };
    let of_members = |members: &Members, keys: &Keys<'_, '_>| {
        if members.rows().is_none() {
            return Ok(0);
        }
        let mut lengths = members
            .samples(keys)
            .map(|pair| pair.map(|(member, value)| member.len() + value.len()));
        estimate(members.len(), !members.is_unpacked(), &mut lengths)
    };
    match kind {
        Kind::String => Ok(0),
        Kind::Json => Ok(Document::open(keys, key)?.map_or(0, |document| document.bytes() as u64)),
        Kind::Bloom => Ok(Filter::open(keys, key)?.map_or(0, |filter| filter.stored_bytes())),
        Kind::Hash => of_members(keys.read::<Hash>(key)?.stored(), keys),
        Kind::Set => of_members(&keys.read::<Set>(key)?.0, keys),
        // Each member has a second row, by its score.
        Kind::SortedSet => Ok(2 * of_members(keys.read::<SortedSet>(key)?.members(), keys)?),
        Kind::List => {
            let list = keys.read::<List>(key)?;
            let elements = list.range(keys, 0..list.len(), Order::Ascending);
            estimate(
                list.len(),
                !list.is_unpacked(),
                &mut elements.map(|element| Ok(element?.len())),
            )
        }
        Kind::Stream => {
            let stream = keys.read::<Stream>(key)?;
            let entries = stream.range(keys, Id::ZERO..=Id::MAX, Order::Ascending);
            estimate(
                stream.entries.len(),
                !stream.is_unpacked(),
                &mut entries.map(|entry| Ok(entry?.1.len())),
            )
        }
    }
}
