//! XNACK: a consumer gives entries back. They stay pending without a consumer, and can be claimed at once.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `look_ahead` only
//! prefetches, for cross-shard transactions.

use quorate_proto::ReplyWriter;

use super::{close_group, ids, open_group, quoted};
use crate::collections::stream::Id;
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::Keys;

commands! {
    for Function { group: "stream", acl: "stream" }

    /// Give pending entries back to their group without acknowledging them
    "xnack" "key group mode(SILENT | FAIL | FATAL) IDS ids(numids:int id...) [RETRYCOUNT count:int] [FORCE]" => release {
        arity: -7, flags: "write fast", keys: &[key(1, "RW update")], order: Announces,
        added: Redis8Behavior, since: "8.8.0", complexity: "O(N), N being the number of ids",
    }
}

struct Options {
    ids: Vec<Id>,
    /// Computes the new delivery count from the old one.
    mode: fn(u64) -> u64,
    /// A delivery count that overrides the mode's.
    count: Option<u64>,
    /// Whether entries that are not pending become so.
    is_forced: bool,
}

impl Options {
    fn parse(args: &Args<'_>) -> Result<Self, Failure> {
        let mode: fn(u64) -> u64 = match &args.get(3)?.to_ascii_lowercase()[..] {
            b"silent" => |count| count.saturating_sub(1),
            b"fail" => |count| count,
            b"fatal" => |_| i64::MAX.unsigned_abs(),
            _ => return Err(Failure::new("ERR mode must be SILENT, FAIL, or FATAL")),
        };
        let (mut listed, mut count, mut is_forced, mut at) = (None, None, false, 4);
        while at < args.len() {
            let has = |word| args.is(at, word) && at + 1 < args.len();
            if has("ids") {
                let number = args.at_least(at + 1, 1, "ERR numids must be a positive integer")? as usize;
                let too_few = Failure::new("ERR number of IDs doesn't match numids");
                listed = Some(args.from(at + 2).get(..number).ok_or(too_few)?);
                at += 2 + number;
            } else if has("retrycount") {
                let negative = |_| Failure::new("ERR Invalid RETRYCOUNT value, must be >= 0");
                count = Some(u64::try_from(args.int(at + 1)?).map_err(negative)?);
                at += 2;
            } else if args.is(at, "force") {
                (is_forced, at) = (true, at + 1);
            } else {
                return Err(format!("ERR Unrecognized XNACK option {}", quoted(args.get(at)?)).into());
            }
        }
        let listed = listed.ok_or(Failure::new("ERR syntax error, expected IDS keyword"))?;
        Ok(Self {
            ids: listed.iter().map(|id| ids::exact(id)).collect::<Result<_, _>>()?,
            mode,
            count,
            is_forced,
        })
    }
}

fn release(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let (mut opened, mut group) = open_group(keys, key, args.get(2)?, "")?;
    let (options, stream) = (Options::parse(args)?, &mut opened.value);
    keys.look_ahead(&options.ids, |id| {
        stream.entry(keys, *id).and(stream.delivery(keys, &group, *id))
    })?;
    let mut released = 0;
    for id in options.ids {
        let before = match stream.delivery(keys, &group, id)? {
            Some(delivery) => delivery.count,
            None if options.is_forced && stream.entry(keys, id)?.is_some() => 0,
            None => continue,
        };
        let state = (
            group.claims.next_place,
            options.count.unwrap_or((options.mode)(before)),
        );
        stream.release(keys, &mut group, id, state)?;
        released += 1;
    }
    reply.int(released);
    if released > 0 {
        close_group(keys, key, opened, group, None)?;
    }
    Ok(())
}
