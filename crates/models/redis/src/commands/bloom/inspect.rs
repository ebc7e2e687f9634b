//! RedisBloom's commands that describe a filter, or copy it in chunks.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use quorate_proto::{ReplyWriter, Token};

use super::NOT_FOUND;
use crate::bloom::Filter;
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::{Class, Keys};

commands! {
    for Function {
        group: "bloom", acl: "bloom", flags: "readonly fast", keys: &[key(1, "RO access")],
        added: ModuleTypes, since: "8.0.0", complexity: "O(1)"
    }

    /// Count the items that were added to a Bloom filter
    "bf.card" "key" => count { arity: 2, }

    /// Get the sizes and settings of a Bloom filter
    "bf.info" "key [field(CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION)]" => info { arity: -2, }

    /// Describe each layer of a Bloom filter
    "bf.debug" "key" => layers { arity: 2, }

    /// Get the next chunk of a Bloom filter
    "bf.scandump" "key cursor:int" => next_chunk { arity: 3, }

    /// Restore a chunk that BF.SCANDUMP has returned
    "bf.loadchunk" "key cursor:int data" => load_chunk {
        arity: 4, flags: "write denyoom", keys: &[key(1, "RW update")], order: Plain, corrections: &[Redis88Results],
        complexity: "O(N), N being the size of the chunk",
    }
}

fn count(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    reply.length(Filter::open(keys, args.get(1)?)?.map_or(0, |filter| filter.header.items()));
    Ok(())
}

fn info(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    if args.len() > 3 {
        return Err(args.wrong_number().into());
    }
    let header = Filter::open(keys, args.get(1)?)?.ok_or(NOT_FOUND)?.header;
    let (layers, int) = (header.layers.len() as u64, |number: u64| {
        Token::Int(number.cast_signed())
    });
    let expansion = if header.scales() {
        int(header.expansion.into())
    } else {
        Token::Nil
    };
    let fields = [
        ("capacity", "Capacity", int(header.capacity())),
        // With the overhead that RedisBloom reports, so that an imported filter gives the same answer.
        ("size", "Size", int(header.bytes() + 32 + 64 * layers)),
        ("filters", "Number of filters", int(layers)),
        ("items", "Number of items inserted", int(header.items())),
        ("expansion", "Expansion rate", expansion),
    ];
    if args.len() == 2 {
        reply.map(fields.len());
        for (_, label, value) in &fields {
            reply.status(label);
            reply.token(value);
        }
        return Ok(());
    }
    let wanted = fields.iter().find(|(name, ..)| args.is(2, name));
    let (_, label, value) = wanted.ok_or(Failure::new("ERR Invalid information value"))?;
    reply.versioned(
        |two| {
            two.array(1);
            two.token(value);
        },
        |three| {
            three.map(1);
            three.status(label);
            three.token(value);
        },
    );
    Ok(())
}

fn layers(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let header = Filter::open(keys, args.get(1)?)?.ok_or(NOT_FOUND)?.header;
    reply.array(1 + header.layers.len());
    reply.bulk(format!("size:{}", header.items()).as_bytes());
    for layer in &header.layers {
        let line = format!(
            "bytes:{} bits:{} hashes:{} hashwidth:64 capacity:{} size:{} ratio:{:?}",
            layer.bytes(),
            layer.bits,
            layer.hashes,
            layer.capacity,
            layer.items,
            layer.error_rate
        );
        reply.bulk(line.as_bytes());
    }
    Ok(())
}

fn next_chunk(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let filter = Filter::open(keys, args.get(1)?)?.ok_or(NOT_FOUND)?;
    let (cursor, bytes) = filter
        .chunks(keys, args.positive(2)?)
        .next()
        .transpose()?
        .unwrap_or_default();
    reply.array(2);
    reply.length(cursor);
    reply.bulk(&bytes);
    Ok(())
}

fn load_chunk(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    Filter::load(keys, key, &[(args.positive(2)?, args.get(3)?.clone())])?;
    keys.notify(Class::Module, "bloom.loadchunk", key);
    reply.ok();
    Ok(())
}
