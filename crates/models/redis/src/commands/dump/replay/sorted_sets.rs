//! Replays Valkey's searches in a polygon, which this crate lacks.

use bytes::Bytes;
use quorate_proto::Token;

use super::call::{call, counted, position};
use crate::collections::SortedSet;
use crate::commands::dump::{Value, put};
use crate::commands::{Args, Done, Failure};
use crate::keys::Keys;
use crate::txn::Order;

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
            Token::Double(degrees) => Some(degrees),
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
