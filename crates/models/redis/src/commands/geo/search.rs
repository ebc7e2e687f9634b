//! GEOSEARCH, GEORADIUS and their variants.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `hold` and
//! `set_holds_reads` count memory against the request's limit.

use bytes::Bytes;
use quorate_proto::ReplyWriter;
use quorate_storage::engine::EngineError;

use super::area::Area;
use super::cell::{Cell, Coordinates};
use super::distance::metres;
use super::params::{Params, Syntax, place_of};
use super::{place, polygon, put_distance, put_place};
use crate::collections::{Bulk, Collection as _, SortedSet};
use crate::commands::{Args, Done, Function, Words, commands};
use crate::keys::{Class, Keys, Sink};
use crate::layout::slot_of;
use crate::txn::Order;

commands! {
    for Function { group: "geo", acl: "geo" }

    /// Query a sorted set representing a geospatial index to fetch members matching a given maximum distance from a
    /// point
    "georadius" "key longitude:float latitude:float radius:float unit(M | KM | FT | MI) [WITHCOORD] [WITHDIST] \
                 [WITHHASH] [count(COUNT count:int [ANY@6.2.0])] [order(ASC | DESC)] [STORE key#1] [STOREDIST key#2]"
    => around_place {
        arity: -6, flags: "write denyoom movablekeys",
        keys: &[key(1, "RO access"), after("STORE", 6, "OW update"), after("STOREDIST", 6, "OW update")],
        only_reads: If(|args| lacks_store(args, 6)), returns_data: Always, order: Announces,
        corrections: &[Redis8Behavior],
        added: Databases, since: "3.2.0",
        complexity: "O(N+log(M)) where N is the number of elements inside the bounding box of the circular area \
                     delimited by center and radius and M is the number of items inside the index.",
    }

    /// Query a sorted set representing a geospatial index to fetch members matching a given maximum distance from a
    /// member
    "georadiusbymember" "key member radius:float unit(M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] \
                         [count(COUNT count:int [ANY])] [order(ASC | DESC)] [STORE key#1] [STOREDIST key#2]"
    => around_member {
        arity: -5, flags: "write denyoom movablekeys",
        keys: &[key(1, "RO access"), after("STORE", 5, "OW update"), after("STOREDIST", 5, "OW update")],
        only_reads: If(|args| lacks_store(args, 5)), returns_data: Always, order: Announces,
        corrections: &[Redis8Behavior],
        added: Databases, since: "3.2.0",
        complexity: "O(N+log(M)) where N is the number of elements inside the bounding box of the circular area \
                     delimited by center and radius and M is the number of items inside the index.",
    }

    /// Query a sorted set representing a geospatial index to fetch members inside an area of a box or a circle, and
    /// store the result in another key.
    "geosearchstore" "destination:key source:key#1 from(FROMMEMBER member | \
                      FROMLONLAT longitude_latitude(longitude:float latitude:float)) by(circle(BYRADIUS radius:float \
                      unit(M | KM | FT | MI)) | box(BYBOX width:float height:float unit(M | KM | FT | MI))) \
                      [order(ASC | DESC)] [count(COUNT count:int [ANY])] [STOREDIST]" => store {
        later_options: &[(ValkeyOptions, |args| polygon::is_asked(args, 3))],
        arity: -8, flags: "write denyoom", keys: &[key(1, "OW update"), key(2, "RO access")], order: Announces,
        added: Databases, since: "6.2.0",
        complexity: "O(N+log(M)) where N is the number of elements in the grid-aligned bounding box area around the \
                     shape provided as the filter and M is the number of items inside the shape",
    }

    /// A read-only variant for GEORADIUS
    "georadius_ro" "key longitude:float latitude:float radius:float unit(M | KM | FT | MI) [WITHCOORD] [WITHDIST] \
                    [WITHHASH] [count(COUNT count:int [ANY@6.2.0])] [order(ASC | DESC)]" => around_place {
        arity: -6, flags: "readonly", keys: &[key(1, "RO access")],
        corrections: &[Redis8Behavior],
        added: Databases, since: "3.2.10",
        complexity: "O(N+log(M)) where N is the number of elements inside the bounding box of the circular area \
                     delimited by center and radius and M is the number of items inside the index.",
    }

    /// A read-only variant for GEORADIUSBYMEMBER
    "georadiusbymember_ro" "key member radius:float unit(M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] \
                            [count(COUNT count:int [ANY])] [order(ASC | DESC)]" => around_member {
        arity: -5, flags: "readonly", keys: &[key(1, "RO access")],
        corrections: &[Redis8Behavior],
        added: Databases, since: "3.2.10",
        complexity: "O(N+log(M)) where N is the number of elements inside the bounding box of the circular area \
                     delimited by center and radius and M is the number of items inside the index.",
    }

    /// Query a sorted set representing a geospatial index to fetch members inside an area of a box or a circle.
    "geosearch" "key from(FROMMEMBER member | FROMLONLAT longitude_latitude(longitude:float latitude:float)) \
                 by(circle(BYRADIUS radius:float unit(M | KM | FT | MI)) | box(BYBOX width:float height:float \
                 unit(M | KM | FT | MI))) [order(ASC | DESC)] [count(COUNT count:int [ANY])] [WITHCOORD] [WITHDIST] \
                 [WITHHASH]" => search {
        later_options: &[(ValkeyOptions, |args| polygon::is_asked(args, 2))],
        arity: -7, flags: "readonly", keys: &[key(1, "RO access")],
        corrections: &[Redis8Behavior],
        added: Databases, since: "6.2.0",
        complexity: "O(N+log(M)) where N is the number of elements in the grid-aligned bounding box area around the \
                     shape provided as the filter and M is the number of items inside the shape",
    }
}

/// Whether none of the options, which begin at `from`, stores the result.
fn lacks_store(args: &dyn Words, from: usize) -> bool {
    !(from..args.count()).any(|at| args.is(at, "store") || args.is(at, "storedist"))
}

/// The memory of a place that was found, with its share of a list that grows and is sorted.
const FOUND_BYTES: usize = 2 * size_of::<Found>();
/// A search with COUNT bounds its memory: whenever it holds twice the greater of COUNT and this, it keeps only the first
/// COUNT places.
const PRUNED_FROM: usize = 256;

/// A place that was found.
struct Found {
    member: Bytes,
    score: f64,
    place: Coordinates,
    metres: f64,
}

fn around_place(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    let mut params = Params::new(Syntax::radius(args));
    params.center = Some(place(args, 2)?);
    params.take_radius(args, 4)?;
    run(keys, args, reply, &set, params, 6)
}

fn around_member(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    let mut params = Params::new(Syntax::radius(args));
    // If the key is missing, only the options are checked.
    if !set.is_empty() {
        params.center = Some(place_of(keys, &set, args.get(2)?)?);
        params.take_radius(args, 3)?;
    }
    run(keys, args, reply, &set, params, 5)
}

fn search(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    let params = Params::new(Syntax::Search { stores: false });
    run(keys, args, reply, &set, params, 2)
}

fn store(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<SortedSet>(args.get(2)?)?;
    let mut params = Params::new(Syntax::Search { stores: true });
    params.target = Some(args.get(1)?.clone());
    run(keys, args, reply, &set, params, 3)
}

/// Parses the options from `at` on, and runs the search.
fn run(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    set: &SortedSet,
    mut params: Params,
    mut at: usize,
) -> Done {
    while at < args.len() {
        at += 1 + params.take_option(keys, args, set, at)?;
    }
    params.check(args)?;
    match &params.target {
        Some(target) => params.store(keys, reply, set, target),
        None => {
            params.put(keys, reply, &params.find(keys, set)?);
            Ok(())
        }
    }
}

impl Params {
    /// Passes the members inside the area to `visit`, until that returns false. Returns whether it has passed all.
    fn visit_area(
        &self,
        keys: &Keys<'_, '_>,
        set: &SortedSet,
        visit: impl FnMut(Found) -> Result<bool, EngineError>,
    ) -> Result<bool, EngineError> {
        match (&self.polygon, self.center.zip(self.shape), set.is_empty()) {
            (Some(polygon), _, false) => {
                let center = polygon.center();
                let distance_inside = |place| {
                    keys.txn.charge(polygon.0.len() as u64 / 256)?;
                    Ok(polygon.contains(place).then(|| metres(center, place)))
                };
                visit_cells(keys, set, polygon.cells(), distance_inside, visit)
            }
            (None, Some((center, shape)), false) => {
                let area = Area {
                    center,
                    shape,
                    unit: self.unit,
                };
                visit_cells(
                    keys,
                    set,
                    area.cells(),
                    |place| Ok(area.distance_inside(place)),
                    visit,
                )
            }
            _ => Ok(true),
        }
    }

    fn find(&self, keys: &Keys<'_, '_>, set: &SortedSet) -> Result<Vec<Found>, EngineError> {
        let (mut found, start) = (Vec::new(), keys.txn.mark());
        self.visit_area(keys, set, |one| {
            keys.txn.hold(FOUND_BYTES)?;
            found.push(one);
            if self.count > 0 && found.len() / 2 >= self.count.max(PRUNED_FROM) {
                self.keep_first(&mut found);
                keys.txn.release_reads(start);
                for one in &mut found {
                    one.member = Bytes::copy_from_slice(&one.member);
                    keys.txn.hold(FOUND_BYTES + one.member.len())?;
                }
            }
            Ok(!self.any || found.len() < self.count)
        })?;
        self.keep_first(&mut found);
        Ok(found)
    }

    /// Like [`Self::find`], but `None` if there are too many places to hold in memory, so that the caller must store them
    /// as it finds them. Without COUNT, their order changes only which rows hold the result.
    fn find_in_one_step(
        &self,
        keys: &Keys<'_, '_>,
        set: &SortedSet,
    ) -> Result<Option<Vec<Found>>, EngineError> {
        if self.count > 0 || keys.txn.budget().is_none() {
            return self.find(keys, set).map(Some);
        }
        keys.txn.set_holds_reads(false);
        let (mut found, mut bytes, bytes_max) = (Vec::new(), 0, keys.one_step_bytes());
        let has_all = self.visit_area(keys, set, |one| {
            bytes += FOUND_BYTES + one.member.len();
            keys.txn.note_buffer(bytes);
            found.push(one);
            Ok(bytes as u64 <= bytes_max)
        })?;
        self.keep_first(&mut found);
        Ok(has_all.then_some(found))
    }

    /// Sorts the places, and keeps COUNT of them.
    fn keep_first(&self, found: &mut Vec<Found>) {
        // COUNT without ANY means the nearest places.
        let by_default = (self.count > 0 && !self.any).then_some(Order::Ascending);
        match self.order.or(by_default) {
            Some(Order::Ascending) => found.sort_by(|a, b| a.metres.total_cmp(&b.metres)),
            Some(Order::Descending) => found.sort_by(|a, b| b.metres.total_cmp(&a.metres)),
            None => {}
        }
        if self.count > 0 {
            found.truncate(self.count);
        }
    }

    fn put(&self, keys: &Keys<'_, '_>, reply: &mut ReplyWriter, found: &[Found]) {
        let extras = [self.with_distance, self.with_score, self.with_place];
        let extras = extras.into_iter().filter(|is_wanted| *is_wanted).count();
        reply.array(found.len());
        for one in found {
            if extras > 0 {
                reply.array(1 + extras);
            }
            reply.bulk(&one.member);
            if self.with_distance {
                put_distance(reply, one.metres / self.unit);
            }
            if self.with_score {
                reply.int(one.score as i64);
            }
            if self.with_place {
                put_place(keys, reply, one.place);
            }
        }
    }

    fn store(
        &self,
        keys: &mut Keys<'_, '_>,
        reply: &mut ReplyWriter,
        set: &SortedSet,
        target: &Bytes,
    ) -> Done {
        let score_of = |one: &Found| match self.store_distances {
            true => one.metres / self.unit,
            false => one.score,
        };
        let stored = if let Some(found) = self.find_in_one_step(keys, set)? {
            let mut stored = SortedSet::default();
            let mut bulk = Bulk::new(&mut stored, slot_of(target), found.len());
            for one in found {
                keys.txn.hold(FOUND_BYTES + 2 * one.member.len())?;
                bulk.insert(keys, &one.member, score_of(&one))?;
            }
            bulk.finish(keys)?;
            stored
        } else {
            let scan = |keys: &Keys<'_, '_>, sink: &mut Sink<'_, _>| {
                self.visit_area(keys, set, |one| {
                    let (score, bytes) = (score_of(&one), one.member.len());
                    sink.add(keys, (one.member, score), bytes)
                })
            };
            SortedSet::collect(keys, slot_of(target), |_| {}, scan)?
        };
        reply.length(stored.len());
        let event = match self.syntax {
            Syntax::Radius { .. } => "georadiusstore",
            Syntax::Search { .. } => "geosearchstore",
        };
        keys.store(target, stored, Class::SortedSet, event)
    }
}

/// See [`Params::visit_area`].
fn visit_cells(
    keys: &Keys<'_, '_>,
    set: &SortedSet,
    cells: Vec<Cell>,
    distance_inside: impl Fn(Coordinates) -> Result<Option<f64>, EngineError>,
    mut visit: impl FnMut(Found) -> Result<bool, EngineError>,
) -> Result<bool, EngineError> {
    for cell in cells {
        let (first, end) = cell.scores();
        for member in set.by_score(keys, Order::Ascending, first as f64, f64::INFINITY)? {
            let (member, score) = member?;
            if score >= end as f64 {
                break;
            }
            let place = Coordinates::of_score(score);
            if let Some(metres) = distance_inside(place)?
                && !visit(Found {
                    member,
                    score,
                    place,
                    metres,
                })?
            {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
