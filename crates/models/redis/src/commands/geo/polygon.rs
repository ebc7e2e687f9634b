//! The area of Valkey's BYPOLYGON. Its edges are straight lines in the plane of longitudes and latitudes.

use super::cell::{Cell, Coordinates};
use super::place;
use crate::commands::{Args, Failure, Words};

/// Each candidate is tested against each edge.
const VERTICES_MAX: i64 = 10_000;

pub(super) struct Polygon(pub(super) Vec<Coordinates>);

/// Whether BYPOLYGON is among the options from this position on.
pub(super) fn is_asked(args: &dyn Words, from: usize) -> bool {
    (from..args.count()).any(|at| args.is(at, "bypolygon") && (at == from || !args.is(at - 1, "frommember")))
}

impl Polygon {
    /// Parses `count longitude latitude...`.
    pub(super) fn parse(args: &Args<'_>, at: usize) -> Result<Self, Failure> {
        let count = args
            .int(at)
            .map_err(|_| Failure::new("ERR invalid number of vertices"))?;
        if count < 3 || count as usize > args.from(at + 1).len() / 2 {
            return Err(Failure::new(
                "ERR GEOSEARCH BYPOLYGON must have at least 3 vertices",
            ));
        }
        if count > VERTICES_MAX {
            return Err(Failure::new("ERR a polygon has at most 10000 vertices"));
        }
        (0..count as usize)
            .map(|nth| place(args, at + 1 + 2 * nth))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Ray casting: whether a line from the place to the east crosses an odd number of edges.
    pub(super) fn contains(&self, place: Coordinates) -> bool {
        let edges = self.0.iter().zip(self.0.iter().cycle().skip(1));
        edges.fold(false, |is_odd, (from, to)| {
            let [(x, y), (x0, y0), (x1, y1)] = [place, *from, *to].map(|at| (at.longitude, at.latitude));
            is_odd ^ ((y0 > y) != (y1 > y) && x < x1 + (x0 - x1) * (y - y1) / (y0 - y1))
        })
    }

    /// The place from which distances count: on the surface, above the three-dimensional mean of the vertices.
    pub(super) fn center(&self) -> Coordinates {
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
        for vertex in &self.0 {
            let (longitude, latitude) = (vertex.longitude.to_radians(), vertex.latitude.to_radians());
            x += libm::cos(latitude) * libm::cos(longitude);
            y += libm::cos(latitude) * libm::sin(longitude);
            z += libm::sin(latitude);
        }
        Coordinates {
            longitude: libm::atan2(y, x).to_degrees(),
            latitude: libm::atan2(z, libm::hypot(x, y)).to_degrees(),
        }
    }

    /// The cells that may contain places of the polygon.
    pub(super) fn cells(&self) -> Vec<Cell> {
        let corner = |pick: fn(f64, f64) -> f64| {
            self.0.iter().fold(self.0[0], |corner, vertex| Coordinates {
                longitude: pick(corner.longitude, vertex.longitude),
                latitude: pick(corner.latitude, vertex.latitude),
            })
        };
        Cell::covering(corner(f64::min), corner(f64::max))
    }
}
