//! A search area, and the geohash cells that cover it.

use super::angle::cos;
use super::cell::{Cell, Coordinates, FINEST};
use super::distance::{RADIUS_METRES, degrees, metres, radians};

/// Half of the equator. A cell of size n is 2^(n-1) times narrower.
const HALF_EQUATOR: f64 = 20_037_726.37;

/// The shape of a search area, in the area's unit.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Circle { radius: f64 },
    Box { width: f64, height: f64 },
}

/// A shape centered on a place.
#[derive(Clone, Copy, Debug)]
pub(super) struct Area {
    pub(super) center: Coordinates,
    pub(super) shape: Shape,
    /// How many metres the unit of the shape has.
    pub(super) unit: f64,
}

impl Area {
    /// The distance of a place from the center; `None` if it is outside the area.
    pub(super) fn distance_inside(&self, place: Coordinates) -> Option<f64> {
        match self.shape {
            Shape::Circle { radius } => {
                Some(metres(self.center, place)).filter(|distance| *distance <= radius * self.unit)
            }
            Shape::Box { width, height } => {
                let shifted = Coordinates {
                    longitude: self.center.longitude,
                    ..place
                };
                let above = Coordinates {
                    latitude: self.center.latitude,
                    ..place
                };
                let is_inside = metres(place, shifted) <= width * self.unit / 2.0
                    && metres(place, above) <= height * self.unit / 2.0;
                is_inside.then(|| metres(self.center, place))
            }
        }
    }

    /// The cells that may contain places of the area, in the order in which Redis searches them. Unsorted
    /// results come in that order.
    pub(super) fn cells(&self) -> Vec<Cell> {
        let mut size = self.size();
        if size == 1 {
            return around(Cell::around(self.center, size), |_, _| true);
        }
        let bounds = self.bounds();
        if !bounds.are_within_reach(Cell::around(self.center, size)) {
            size -= 1;
        }
        let cell = Cell::around(self.center, size);
        around(cell, |east, north| size == 1 || bounds.reach(cell, east, north))
    }

    /// A cell size at which about three cells are as wide as the area.
    fn size(&self) -> u32 {
        let mut reach = self.unit
            * match self.shape {
                Shape::Circle { radius } => radius,
                Shape::Box { width, height } => {
                    ((width / 2.0) * (width / 2.0) + (height / 2.0) * (height / 2.0)).sqrt()
                }
            };
        if reach == 0.0 {
            return FINEST;
        }
        let mut size = -1;
        while reach < HALF_EQUATOR {
            reach *= 2.0;
            size += 1;
        }
        // Cells are narrow near the poles.
        let latitude = self.center.latitude.abs();
        size -= i32::from(latitude > 66.0) + i32::from(latitude > 80.0);
        size.clamp(1, FINEST as i32) as u32
    }

    fn bounds(&self) -> Bounds {
        let (width, height) = match self.shape {
            Shape::Circle { radius } => (radius, radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0),
        };
        let Coordinates { longitude, latitude } = self.center;
        let north = degrees(self.unit * height / RADIUS_METRES);
        // Degrees of longitude are shortest at the end that is nearer to a pole.
        let end = if latitude < 0.0 {
            latitude - north
        } else {
            latitude + north
        };
        let east = degrees(self.unit * width / RADIUS_METRES / cos(radians(end)));
        Bounds {
            longitudes: (longitude - east, longitude + east),
            latitudes: (latitude - north, latitude + north),
        }
    }
}

/// The bounding box of an area, in degrees.
struct Bounds {
    longitudes: (f64, f64),
    latitudes: (f64, f64),
}

impl Bounds {
    /// Whether this cell and its neighbours cover the bounding box.
    fn are_within_reach(&self, cell: Cell) -> bool {
        cell.shifted(0, 1).latitudes().1 >= self.latitudes.1
            && cell.shifted(0, -1).latitudes().0 <= self.latitudes.0
            && cell.shifted(1, 0).longitudes().1 >= self.longitudes.1
            && cell.shifted(-1, 0).longitudes().0 <= self.longitudes.0
    }

    /// Whether the area goes beyond a cell in this direction.
    fn reach(&self, cell: Cell, east: i32, north: i32) -> bool {
        let goes_beyond = |(from, to): (f64, f64), (min, max): (f64, f64), direction: i32| match direction {
            0 => true,
            1 => to <= max,
            _ => from >= min,
        };
        goes_beyond(cell.longitudes(), self.longitudes, east)
            && goes_beyond(cell.latitudes(), self.latitudes, north)
    }
}

/// A cell and those of its neighbours that are wanted, each once.
fn around(cell: Cell, is_wanted: impl Fn(i32, i32) -> bool) -> Vec<Cell> {
    /// Offsets to the east and to the north.
    const NEIGHBOURS: [(i32, i32); 8] = [
        (0, 1),
        (0, -1),
        (1, 0),
        (-1, 0),
        (1, 1),
        (-1, 1),
        (1, -1),
        (-1, -1),
    ];
    let mut cells = vec![cell];
    for (east, north) in NEIGHBOURS {
        let neighbour = cell.shifted(east, north);
        // With large cells, two neighbours can be the same cell.
        if is_wanted(east, north) && cells.last() != Some(&neighbour) {
            cells.push(neighbour);
        }
    }
    cells
}
