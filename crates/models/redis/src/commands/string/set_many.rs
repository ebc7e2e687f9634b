//! MSETEX: sets several strings with one expiry time, optionally only if none or all of the keys exist.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `set_holds_reads(false)`
//! stops counting what is read against the request's memory limit.

use quorate_proto::{Answer, Op, ReplyWriter, SetCondition};

use super::{SetOptions, set_expiry};
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::Keys;
use crate::ops;

commands! {
    for Function { group: "string", acl: "string" }

    /// Set several keys and their expiration, optionally only if none or all of them exist
    "msetex" "numkeys:int data(key value)... [condition(NX | XX)] [expiration(EX seconds:int | PX milliseconds:int | \
              EXAT unix-time-seconds:time | PXAT unix-time-milliseconds:time | KEEPTTL)]" => set {
        arity: -4, flags: "write denyoom movablekeys", keys: &[counted_pairs(1, "OW update")],
        tips: "request_policy:multi_shard response_policy:all_succeeded", order: Plain, ignores_strings: true,
        added: Redis8Behavior, since: "8.4.0", complexity: "O(N), N being the number of keys",
    }
}

fn set(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    keys.txn.set_holds_reads(false);
    let count = args
        .int(1)
        .ok()
        .filter(|count| (1..=i32::MAX.into()).contains(count));
    let words = 2 * count.ok_or(Failure::new("ERR invalid numkeys value"))? as usize;
    let pairs = args.from(2).get(..words);
    let (pairs, _) = pairs
        .ok_or(Failure::new("ERR wrong number of key-value pairs"))?
        .as_chunks();
    let options = SetOptions::parse(args, 2 + words)?;
    if options.get || options.comparison.is_some() {
        return Err(Failure::SYNTAX.into());
    }
    let expiry = set_expiry(args, options.time, keys.now_ms())?;
    if options.condition != SetCondition::Always {
        for [key, _] in pairs {
            if keys.find(key)?.is_some() != (options.condition == SetCondition::IfPresent) {
                reply.int(0);
                return Ok(());
            }
        }
    }
    for [key, value] in pairs {
        let set = Op::Set {
            key: key.clone(),
            value: value.clone(),
            expiry,
            condition: SetCondition::Always,
            get: false,
        };
        // A relative deadline counts from the time of the key's own shard.
        keys.use_clock_of(key);
        if let Answer::Error(error) = ops::apply(keys, &ops::resolve(set, keys.now_ms()))? {
            return Err(Failure::from(error.to_string()).into());
        }
    }
    reply.int(1);
    Ok(())
}
