//! Vectors: their types, their distances, and the search for the nearest ones.
//!
//! An index has no graph. A query scans a short *code* of each vector, which gives a lower bound of its distance, and computes
//! the true distances of the most promising ones. So no answer depends on the order of the writes, and a filter only makes
//! the scan shorter.

mod blocks;
mod codes;
mod nearest;

use half::{bf16, f16};
use multiversion::multiversion;

pub(crate) use self::codes::Probe;
use crate::error::{Refusal, refuse};

/// The type of a vector's elements. They are little-endian.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Element {
    Float64,
    Float32,
    Float16,
    BrainFloat16,
    Int8,
    Uint8,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Metric {
    /// The square of the Euclidean distance.
    L2,
    /// One minus the inner product.
    InnerProduct,
    /// One minus the cosine of the angle.
    Cosine,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct VectorField {
    pub(crate) element: Element,
    pub(crate) dimensions: usize,
    pub(crate) metric: Metric,
    /// Present if the schema says HNSW, which allows a search to miss a few vectors.
    pub(crate) graph: Option<Graph>,
}

/// The parameters of HNSW. Only `effort` has an effect; FT.INFO repeats the others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Graph {
    pub(crate) neighbors: u32,
    pub(crate) construction_effort: u32,
    /// EF_RUNTIME.
    pub(crate) effort: u32,
}

impl Default for Graph {
    fn default() -> Self {
        Self {
            neighbors: 16,
            construction_effort: 200,
            effort: 10,
        }
    }
}

impl Element {
    pub(crate) fn named(name: &str) -> Option<Self> {
        let all = [
            Self::Float64,
            Self::Float32,
            Self::Float16,
            Self::BrainFloat16,
            Self::Int8,
            Self::Uint8,
        ];
        all.into_iter().find(|element| element.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Float64 => "FLOAT64",
            Self::Float32 => "FLOAT32",
            Self::Float16 => "FLOAT16",
            Self::BrainFloat16 => "BFLOAT16",
            Self::Int8 => "INT8",
            Self::Uint8 => "UINT8",
        }
    }

    fn bytes(self) -> usize {
        match self {
            Self::Float64 => 8,
            Self::Float32 => 4,
            Self::Float16 | Self::BrainFloat16 => 2,
            Self::Int8 | Self::Uint8 => 1,
        }
    }

    /// Appends a number of a JSON array.
    pub(crate) fn put(self, number: f64, out: &mut Vec<u8>) -> Result<(), Refusal> {
        match self {
            Self::Float64 => out.extend(number.to_le_bytes()),
            Self::Float32 => out.extend((number as f32).to_le_bytes()),
            // Without `_const`, the rounding would depend on the processor.
            Self::Float16 => out.extend(f16::from_f64_const(number).to_le_bytes()),
            Self::BrainFloat16 => out.extend(bf16::from_f64_const(number).to_le_bytes()),
            Self::Int8 if f64::from(number as i8) == number => out.extend((number as i8).to_le_bytes()),
            Self::Uint8 if f64::from(number as u8) == number => out.push(number as u8),
            Self::Int8 | Self::Uint8 => refuse!("Invalid vector element: {number} is no {}", self.name()),
        }
        Ok(())
    }

    /// Replaces the contents of `out` with the elements of a stored vector.
    fn widen(self, stored: &[u8], out: &mut Vec<f64>) {
        fn each<const N: usize>(stored: &[u8], out: &mut Vec<f64>, widen: impl Fn([u8; N]) -> f64) {
            out.clear();
            out.extend(stored.as_chunks().0.iter().copied().map(widen));
        }
        match self {
            Self::Float64 => each(stored, out, f64::from_le_bytes),
            Self::Float32 => each(stored, out, |bytes| f32::from_le_bytes(bytes).into()),
            Self::Float16 => each(stored, out, |bytes| f16::from_le_bytes(bytes).to_f64_const()),
            Self::BrainFloat16 => each(stored, out, |bytes| bf16::from_le_bytes(bytes).to_f64_const()),
            Self::Int8 => each(stored, out, |bytes| i8::from_le_bytes(bytes).into()),
            Self::Uint8 => each(stored, out, |[byte]| byte.into()),
        }
    }
}

impl Metric {
    pub(crate) fn named(name: &str) -> Option<Self> {
        [Self::L2, Self::InnerProduct, Self::Cosine]
            .into_iter()
            .find(|metric| metric.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::L2 => "L2",
            Self::InnerProduct => "IP",
            Self::Cosine => "COSINE",
        }
    }
}

impl VectorField {
    /// The size of a stored vector.
    pub(crate) fn bytes(&self) -> usize {
        self.dimensions * self.element.bytes()
    }

    /// The elements of a stored vector; `None` unless all are finite.
    pub(crate) fn decode(&self, stored: &[u8]) -> Option<Vec<f64>> {
        let mut vector = Vec::new();
        self.element.widen(stored, &mut vector);
        vector.iter().all(|element| element.is_finite()).then_some(vector)
    }

    /// The distance of two vectors, with the precision that Redis gives it. A vector of zeros is at right angles to all others.
    fn distance(&self, query: &[f64], query_square: f64, vector: &[f64]) -> f64 {
        let narrow = |number: f64| {
            if self.element == Element::Float64 {
                number
            } else {
                f64::from(number as f32)
            }
        };
        let distance = match self.metric {
            Metric::L2 => narrow(square_distance(query, vector)),
            Metric::InnerProduct => narrow(1.0 - narrow(dot(query, vector))),
            Metric::Cosine => match (query_square * dot(vector, vector)).sqrt() {
                0.0 => 1.0,
                lengths => narrow(1.0 - narrow((dot(query, vector) / lengths).clamp(-1.0, 1.0))),
            },
        };
        // Elements near the end of the range of FLOAT64 can overflow.
        if distance.is_nan() {
            f64::INFINITY
        } else {
            distance
        }
    }
}

/// Adds up a function of pairs of elements in 16 interleaved sums. The order of the additions is fixed, so the result is the
/// same with any vector instructions.
#[inline(always)]
fn sum_pairs(one: &[f64], other: &[f64], term: impl Fn(f64, f64) -> f64) -> f64 {
    let ((ones, one_rest), (others, other_rest)) = (one.as_chunks::<16>(), other.as_chunks::<16>());
    let mut sums = [0.0; 16];
    for (one, other) in ones.iter().zip(others) {
        sums = std::array::from_fn(|lane| sums[lane] + term(one[lane], other[lane]));
    }
    let rest = one_rest
        .iter()
        .zip(other_rest)
        .map(|(one, other)| term(*one, *other));
    sums.into_iter().chain(rest).sum()
}

#[multiversion(targets("x86_64+avx2"))]
fn dot(one: &[f64], other: &[f64]) -> f64 {
    sum_pairs(one, other, |one, other| one * other)
}

#[multiversion(targets("x86_64+avx2"))]
fn square_distance(one: &[f64], other: &[f64]) -> f64 {
    sum_pairs(one, other, |one, other| (one - other) * (one - other))
}
