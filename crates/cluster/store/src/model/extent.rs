//! A request's *extent*: the lowest and highest slot or key that it uses. A leader samples extents to find the point at which
//! a split would divide its shard's load.

use quorate_proto::addressing::{slots_of_op, slots_of_query};
use quorate_proto::ordered::KeyRange;
use quorate_proto::{Op, Query, Unsplittable};
use quorate_request::{Address, Span};

use super::registry::Models;

/// Only so many keys of a request are looked at, because that happens on the reactor.
const KEYS_MAX: usize = 64;

/// The lowest and the highest address of a request. A border between them would make it cross shards.
#[derive(Clone, Debug)]
pub(crate) struct Extent {
    pub(crate) first: Address,
    pub(crate) last: Address,
    /// The request's database if that is one of Redis's 1 to 15, which a split can move out as a whole.
    pub(crate) database: Option<u8>,
}

impl Extent {
    /// `None` if the write names no keys.
    pub(crate) fn of_op(models: Models, span: &Span, op: &Op) -> Option<Self> {
        match op.call() {
            Some(write) => Self::of_keys(span, write.keys().map(|key| &key[..])),
            None => Self::of_slots(slots_of_op(op), models.redis.database_of_op(op)),
        }
    }

    /// `None` if the read names no keys.
    pub(crate) fn of_query(models: Models, span: &Span, query: &Query) -> Option<Self> {
        let Some(read) = query.call() else {
            return Self::of_slots(slots_of_query(query), models.redis.database_of_query(query));
        };
        // Clients cut an open range off at the shard's borders, which say nothing about where the scan ends.
        let ends = read
            .range()
            .into_iter()
            .flat_map(|KeyRange { start, end }| [start, end]);
        let ends = ends.filter(|key| span.start_key() < &key[..] && span.contains_key(key));
        Self::of_keys(span, read.keys().chain(ends).map(|key| &key[..]))
    }

    pub(crate) fn of_slot(slot: u16) -> Self {
        Self {
            first: Address::from_slot(slot),
            last: Address::from_slot(slot),
            database: None,
        }
    }

    fn of_slots(slots: impl Iterator<Item = u16>, space: Option<Unsplittable>) -> Option<Self> {
        let (first, last) = bounds(slots)?;
        Some(Self {
            first: Address::from_slot(first),
            last: Address::from_slot(last),
            database: space.and_then(Unsplittable::database_number),
        })
    }

    fn of_keys<'a>(span: &Span, keys: impl Iterator<Item = &'a [u8]>) -> Option<Self> {
        let (space, (first, last)) = (span.key_space()?, bounds(keys)?);
        Some(Self {
            first: Address::from_key(space, first),
            last: Address::from_key(space, last),
            database: None,
        })
    }
}

/// The least and the greatest item.
fn bounds<T: Ord + Copy>(items: impl Iterator<Item = T>) -> Option<(T, T)> {
    let pairs = items.take(KEYS_MAX).map(|item| (item, item));
    pairs.reduce(|(least, greatest), (item, _)| (least.min(item), greatest.max(item)))
}
