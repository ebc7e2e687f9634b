//! Replays the sorted set commands of newer Redis and Valkey versions, whose options this crate lacks.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::Token;

use super::call::{call, counted, position};
use crate::collections::{Set, SortedSet};
use crate::commands::dump::{Value, put};
use crate::commands::{Args, Done, Failure};
use crate::keys::Keys;
use crate::layout::Kind;
use crate::text::decimal;
use crate::txn::Order;

/// ZUNIONSTORE and ZINTERSTORE. With Redis's `AGGREGATE COUNT` a score is the sum of the weights of the member's sources.
pub(super) fn combine(keys: &mut Keys<'_, '_>, args: Args<'_>) -> Done {
    let sources = counted(args, 2, 1)?;
    let option = |word| position(args, 3 + sources.len(), &[word]);
    if option("count").is_none() {
        return call(keys, &[args.0]).map(drop);
    }
    let mut found: BTreeMap<Bytes, (usize, f64)> = BTreeMap::new();
    for (number, key) in sources.iter().enumerate() {
        let weight = option("weights").map_or(Ok(1.0), |at| args.float(at + 1 + number))?;
        let (set, sorted);
        let members = if keys.find(key)?.is_some_and(|stored| stored.kind == Kind::Set) {
            set = keys.read::<Set>(key)?;
            &set.0
        } else {
            sorted = keys.read::<SortedSet>(key)?;
            sorted.members()
        };
        for member in members.iter(keys) {
            let (count, sum) = found.entry(member?.0).or_default();
            *count += 1;
            *sum = Some(*sum + weight).filter(|sum| !sum.is_nan()).unwrap_or(0.0);
        }
    }
    found.retain(|_, (count, _)| *count == sources.len() || args.is(0, "zunionstore"));
    let scored = found.into_iter().map(|(member, (_, sum))| (member, sum));
    put(keys, args.get(1)?, Value::SortedSet(scored.collect()))
}

/// GEOSEARCHSTORE, which in Valkey also has `BYPOLYGON count longitude latitude...`.
pub(super) fn search(keys: &mut Keys<'_, '_>, args: Args<'_>) -> Done {
    let Some(at) = position(args, 3, &["bypolygon"]).filter(|at| !args.is(at - 1, "frommember")) else {
        return call(keys, &[args.0]).map(drop);
    };
    let (target, source) = (args.get(1)?, args.get(2)?);
    let end = at + 2 + counted(args, at + 1, 2)?.len();
    let corners = (at + 2..end)
        .step_by(2)
        .map(|at| Ok([args.float(at)?, args.float(at + 1)?]));
    let corners = corners.collect::<Result<Vec<_>, Failure>>()?;
    let set = keys.read::<SortedSet>(source)?;
    let all = set
        .ordered(keys, Order::Ascending)?
        .collect::<Result<Vec<_>, _>>()?;
    let mut inside = Vec::new();
    for (member, score) in all {
        let place = call(keys, &[&["geopos".into(), source.clone(), member.clone()]])?;
        let degrees = Vec::from_iter(place.tokens().filter_map(|token| match token {
            Token::Number(text) => decimal::argument(&text),
            _ => None,
        }));
        if matches!(degrees[..], [x, y] if contains(&corners, x, y)) {
            inside.push((member, score));
        }
    }
    put(keys, target, Value::SortedSet(inside))?;
    // Apply the other options through a search in a circle that is centered on the polygon and covers the
    // Earth.
    let middle = middle(&corners).map(|degrees| Bytes::from(degrees.to_string()));
    let head = [
        args.0[0].clone(),
        target.clone(),
        target.clone(),
        "fromlonlat".into(),
    ];
    let circle = ["byradius", "40000000", "m"].map(Bytes::from);
    call(keys, &[&head, &middle, &circle, &args.0[3..at], args.from(end)]).map(drop)
}

/// Point-in-polygon test by ray casting: whether a line to the east crosses an odd number of edges.
fn contains(corners: &[[f64; 2]], x: f64, y: f64) -> bool {
    let edges = corners.iter().zip(corners.iter().cycle().skip(1));
    edges.fold(false, |is_odd, (&[x0, y0], &[x1, y1])| {
        is_odd ^ ((y0 > y) != (y1 > y) && x < x1 + (x0 - x1) * (y - y1) / (y0 - y1))
    })
}

/// The point on the surface above the three-dimensional mean of the corners.
fn middle(corners: &[[f64; 2]]) -> [f64; 2] {
    let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
    for [longitude, latitude] in corners.iter().map(|corner| corner.map(f64::to_radians)) {
        x += libm::cos(latitude) * libm::cos(longitude);
        y += libm::cos(latitude) * libm::sin(longitude);
        z += libm::sin(latitude);
    }
    [libm::atan2(y, x), libm::atan2(z, libm::hypot(x, y))].map(f64::to_degrees)
}
