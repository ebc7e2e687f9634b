//! Parses the arguments of GEOSEARCH, GEORADIUS and their variants.

use bytes::Bytes;

use super::area::Shape;
use super::cell::Coordinates;
use super::polygon::Polygon;
use super::{place, unit};
use crate::collections::{Collection as _, SortedSet};
use crate::commands::{Args, Failure, Stop};
use crate::keys::Keys;
use crate::text::decimal;
use crate::txn::Order;

/// Which syntax a command has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    /// GEORADIUS and GEORADIUSBYMEMBER: the center and the radius come before the options.
    Radius { may_store: bool },
    /// GEOSEARCH and GEOSEARCHSTORE: the area is given by options.
    Search { stores: bool },
}

/// The parameters of a search.
pub(super) struct Params {
    pub(super) syntax: Syntax,
    pub(super) center: Option<Coordinates>,
    pub(super) shape: Option<Shape>,
    /// It takes the place of the center and the shape.
    pub(super) polygon: Option<Polygon>,
    pub(super) unit: f64,
    from_member: bool,
    pub(super) with_distance: bool,
    pub(super) with_score: bool,
    pub(super) with_place: bool,
    /// Whether any places will do, not only the nearest ones.
    pub(super) any: bool,
    pub(super) order: Option<Order>,
    /// The most results; 0 means all.
    pub(super) count: usize,
    pub(super) target: Option<Bytes>,
    pub(super) store_distances: bool,
}

impl Syntax {
    pub(super) fn radius(args: &Args<'_>) -> Self {
        Self::Radius {
            may_store: !args.name().ends_with("_ro"),
        }
    }
}

impl Params {
    pub(super) fn new(syntax: Syntax) -> Self {
        Self {
            syntax,
            center: None,
            shape: None,
            polygon: None,
            unit: 1.0,
            from_member: false,
            with_distance: false,
            with_score: false,
            with_place: false,
            any: false,
            order: None,
            count: 0,
            target: None,
            store_distances: false,
        }
    }

    pub(super) fn take_radius(&mut self, args: &Args<'_>, at: usize) -> Result<(), Failure> {
        let radius = length(args, at, "ERR need numeric radius")?;
        if radius < 0.0 {
            return Err(Failure::new("ERR radius cannot be negative"));
        }
        self.unit = unit(args, at + 1)?;
        self.shape = Some(Shape::Circle { radius });
        Ok(())
    }

    fn take_box(&mut self, args: &Args<'_>, at: usize) -> Result<(), Failure> {
        let width = length(args, at, "ERR need numeric width")?;
        let height = length(args, at + 1, "ERR need numeric height")?;
        if width < 0.0 || height < 0.0 {
            return Err(Failure::new("ERR height or width cannot be negative"));
        }
        self.unit = unit(args, at + 2)?;
        self.shape = Some(Shape::Box { width, height });
        Ok(())
    }

    /// Parses the option at a position. Returns how many of the following arguments belong to it.
    pub(super) fn take_option(
        &mut self,
        keys: &Keys<'_, '_>,
        args: &Args<'_>,
        set: &SortedSet,
        at: usize,
    ) -> Result<usize, Stop> {
        let has = |word: &str, values: usize| args.is(at, word) && at + values < args.len();
        if has("withdist", 0) {
            self.with_distance = true;
        } else if has("withhash", 0) {
            self.with_score = true;
        } else if has("withcoord", 0) {
            self.with_place = true;
        } else if has("any", 0) {
            self.any = true;
        } else if has("asc", 0) {
            self.order = Some(Order::Ascending);
        } else if has("desc", 0) {
            self.order = Some(Order::Descending);
        } else if has("count", 1) {
            self.count = match args.int(at + 1)? {
                ..=0 => return Err(Failure::new("ERR COUNT must be > 0").into()),
                count => usize::try_from(count).unwrap_or(usize::MAX),
            };
            return Ok(1);
        } else if self.syntax == (Syntax::Search { stores: true }) && has("storedist", 0) {
            self.store_distances = true;
        } else if self.syntax == (Syntax::Radius { may_store: true })
            && (has("store", 1) || has("storedist", 1))
        {
            self.target = Some(args.get(at + 1)?.clone());
            self.store_distances = args.is(at, "storedist");
            return Ok(1);
        } else if matches!(self.syntax, Syntax::Search { .. }) {
            return self.take_area(keys, args, set, at);
        } else {
            return Err(Failure::SYNTAX.into());
        }
        Ok(0)
    }

    /// Like [`Self::take_option`], for the options that give the area. Only one center and one shape are
    /// allowed.
    fn take_area(
        &mut self,
        keys: &Keys<'_, '_>,
        args: &Args<'_>,
        set: &SortedSet,
        at: usize,
    ) -> Result<usize, Stop> {
        let has = |word: &str, values: usize| args.is(at, word) && at + values < args.len();
        let has_place = self.center.is_some() && !self.from_member;
        if self.polygon.is_some() {
            Err(Failure::SYNTAX.into())
        } else if has("bypolygon", 1) && keys.is_extended() && self.center.is_none() && self.shape.is_none() {
            Ok(1 + 2 * self.polygon.insert(Polygon::parse(args, at + 1)?).0.len())
        } else if has("frommember", 1) && !has_place {
            self.from_member = true;
            self.center = Some(if set.is_empty() {
                Coordinates::default()
            } else {
                place_of(keys, set, args.get(at + 1)?)?
            });
            Ok(1)
        } else if has("fromlonlat", 2) && !self.from_member {
            self.center = Some(place(args, at + 1)?);
            Ok(2)
        } else if has("byradius", 2) && !matches!(self.shape, Some(Shape::Box { .. })) {
            self.take_radius(args, at + 1)?;
            Ok(2)
        } else if has("bybox", 3) && !matches!(self.shape, Some(Shape::Circle { .. })) {
            self.take_box(args, at + 1)?;
            Ok(3)
        } else {
            Err(Failure::SYNTAX.into())
        }
    }

    /// Checks that the options are compatible.
    pub(super) fn check(&self, args: &Args<'_>) -> Result<(), Failure> {
        let is_search = matches!(self.syntax, Syntax::Search { .. });
        let name = String::from_utf8_lossy(args.get(0)?);
        if self.target.is_some() && (self.with_distance || self.with_score || self.with_place) {
            let what = if is_search {
                "GEOSEARCHSTORE"
            } else {
                "STORE option in GEORADIUS"
            };
            return Err(format!(
                "ERR {what} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )
            .into());
        }
        if is_search && self.center.is_none() && self.polygon.is_none() {
            return Err(
                format!("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {name}").into(),
            );
        }
        if is_search && self.shape.is_none() && self.polygon.is_none() {
            return Err(format!("ERR exactly one of BYRADIUS and BYBOX can be specified for {name}").into());
        }
        if self.any && self.count == 0 {
            return Err(Failure::new("ERR the ANY argument requires COUNT argument"));
        }
        Ok(())
    }
}

pub(super) fn place_of(keys: &Keys<'_, '_>, set: &SortedSet, member: &[u8]) -> Result<Coordinates, Stop> {
    let score = set.score(keys, member)?;
    Ok(score
        .map(Coordinates::of_score)
        .ok_or(Failure::new("ERR could not decode requested zset member"))?)
}

fn length(args: &Args<'_>, at: usize, otherwise: &'static str) -> Result<f64, Failure> {
    decimal::argument(args.get(at)?).ok_or(Failure::new(otherwise))
}
