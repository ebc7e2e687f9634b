//! The query language: a tree of conditions on documents, which may be followed by a search for the nearest vectors.

mod explain;
mod fields;
mod parse;
mod pattern;
mod tags;
mod vectors;

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;

pub(crate) use self::parse::Syntax;
pub(crate) use self::pattern::Pattern;
use crate::geo::Circle;
use crate::vector::Probe;

#[derive(Debug)]
pub(crate) struct Query {
    pub(crate) root: Node,
    /// KNN, among the matches of `root`.
    pub(crate) nearest: Option<Knn>,
    /// The names under which results have distances of vectors.
    pub(crate) distances: Vec<Bytes>,
    /// The number of conditions.
    pub(crate) width: usize,
}

#[derive(Debug)]
pub(crate) struct Knn {
    pub(crate) probe: Probe,
    pub(crate) count: usize,
    /// EF_RUNTIME.
    pub(crate) effort: Option<u32>,
    /// Its place in [`Query::distances`].
    pub(crate) distance: usize,
}

/// The text fields in which a word counts. `None` for all.
pub(crate) type Scope = Option<Arc<[u16]>>;

#[derive(Debug)]
pub(crate) enum Node {
    Everything,
    Nothing,
    /// The document has the item of this name: a word, a stem, a tag, or a field that is missing.
    Item(Vec<u8>, Scope),
    /// It has a word or a tag that fits.
    Pattern(Pattern, Scope),
    Numbers(u16, RangeInclusive<f64>),
    Near(u16, Circle),
    Within(Box<Within>),
    All(Vec<Node>, Option<Proximity>),
    Any(Vec<Node>),
    Not(Box<Node>),
    /// Matches every document, and adds to the score of those that match the inner node.
    Optional(Box<Node>),
    Weighted(f64, Box<Node>),
}

/// VECTOR_RANGE.
#[derive(Debug)]
pub(crate) struct Within {
    pub(crate) probe: Probe,
    pub(crate) radius: f64,
    /// Its place in [`Query::distances`], if it has one.
    pub(crate) distance: Option<usize>,
}

/// How close together the words of an intersection must be.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Proximity {
    /// The most other words between them, in all.
    pub(crate) slop: u32,
    pub(crate) is_ordered: bool,
}

impl Proximity {
    pub(crate) const ANYWHERE: Self = Self {
        slop: u32::MAX,
        is_ordered: false,
    };
    const PHRASE: Self = Self {
        slop: 0,
        is_ordered: true,
    };
}

impl Node {
    /// The nodes that it is made of.
    pub(crate) fn parts(&self) -> &[Self] {
        match self {
            Self::All(parts, _) | Self::Any(parts) => parts,
            Self::Not(inner) | Self::Optional(inner) | Self::Weighted(_, inner) => {
                std::slice::from_ref(inner)
            }
            _ => &[],
        }
    }
}
