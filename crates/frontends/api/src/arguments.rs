//! Parses the ids, slots and tokens that clients write in a command or a URL. Each error is the text of the error
//! reply.

use std::fmt::Write as _;
use std::str::FromStr;

use bytes::Bytes;
use quorate_proto::ordered::KEY_BYTES_MAX;
use quorate_proto::{Recovery, ShardLookup, decode_recovery, encode_recovery};
use quorate_request::{Address, KeySpace};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;
use quorate_store::{SLOTS, ShardRoute};

/// The error reply for an invalid argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Invalid(pub &'static str);

/// The usage error for a lookup of shards.
pub const MAP_USAGE: Invalid = Invalid(
    "ERR usage: QUORATE MAP [SHARD <shard> | KEY <key> | SLOT <slot> | BEFORE <slot> | FROM <slot> <limit>]",
);

/// The usage error for a placement change.
pub const PLACE_USAGE: Invalid = Invalid(
    "ERR usage: QUORATE PLACE|PLAN JOIN <group>=<store>[,<store> ...] ..., LEAVE <group> ..., MOVE <shard> <group>, \
     GROUP <group> ADD|REMOVE <store> ... or REBALANCE",
);

/// Parses a number. A leading plus sign is refused.
#[must_use]
pub fn number<T: FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text)
        .ok()
        .filter(|text| !text.starts_with('+'))?
        .parse()
        .ok()
}

/// Parses a store id.
pub fn store(text: &[u8]) -> Result<StoreId, Invalid> {
    number(text)
        .map(StoreId)
        .ok_or(Invalid("ERR the store is not a number"))
}

/// Parses a shard id.
pub fn shard(text: &[u8]) -> Result<ShardId, Invalid> {
    number(text)
        .map(ShardId)
        .ok_or(Invalid("ERR the shard is not a number"))
}

/// Finds a shard's route, and fails if the shard is unknown here. The controller's shard has no route.
pub fn route(shard: ShardId, routes: &[ShardRoute]) -> Result<Option<&ShardRoute>, Invalid> {
    match routes.iter().find(|route| route.shard == shard) {
        None if shard != CONTROLLER => Err(Invalid(
            "ERR no such shard is known here; `quorate ctl shards` lists them",
        )),
        route => Ok(route),
    }
}

/// Parses a hash slot.
pub fn slot(text: &[u8]) -> Result<u16, Invalid> {
    number(text)
        .filter(|slot| *slot < SLOTS)
        .ok_or(Invalid("ERR the slot is not a number from 0 to 16383"))
}

/// Checks that a parsed [`number`] can be the first slot of a new shard.
pub fn split_slot(number: Option<u16>) -> Result<u16, Invalid> {
    number
        .filter(|slot| (1..SLOTS).contains(slot))
        .ok_or(Invalid("ERR the slot is not a number from 1 to 16383"))
}

/// Parses the name of an ordered key space.
#[must_use]
pub fn key_space(text: &[u8]) -> Option<KeySpace> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Checks that a key can be the first key of a new shard.
pub fn split_key(space: KeySpace, key: &[u8]) -> Result<Address, Invalid> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        return Err(Invalid(
            "ERR the key at which a shard begins must have 1 to 8192 bytes",
        ));
    }
    Ok(Address::from_key(space, key))
}

/// Parses the place at which two shards are to be merged: `SLOT` and a slot, or a key space and a key.
pub fn border(kind: &[u8], place: &[u8]) -> Result<Address, Invalid> {
    match key_space(kind) {
        Some(space) => split_key(space, place),
        None if kind.eq_ignore_ascii_case(b"slot") => split_slot(number(place)).map(Address::from_slot),
        None => Err(Invalid(
            "ERR usage: QUORATE MERGE SLOT <slot> or QUORATE MERGE raw|txn <key>",
        )),
    }
}

/// Parses a lookup of `limit` shards, starting at the slot `first`.
pub fn shards_from(first: &[u8], limit: &[u8]) -> Result<ShardLookup, Invalid> {
    Ok(ShardLookup::From {
        slot: slot(first)?,
        limit: number(limit).ok_or(MAP_USAGE)?,
    })
}

/// Parses the optional number of a config; -1 means the newest.
pub fn config(given: &[&[u8]]) -> Result<i64, Invalid> {
    match given {
        [] => Ok(-1),
        // As in Redis, a number has no leading zeros.
        [text] => number::<i64>(text)
            .filter(|num| *num >= -1 && num.to_string().as_bytes() == *text)
            .ok_or(Invalid("ERR the number of the config is not a number from -1")),
        _ => Err(Invalid(
            "ERR wrong number of arguments for 'quorate|config' command",
        )),
    }
}

/// Encodes a recovery plan as an opaque token, which the client sends back to confirm it.
pub(crate) fn token(recovery: &Recovery) -> Bytes {
    let mut bytes = Vec::new();
    encode_recovery(&mut bytes, recovery);
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    text.into()
}

/// Decodes a token from `QUORATE RECOVER PLAN`.
pub fn recovery(token: &[u8]) -> Result<Recovery, Invalid> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let pairs = token.chunks(2).map(|pair| match pair {
        [high, low] => Some((digit(high)? << 4 | digit(low)?) as u8),
        _ => None,
    });
    let bytes: Option<Vec<u8>> = pairs.collect();
    bytes
        .and_then(|bytes| decode_recovery(&bytes.into()).ok())
        .ok_or(Invalid("ERR a token is not one that QUORATE RECOVER PLAN gave"))
}

#[cfg(test)]
mod tests {
    use quorate_proto::{Epoch, Left};
    use quorate_raft::{Index, ReplicaId, Term};
    use quorate_request::Span;

    use super::*;

    #[test]
    fn a_token_is_read_back_and_anything_else_is_none() {
        let known = Recovery {
            shard: ShardId(3),
            replica: ReplicaId(9),
            store: StoreId(2),
            span: Span::from_slots(5..16_384),
            epoch: Epoch {
                conf_ver: 1 << 20,
                version: 7,
            },
            term: Term(300),
            last_replica: ReplicaId(400),
            left: Some(Left {
                commit: Index(5),
                last: (Index(8), Term(3)),
            }),
        };
        let text = token(&known);
        assert_eq!(recovery(&text), Ok(known));
        for wrong in [&text[1..], &text[2..], b"", b"zz", "é".as_bytes()] {
            assert_eq!(recovery(wrong).ok(), None, "{wrong:?}");
        }
    }
}
