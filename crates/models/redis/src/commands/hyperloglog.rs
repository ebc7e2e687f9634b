//! HyperLogLog commands, which estimate the number of distinct elements.
//!
//! A HyperLogLog is a string in Redis's own format, so it can be moved between Redis and Quorate with GET and
//! SET.

mod dense;
mod hash;
mod sketch;
mod sparse;

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use self::hash::REGISTERS;
use self::sketch::{Sketch, estimate};
use super::{Args, Done, Function, Stop, commands};
use crate::keys::{Class, Keys};
use crate::layout::Stored;

commands! {
    for Function { group: "hyperloglog", acl: "hyperloglog" }

    /// Adds the specified elements to the specified HyperLogLog.
    "pfadd" "key [element...]" => add {
        arity: -2, flags: "write denyoom fast", keys: &[key(1, "RW insert")], order: Plain,
        added: Databases, since: "2.8.9", complexity: "O(1) to add every element.",
    }

    /// Merge N different HyperLogLogs into a single one.
    "pfmerge" "destkey:key [sourcekey:key#1...]" => merge {
        arity: -2, flags: "write denyoom", keys: &[key(1, "RW access insert"), keys_from(2, "RO access")], order: Plain,
        added: Databases, since: "2.8.9", complexity: "O(N) to merge N HyperLogLogs, but with high constant times.",
    }

    /// Return the approximated cardinality of the set(s) observed by the HyperLogLog at key(s).
    "pfcount" "key..." => count {
        arity: -2, flags: "readonly",
        keys: &[
            keys_from(1, "RW access")
                .notes("RW because it may change the internal representation of the key, and propagate to replicas"),
        ],
        added: Databases, since: "2.8.9",
        complexity: "O(1) with a very small average constant time when called with a single key. O(N) with N being \
                     the number of keys, and much bigger constant times, when called with multiple keys.",
    }
}

/// The key's value, and its bytes for [`Sketch::parse`].
fn open(keys: &mut Keys<'_, '_>, key: &[u8]) -> Result<Option<(Stored, Bytes)>, Stop> {
    let Some(stored) = keys.string(key)? else {
        return Ok(None);
    };
    // No valid sketch is this long, so the rest of a longer string would not change the error.
    let bytes = keys.part(key, &stored, 0..2 * sparse::BYTES_MAX)?;
    Ok(Some((stored, bytes)))
}

fn sketch_or_empty(bytes: Option<&[u8]>) -> Result<Sketch<'_>, Stop> {
    Ok(bytes.map(Sketch::parse).transpose()?.unwrap_or_default())
}

/// Writes a changed sketch back, keeping the key's deadline.
fn close(keys: &mut Keys<'_, '_>, key: &[u8], old: Option<&Stored>, sketch: Sketch<'_>) -> Done {
    let deadline_ms = old.and_then(|old| old.deadline_ms);
    keys.put_string(key, keys.at(key), old, deadline_ms, &sketch.into_changed().into())?;
    // PFMERGE publishes this event too.
    keys.notify(Class::String, "pfadd", key);
    Ok(())
}

/// The maximum of each register over several keys, and whether any of them is dense.
fn unite(keys: &mut Keys<'_, '_>, names: &[Bytes]) -> Result<(Vec<u8>, bool), Stop> {
    keys.txn.set_holds_reads(false);
    let mut united = vec![0; REGISTERS];
    let mut any_dense = false;
    for key in names {
        let Some((_, bytes)) = open(keys, key)? else {
            continue;
        };
        let sketch = Sketch::parse(&bytes)?;
        // A sparse sketch is short, but has as many registers as any other.
        keys.txn.charge(REGISTERS as u64 / 512)?;
        any_dense |= sketch.is_dense();
        for (register, value) in united.iter_mut().zip(sketch.registers()?) {
            *register = value.max(*register);
        }
    }
    Ok((united, any_dense))
}

fn add(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let (old, bytes) = open(keys, key)?.unzip();
    let mut sketch = sketch_or_empty(bytes.as_deref())?;
    let mut is_changed = old.is_none();
    for element in args.from(2) {
        let (register, value) = hash::place(element);
        is_changed |= sketch.raise(register, value)?;
    }
    if is_changed {
        close(keys, key, old.as_ref(), sketch)?;
    }
    reply.int(is_changed.into());
    Ok(())
}

/// PFCOUNT. Unlike Redis, it does not cache the estimate in the value, so it is a plain read.
fn count(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let estimate = if args.len() == 2 {
        match open(keys, args.get(1)?)? {
            Some((_, bytes)) => Sketch::parse(&bytes)?.count()?,
            None => 0,
        }
    } else {
        estimate(&unite(keys, args.from(1))?.0)
    };
    reply.length(estimate);
    Ok(())
}

/// PFMERGE: the target counts as one of the sources.
fn merge(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (united, any_dense) = unite(keys, args.from(1))?;
    let key = args.get(1)?;
    let (old, bytes) = open(keys, key)?.unzip();
    let mut sketch = sketch_or_empty(bytes.as_deref())?;
    if any_dense {
        sketch.set_dense(&united);
    } else {
        for (register, value) in united.into_iter().enumerate().filter(|(_, value)| *value > 0) {
            sketch.raise(register, value)?;
        }
    }
    close(keys, key, old.as_ref(), sketch)?;
    reply.ok();
    Ok(())
}
