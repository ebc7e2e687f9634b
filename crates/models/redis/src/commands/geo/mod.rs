//! Geospatial commands. Places are members of a sorted set, whose scores are geohashes. `search` has the searches,
//! and `params` their options. `cell`, `area`, `polygon`, `distance` and `angle` have the geometry.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `look_ahead` only
//! prefetches, for cross-shard transactions. Tests such as `follows_redis_8` select the command's *revision*, so that
//! old log entries replay as before.

mod angle;
mod area;
mod cell;
mod distance;
mod params;
mod polygon;
pub(super) mod search;

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use self::cell::{Cell, Coordinates};
use super::{Args, Done, Failure, Function, commands, sorted_set};
use crate::collections::SortedSet;
use crate::keys::Keys;

commands! {
    for Function { group: "geo", acl: "geo" }

    /// Add one or more geospatial items in the geospatial index represented using a sorted set
    "geoadd" "key [condition(NX | XX)@6.2.0] [change:CH@6.2.0] longitude_latitude_member(longitude:float \
              latitude:float member)..." => add {
        arity: -5, flags: "write denyoom", keys: &[key(1, "RW update")], order: Announces,
        added: Databases, since: "3.2.0",
        complexity: "O(log(N)) for each item added, where N is the number of elements in the sorted set.",
    }

    /// Returns the distance between two members of a geospatial index
    "geodist" "key member1 member2 [unit(M | KM | FT | MI)]" => distance_between {
        arity: -4, flags: "readonly", keys: &[key(1, "RO access")],
        added: Databases, since: "3.2.0", complexity: "O(log(N))",
    }

    /// Returns members of a geospatial index as standard geohash strings
    "geohash" "key [member...]" => names {
        arity: -2, flags: "readonly", keys: &[key(1, "RO access")],
        added: Databases, since: "3.2.0",
        complexity: "O(log(N)) for each member requested, where N is the number of elements in the sorted set.",
    }

    /// Returns longitude and latitude of members of a geospatial index
    "geopos" "key [member...]" => places {
        arity: -2, flags: "readonly", keys: &[key(1, "RO access")],
        corrections: &[Redis8Behavior],
        added: Databases, since: "3.2.0", complexity: "O(N) where N is the number of members requested.",
    }
}

/// Parses longitude and latitude from two arguments.
fn place(args: &Args<'_>, at: usize) -> Result<Coordinates, Failure> {
    let place = Coordinates {
        longitude: args.float(at)?,
        latitude: args.float(at + 1)?,
    };
    if place.is_on_the_map() {
        return Ok(place);
    }
    let Coordinates { longitude, latitude } = place;
    Err(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}").into())
}

/// Parses a unit, and returns its length in metres.
fn unit(args: &Args<'_>, at: usize) -> Result<f64, Failure> {
    const UNITS: [(&str, f64); 4] = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let found = UNITS.iter().find(|(name, _)| args.is(at, name));
    found.map(|(_, metres)| *metres).ok_or(Failure::new(
        "ERR unsupported unit provided. please use M, KM, FT, MI",
    ))
}

/// GEOADD is ZADD, with places instead of scores.
fn add(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let is_option = |at: usize| ["nx", "xx", "ch"].iter().any(|word| args.is(at, word));
    let options = (2..args.len()).take_while(|at| is_option(*at)).count();
    let has = |word| (2..2 + options).any(|at| args.is(at, word));
    let members = args.len() - 2 - options;
    if !members.is_multiple_of(3) || has("nx") && has("xx") {
        return Err(Failure::SYNTAX.into());
    }
    let mut zadd: Vec<Bytes> = args.from(0)[..2 + options].to_vec();
    for at in (2 + options..args.len()).step_by(3) {
        let score = Cell::of(place(args, at)?).score();
        zadd.extend([score.to_string().into(), args.get(at + 2)?.clone()]);
    }
    sorted_set::add(keys, &Args(&zadd), reply)
}

fn distance_between(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let unit = match args.len() {
        4 => 1.0,
        5 => unit(args, 4)?,
        _ => return Err(Failure::SYNTAX.into()),
    };
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    keys.look_ahead(&args.from(2)[..2], |member| set.score(keys, member))?;
    let scores = (set.score(keys, args.get(2)?)?, set.score(keys, args.get(3)?)?);
    match scores {
        (Some(from), Some(to)) => {
            let metres = distance::metres(Coordinates::of_score(from), Coordinates::of_score(to));
            put_distance(reply, metres / unit);
        }
        _ => reply.nil(),
    }
    Ok(())
}

/// GEOHASH.
fn names(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    keys.look_ahead(args.from(2), |member| set.score(keys, member))?;
    reply.array(args.len() - 2);
    for member in args.from(2) {
        match set.score(keys, member)? {
            Some(score) => reply.bulk(&cell::name_of(Coordinates::of_score(score))),
            None => reply.nil(),
        }
    }
    Ok(())
}

/// GEOPOS.
fn places(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = keys.read::<SortedSet>(args.get(1)?)?;
    keys.look_ahead(args.from(2), |member| set.score(keys, member))?;
    reply.array(args.len() - 2);
    for member in args.from(2) {
        match set.score(keys, member)? {
            Some(score) => put_place(keys, reply, Coordinates::of_score(score)),
            None => reply.nil_array(),
        }
    }
    Ok(())
}

fn put_distance(reply: &mut ReplyWriter, distance: f64) {
    reply.bulk(format!("{distance:.4}").as_bytes());
}

fn put_place(keys: &Keys<'_, '_>, reply: &mut ReplyWriter, place: Coordinates) {
    reply.array(2);
    for degrees in [place.longitude, place.latitude] {
        if keys.follows_redis_8() {
            reply.double(degrees);
            continue;
        }
        // Enough digits to distinguish any two floats, without trailing zeros.
        let text = format!("{degrees:.17}");
        let text = text.trim_end_matches('0').trim_end_matches('.');
        reply.number(if text == "-0" { "0" } else { text });
    }
}
