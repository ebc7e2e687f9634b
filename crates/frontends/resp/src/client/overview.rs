//! QUORATE MAP and REGISTRY: shards and stores as the controller's leader knows them, through any node.

use bytes::Bytes;
use quorate_api::{Field, Listing, arguments};
use quorate_proto::{ControlQuery, ForwardBody, Query, ShardLookup};
use quorate_store::Target;
use quorate_store::kv::slot_of;
use quorate_store::rsm::CONTROLLER;

use super::failure::Failure;
use super::gather::Part;
use super::reply::Shape;
use super::ring::Entry;
use super::{ClientContext, ClientSession, Handled};
use crate::wire::{Args, Writer};

/// `QUORATE MAP …`: lists where each shard is and its state, as its leader has reported them, including the
/// controller's own shard. With arguments, lists only the shards that match.
pub(super) fn map(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if args.len() == 2 {
        query(session, ControlQuery::Shards, ctx);
        return Ok(());
    }
    let slot = |at| arguments::slot(args.get(at));
    let what = args.get(2).to_ascii_lowercase();
    let lookup = match (what.as_slice(), args.len()) {
        (b"shard", 4) => ShardLookup::Id(arguments::shard(args.get(3))?),
        (b"key", 4) => ShardLookup::At {
            slot: slot_of(args.get(3)),
        },
        (b"slot", 4) => ShardLookup::At { slot: slot(3)? },
        (b"before", 4) => ShardLookup::Before { slot: slot(3)? },
        (b"from", 5) => arguments::shards_from(args.get(3), args.get(4))?,
        _ => return Err(arguments::MAP_USAGE.into()),
    };
    query(session, ControlQuery::FindShards(lookup), ctx);
    Ok(())
}

/// `QUORATE REGISTRY [store]`: lists the stores that have registered, or one of them, with their addresses and whether
/// they are up.
pub(super) fn registry(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let stores = match args.len() {
        2 => ControlQuery::Stores,
        3 => ControlQuery::FindStore(arguments::store(args.get(2))?),
        _ => return Err(Failure::Arity("quorate|registry")),
    };
    query(session, stores, ctx);
    Ok(())
}

pub(super) fn query(session: &mut ClientSession, query: ControlQuery, ctx: &mut ClientContext<'_>) {
    let shape = Shape::Controller(Listing::of(&query, ctx.node.stats.replicas_wanted));
    send(session, shape, ForwardBody::Read(Query::Control(query)), ctx);
}

/// Sends a request to the controller. `shape` says how its answer is written.
pub(super) fn send(
    session: &mut ClientSession,
    shape: Shape,
    body: ForwardBody,
    ctx: &mut ClientContext<'_>,
) {
    let number = session.ring.push(Entry::Single {
        shape,
        protocol: session.protocol,
        slot: 0,
        write: matches!(body, ForwardBody::Write(_)),
    });
    let request = Part {
        target: Target::Shard(CONTROLLER),
        body,
    };
    session.send(number, request, None, ctx);
}

/// Writes the controller's answer.
pub(super) fn write_answer(listing: Listing, bytes: &Bytes, writer: &mut Writer<'_>) {
    match listing.read(bytes) {
        Ok(field) => write_field(field, writer),
        Err(text) => writer.error(text.as_bytes()),
    }
}

/// Writes what a listing holds.
pub fn write_field(field: Field, writer: &mut Writer<'_>) {
    match field {
        Field::Number(Some(number)) => writer.int(i64::try_from(number).unwrap_or(i64::MAX)),
        Field::Number(None) => writer.null(),
        Field::Text(text) => writer.bulk(&text),
        Field::Numbers(numbers) => {
            writer.array(numbers.len());
            numbers.into_iter().for_each(|number| writer.int(number as i64));
        }
        Field::Texts(texts) => {
            writer.array(texts.len());
            texts.iter().for_each(|text| writer.bulk(text));
        }
        Field::Row(row) => {
            writer.map(row.len());
            for (name, field) in row {
                writer.bulk(name.as_bytes());
                write_field(field, writer);
            }
        }
        Field::Rows(rows) => {
            writer.array(rows.len());
            rows.into_iter()
                .for_each(|row| write_field(Field::Row(row), writer));
        }
    }
}
