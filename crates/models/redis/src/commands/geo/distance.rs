//! How far places are from each other.

use super::angle::{asin, cos, sin};
use super::cell::Coordinates;

/// The radius of the earth, which is modelled as a sphere.
pub(super) const RADIUS_METRES: f64 = 6_372_797.560_856;

/// One degree in radians.
const DEGREE: f64 = std::f64::consts::PI / 180.0;

pub(super) fn radians(degrees: f64) -> f64 {
    degrees * DEGREE
}

pub(super) fn degrees(radians: f64) -> f64 {
    radians / DEGREE
}

/// The great-circle distance, by the haversine formula. The operations are in the same order as in Redis, so
/// that the last digits agree.
pub(super) fn metres(a: Coordinates, b: Coordinates) -> f64 {
    let (from, to) = (radians(a.latitude), radians(b.latitude));
    let north = sin((to - from) / 2.0);
    let east = sin((radians(b.longitude) - radians(a.longitude)) / 2.0);
    let haversine = north * north + cos(from) * cos(to) * east * east;
    2.0 * RADIUS_METRES * asin(haversine.sqrt())
}
