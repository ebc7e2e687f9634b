//! Geohashes: a grid that covers the earth, in 26 sizes of cells.
//!
//! In the grid of size n, 2^n columns divide the longitudes and 2^n rows the latitudes. A cell's number
//! interleaves the bits of its column and its row, so that the cells inside a larger cell have consecutive
//! numbers.

/// The bits of a column or row in a score.
pub(super) const FINEST: u32 = 26;

/// A range of degrees.
type Range = (f64, f64);

const LONGITUDES: Range = (-180.0, 180.0);
/// There are no cells at the poles.
const LATITUDES: Range = (-85.051_128_78, 85.051_128_78);

/// A place, in degrees.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coordinates {
    pub(super) longitude: f64,
    pub(super) latitude: f64,
}

impl Coordinates {
    pub(super) fn is_on_the_map(self) -> bool {
        (LONGITUDES.0..=LONGITUDES.1).contains(&self.longitude)
            && (LATITUDES.0..=LATITUDES.1).contains(&self.latitude)
    }

    /// The middle of the cell that a score names.
    pub(super) fn of_score(score: f64) -> Self {
        let bits = bits_of(score);
        let cell = Cell {
            column: gather(bits >> 1),
            row: gather(bits),
            size: FINEST,
        };
        let middle = |(from, to): Range, (min, max): Range| ((from + to) / 2.0).clamp(min, max);
        Self {
            longitude: middle(cell.longitudes(), LONGITUDES),
            latitude: middle(cell.latitudes(), LATITUDES),
        }
    }
}

/// A cell of the grid of one size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Cell {
    column: u32,
    row: u32,
    size: u32,
}

impl Cell {
    /// The smallest cell around a place.
    pub(super) fn of(place: Coordinates) -> Self {
        Self::around(place, FINEST)
    }

    /// The cell of this size around a place.
    pub(super) fn around(place: Coordinates, size: u32) -> Self {
        Self::in_grid(place, size, LONGITUDES, LATITUDES)
    }

    /// At most nine cells of one size that cover a box.
    pub(super) fn covering(south_west: Coordinates, north_east: Coordinates) -> Vec<Self> {
        let mut size = FINEST;
        loop {
            let (first, last) = (Self::around(south_west, size), Self::around(north_east, size));
            if last.column - first.column < 3 && last.row - first.row < 3 {
                let column = |column| (first.row..=last.row).map(move |row| Self { column, row, size });
                return (first.column..=last.column).flat_map(column).collect();
            }
            size -= 1;
        }
    }

    fn in_grid(place: Coordinates, size: u32, longitudes: Range, latitudes: Range) -> Self {
        let index = |at: f64, (min, max): Range| ((at - min) / (max - min) * count(size)) as u32;
        Self {
            column: index(place.longitude, longitudes),
            row: index(place.latitude, latitudes),
            size,
        }
    }

    /// The cell `east` columns to the east and `north` rows to the north, wrapping around at the edges.
    pub(super) fn shifted(self, east: i32, north: i32) -> Self {
        let moved = |index: u32, by: i32| match by {
            0 => index,
            _ => index.wrapping_add_signed(by) & ((1 << self.size) - 1),
        };
        Self {
            column: moved(self.column, east),
            row: moved(self.row, north),
            size: self.size,
        }
    }

    /// The score of a smallest cell.
    pub(super) fn score(self) -> u64 {
        self.scores().0
    }

    /// The half-open range of the scores within this cell.
    pub(super) fn scores(self) -> (u64, u64) {
        let number = spread(self.column) << 1 | spread(self.row);
        let finer = 2 * (FINEST - self.size);
        (number << finer, (number + 1) << finer)
    }

    pub(super) fn longitudes(self) -> Range {
        edges(self.column, self.size, LONGITUDES)
    }

    pub(super) fn latitudes(self) -> Range {
        edges(self.row, self.size, LATITUDES)
    }
}

fn count(size: u32) -> f64 {
    f64::from(1u32 << size)
}

fn edges(index: u32, size: u32, (min, max): Range) -> Range {
    let edge = |index: u32| min + f64::from(index) / count(size) * (max - min);
    (edge(index), edge(index.wrapping_add(1)))
}

/// The geohash bits of a score. Geo commands accept any sorted set, so the score may be any number.
fn bits_of(score: f64) -> u64 {
    const TOP: f64 = (1u64 << 63) as f64;
    if score < TOP {
        // Negative numbers keep their bits.
        score as i64 as u64
    } else if score < 2.0 * TOP {
        score as u64
    } else {
        0
    }
}

/// Puts a zero bit before each bit.
fn spread(bits: u32) -> u64 {
    (0..u32::BITS).fold(0, |all, at| all | u64::from(bits >> at & 1) << (2 * at))
}

/// Takes every other bit, from the lowest one on.
fn gather(bits: u64) -> u32 {
    (0..u32::BITS).fold(0, |all, at| all | ((bits >> (2 * at) & 1) as u32) << at)
}

/// The standard geohash string of a place: its cell in a grid that reaches the poles, with 5 bits per
/// character. 52 bits are not enough for the eleventh character, which is always 0.
pub(super) fn name_of(place: Coordinates) -> [u8; 11] {
    const LETTERS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
    let bits = Cell::in_grid(place, FINEST, (-180.0, 180.0), (-90.0, 90.0)).score();
    std::array::from_fn(|at| match at {
        10 => b'0',
        _ => LETTERS[(bits >> (47 - 5 * at) & 31) as usize],
    })
}
