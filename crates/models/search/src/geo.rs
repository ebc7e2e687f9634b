//! Places on the earth, and circles around them.
//!
//! An index orders places by *band*, which is a narrow range of latitudes, and within a band by longitude. A circle is then
//! one range in each of a few bands.

use std::ops::RangeInclusive;

use crate::args::keyword;
use crate::error::{Refusal, refuse, shown};
use crate::number::{float, from_sortable, sortable};

/// The radius of the sphere on which Redis measures.
const EARTH_METRES: f64 = 6_372_797.560_856;
const LATITUDE_MAX: f64 = 85.051_128_78;
const BANDS_PER_DEGREE: f64 = 10.0;
/// Widens a bounding box beyond any error of rounding.
const MARGIN_DEGREES: f64 = 1e-6;

/// A place as it is stored: its band, longitude and latitude.
pub(crate) type Encoded = [u8; 18];

#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) longitude: f64,
    pub(crate) latitude: f64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Circle {
    pub(crate) center: Place,
    pub(crate) metres: f64,
}

impl Place {
    pub(crate) fn new(longitude: f64, latitude: f64) -> Option<Self> {
        (longitude.abs() <= 180.0 && latitude.abs() <= LATITUDE_MAX).then_some(Self { longitude, latitude })
    }

    /// Reads a longitude and a latitude, with a comma or a space between them.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut numbers = text
            .split(|byte| b", ".contains(byte))
            .filter(|part| !part.is_empty())
            .map(float);
        Self::new(numbers.next()??, numbers.next()??).filter(|_| numbers.next().is_none())
    }

    pub(crate) fn encode(self) -> Encoded {
        encode(band_of(self.latitude), self.longitude, self.latitude)
    }

    pub(crate) fn decode(encoded: &[u8]) -> Option<Self> {
        let (longitude, latitude) = encoded.get(2..)?.split_first_chunk()?;
        Self::new(from_sortable(*longitude), from_sortable(*latitude.first_chunk()?))
    }

    /// The great-circle distance.
    pub(crate) fn metres_to(self, other: Self) -> f64 {
        let half_chord = |degrees: f64| libm::sin(degrees.to_radians() / 2.0);
        let (north, east) = (
            half_chord(other.latitude - self.latitude),
            half_chord(other.longitude - self.longitude),
        );
        let narrowing = libm::cos(self.latitude.to_radians()) * libm::cos(other.latitude.to_radians());
        2.0 * EARTH_METRES * libm::asin((north * north + narrowing * east * east).sqrt().min(1.0))
    }
}

impl Circle {
    pub(crate) fn parse([longitude, latitude, radius, unit]: [&[u8]; 4]) -> Result<Self, Refusal> {
        let Some(center) = float(longitude)
            .zip(float(latitude))
            .and_then(|(x, y)| Place::new(x, y))
        else {
            refuse!("Invalid GeoFilter lat/lon");
        };
        let Some(radius) = float(radius).filter(|radius| *radius > 0.0) else {
            refuse!("Invalid GeoFilter radius");
        };
        let metres = match &*keyword(unit) {
            "M" => radius,
            "KM" => radius * 1000.0,
            "FT" => radius * 0.3048,
            "MI" => radius * 1609.34,
            _ => refuse!("Invalid GeoFilter unit `{}`", shown(unit)),
        };
        Ok(Self { center, metres })
    }

    pub(crate) fn contains(&self, encoded: &[u8]) -> bool {
        Place::decode(encoded).is_some_and(|place| self.center.metres_to(place) <= self.metres)
    }

    /// Ranges of encoded places that cover the circle.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = RangeInclusive<Encoded>> {
        let (Place { longitude, latitude }, angle) = (self.center, self.metres / EARTH_METRES);
        let height = angle.to_degrees() + MARGIN_DEGREES;
        let width =
            libm::asin(libm::sin(angle) / libm::cos(latitude.to_radians())).to_degrees() + MARGIN_DEGREES;
        // A circle around a pole, or across the date line, takes its bands whole.
        let is_simple = latitude.abs() + height < 90.0 && longitude.abs() + width < 180.0;
        let (west, east) = if is_simple {
            (longitude - width, longitude + width)
        } else {
            (-180.0, 180.0)
        };
        (band_of(latitude - height)..=band_of(latitude + height))
            .map(move |band| encode(band, west, -90.0)..=encode(band, east, 90.0))
    }
}

fn band_of(latitude: f64) -> u16 {
    ((latitude.clamp(-90.0, 90.0) + 90.0) * BANDS_PER_DEGREE) as u16
}

fn encode(band: u16, longitude: f64, latitude: f64) -> Encoded {
    let mut encoded = Encoded::default();
    encoded[..2].copy_from_slice(&band.to_be_bytes());
    encoded[2..].copy_from_slice([longitude, latitude].map(sortable).as_flattened());
    encoded
}
