//! RedisBloom's commands that create filters, add items and test for them. `inspect` has those on a filter as a whole.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `look_ahead` only
//! prefetches, for cross-shard transactions.

pub(super) mod inspect;

use bytes::Bytes;
use quorate_proto::{ReplyWriter, Token};

use super::{Args, Done, Failure, Function, Stop, commands};
use crate::bloom::{Filter, Header, Settings};
use crate::keys::{Class, Keys};

commands! {
    for Function {
        group: "bloom", acl: "bloom", added: ModuleTypes, since: "8.0.0",
        complexity: "O(K) for each item, K being the number of hashes in all layers of the filter"
    }

    /// Create an empty Bloom filter
    "bf.reserve" "key error-rate:float capacity:int [EXPANSION expansion:int] [NONSCALING]" => reserve {
        arity: -4, flags: "write denyoom fast", keys: &[key(1, "RW insert")], order: Plain, complexity: "O(1)",
    }

    /// Add an item to a Bloom filter
    "bf.add" "key item" => add {
        arity: 3, flags: "write denyoom", keys: &[key(1, "RW insert")], order: Plain, corrections: &[Redis88Results],
    }

    /// Add items to a Bloom filter
    "bf.madd" "key item..." => add_many {
        arity: -3, flags: "write denyoom", keys: &[key(1, "RW insert")], order: Plain, corrections: &[Redis88Results],
    }

    /// Add items to a Bloom filter, which is created with these settings if it is missing
    "bf.insert" "key [CAPACITY capacity:int] [ERROR error-rate:float] [EXPANSION expansion:int] [NOCREATE] [NONSCALING] \
                 items:ITEMS item..." => insert {
        arity: -4, flags: "write denyoom", keys: &[key(1, "RW insert")], order: Plain, corrections: &[Redis88Results],
    }

    /// Test whether an item may be in a Bloom filter
    "bf.exists" "key item" => exists {
        arity: 3, flags: "readonly fast", keys: &[key(1, "RO access")],
    }

    /// Test whether items may be in a Bloom filter
    "bf.mexists" "key item..." => many_exist {
        arity: -3, flags: "readonly fast", keys: &[key(1, "RO access")],
    }
}

const NOT_FOUND: Failure = Failure::new("ERR not found");

fn error_rate(args: &Args<'_>, at: usize) -> Result<f64, Failure> {
    let rate = args.float(at).ok().filter(|rate| *rate > 0.0 && *rate < 1.0);
    // Redis 8 has this cap too, so the same command makes the same filter.
    rate.map(|rate| rate.min(0.25))
        .ok_or(Failure::new("ERR bad error rate: it must be between 0 and 1"))
}

fn capacity(args: &Args<'_>, at: usize) -> Result<u64, Failure> {
    args.at_least(at, 1, "ERR bad capacity: it must be a positive integer")
}

fn expansion(args: &Args<'_>, at: usize) -> Result<u32, Failure> {
    match args.int(at) {
        Ok(factor @ 0..=32768) => Ok(factor as u32),
        _ => Err(Failure::new("ERR bad expansion: it must be from 0 to 32768")),
    }
}

fn reserve(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let mut settings = Settings {
        error_rate: error_rate(args, 2)?,
        capacity: capacity(args, 3)?,
        ..Settings::default()
    };
    let (key, mut expands, mut at) = (args.get(1)?, false, 4);
    while at < args.len() {
        if args.is(at, "nonscaling") {
            settings.scales = false;
        } else if args.is(at, "expansion") {
            at += 1;
            settings.expansion = expansion(args, at)?;
            expands = settings.expansion > 0;
        } else {
            return Err(Failure::SYNTAX.into());
        }
        at += 1;
    }
    if expands && !settings.scales {
        return Err(Failure::new("ERR nonscaling filters cannot expand").into());
    }
    if Filter::open(keys, key)?.is_some() {
        return Err(Failure::new("ERR item exists").into());
    }
    Filter::create(keys, key, Header::new(settings)?)?.save(keys, key);
    keys.notify(Class::Module, "bloom.reserve", key);
    reply.ok();
    Ok(())
}

fn add(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    add_items(keys, args.get(1)?, Some(Settings::default()), args.from(2), reply).map(drop)
}

fn add_many(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let array = reply.open_array();
    let count = add_items(keys, args.get(1)?, Some(Settings::default()), args.from(2), reply)?;
    reply.close(array, count);
    Ok(())
}

fn insert(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (mut settings, mut creates, mut at) = (Settings::default(), true, 2);
    while !args.is(at, "items") {
        match &args.get(at)?.to_ascii_lowercase()[..] {
            b"capacity" => (settings.capacity, at) = (capacity(args, at + 1)?, at + 1),
            b"error" => (settings.error_rate, at) = (error_rate(args, at + 1)?, at + 1),
            b"expansion" => (settings.expansion, at) = (expansion(args, at + 1)?, at + 1),
            b"nocreate" => creates = false,
            b"nonscaling" => settings.scales = false,
            _ => return Err(Failure::SYNTAX.into()),
        }
        at += 1;
    }
    if at + 1 == args.len() {
        return Err(args.wrong_number().into());
    }
    let array = reply.open_array();
    let count = add_items(
        keys,
        args.get(1)?,
        creates.then_some(settings),
        args.from(at + 1),
        reply,
    )?;
    reply.close(array, count);
    Ok(())
}

/// Replies for each item, up to the first for which there is no room. Returns the number of replies. Without
/// `settings` the filter must exist.
fn add_items(
    keys: &mut Keys<'_, '_>,
    key: &[u8],
    settings: Option<Settings>,
    items: &[Bytes],
    reply: &mut ReplyWriter,
) -> Result<usize, Stop> {
    let mut filter = match Filter::open(keys, key)? {
        Some(filter) => filter,
        None => Filter::create(keys, key, Header::new(settings.ok_or(NOT_FOUND)?)?)?,
    };
    filter.look_ahead(keys, items)?;
    let (before, mut replies) = (filter.header.items(), 0);
    for item in items {
        replies += 1;
        match filter.add(keys, item)? {
            Ok(is_new) => reply.token(&Token::Bool(is_new)),
            Err(full) => {
                reply.error(full.text());
                break;
            }
        }
    }
    if filter.header.items() > before {
        filter.save(keys, key);
        keys.notify(Class::Module, "bloom.add", key);
    }
    Ok(replies)
}

fn many_exist(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.array(args.len() - 2);
    exists(keys, args, reply)
}

fn exists(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let items = args.from(2);
    match Filter::open(keys, args.get(1)?) {
        Ok(Some(mut filter)) => {
            filter.look_ahead(keys, items)?;
            for item in items {
                reply.token(&Token::Bool(filter.contains(keys, item)?));
            }
        }
        // As in RedisBloom, a key of another type is no error.
        Ok(None) | Err(Stop::Refused(_)) => items.iter().for_each(|_| reply.token(&Token::Bool(false))),
        Err(stop) => return Err(stop),
    }
    Ok(())
}
