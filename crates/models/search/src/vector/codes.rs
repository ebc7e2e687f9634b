//! The short codes of vectors, and the lower bounds of distances that they give. There are two kinds:
//!
//! ```text
//! length:f32 step:f32 error:f32 (element / step):i8...   the bound is certain, so the search is exact
//! length:f32 (sign after a rotation):bit...              the bound is very likely; for HNSW with many dimensions
//! ```
//!
//! `error` is the length of what the rounding has lost. The share of the signs in which two vectors differ estimates their
//! angle (Charikar, "Similarity estimation techniques from rounding algorithms", 2002). For the cosine, both kinds describe
//! the vector scaled to length 1. Codes are stored, so they must not change.

use std::f64::consts::PI;
use std::slice::ChunksExact;

use bytes::BufMut;
use multiversion::multiversion;
use quorate_random::scatter;

use super::{Metric, VectorField, dot};
use crate::error::{Refusal, refuse};

/// With fewer dimensions, signs tell too little, and bytes are short enough.
const SIGN_DIMENSIONS_MIN: usize = 128;
/// The standard deviations by which an estimated angle is made smaller.
const DEVIATIONS: f64 = 4.0;
/// Covers the rounding of the floats in a code, and of a distance.
const ROUNDING: f64 = 1e-6;

impl VectorField {
    /// Whether the codes are signs, and so a search may miss a vector.
    pub(super) fn is_approximate(&self) -> bool {
        self.graph.is_some() && self.dimensions >= SIGN_DIMENSIONS_MIN
    }

    pub(super) fn code_bytes(&self) -> usize {
        if self.is_approximate() {
            4 + self.dimensions.next_power_of_two() / 8
        } else {
            12 + self.dimensions
        }
    }

    pub(crate) fn put_code(&self, vector: &[f64], out: &mut Vec<u8>) {
        let (vector, length) = self.scaled(vector);
        out.put_f32_le(length as f32);
        if self.is_approximate() {
            return out.extend(signs(&vector, length).into_iter().flat_map(u64::to_le_bytes));
        }
        let (elements, step, error) = quantized(&vector, i8::MAX.into());
        out.put_f32_le(step);
        out.put_f32_le((error as f32).next_up());
        out.extend(elements.into_iter().map(|element| element as u8));
    }

    /// The vector that the code describes, and its length.
    fn scaled(&self, vector: &[f64]) -> (Vec<f64>, f64) {
        match dot(vector, vector).sqrt() {
            length if self.metric == Metric::Cosine && length > 0.0 => {
                let factor = length.recip();
                (vector.iter().map(|element| element * factor).collect(), 1.0)
            }
            length => (vector.to_vec(), length),
        }
    }
}

/// The vector as whole multiples of a step, of which none exceeds `most`; that step; and the length of the difference.
fn quantized(vector: &[f64], most: f64) -> (Vec<i16>, f32, f64) {
    let largest = vector
        .iter()
        .fold(0.0, |largest, element| element.abs().max(largest));
    let step = Some((largest / most) as f32)
        .filter(|step| step.is_normal())
        .unwrap_or(1.0);
    let factor = f64::from(step).recip();
    let round = |element: &f64| (element * factor + 0.5f64.copysign(*element)).clamp(-most, most) as i16;
    let elements = Vec::from_iter(vector.iter().map(round));
    let lost = vector
        .iter()
        .zip(&elements)
        .map(|(exact, whole)| exact - f64::from(*whole) * f64::from(step));
    let lost = Vec::from_iter(lost);
    (elements, step, dot(&lost, &lost).sqrt())
}

/// The signs of the vector after a fixed pseudo-random rotation, which spreads every direction over all of them.
fn signs(vector: &[f64], length: f64) -> Vec<u64> {
    let factor = if length.is_normal() { length.recip() } else { 0.0 };
    let mut rotated = Vec::from_iter(vector.iter().map(|element| (element * factor) as f32));
    rotated.resize(vector.len().next_power_of_two(), 0.0);
    rotate(&mut rotated);
    let word = |elements: &[f32]| {
        elements
            .iter()
            .fold(0, |word, element| word << 1 | u64::from(*element > 0.0))
    };
    rotated.chunks(64).map(word).collect()
}

/// Twice flips pseudo-random signs and applies the Walsh-Hadamard transform.
#[multiversion(targets("x86_64+avx2"))]
fn rotate(vector: &mut [f32]) {
    let (mut flips, half) = ((1..).map(scatter), vector.len() / 2);
    let mut sums = vec![0.0; vector.len()];
    for _ in 0..2 {
        for (elements, flips) in vector.as_chunks_mut::<32>().0.iter_mut().zip(&mut flips) {
            for (bit, element) in elements.iter_mut().enumerate() {
                *element = f32::from_bits(element.to_bits() ^ (flips as u32) >> bit << 31);
            }
        }
        for _ in 0..vector.len().ilog2() {
            for (pair, (one, other)) in sums
                .as_chunks_mut()
                .0
                .iter_mut()
                .zip(vector[..half].iter().zip(&vector[half..]))
            {
                *pair = [one + other, one - other];
            }
            vector.copy_from_slice(&sums);
        }
    }
}

/// The vector of a query, prepared for comparisons with codes and with stored vectors.
#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) number: u16,
    pub(super) field: VectorField,
    vector: Vec<f64>,
    square: f64,
    /// The length of the vector that `code` describes.
    length: f64,
    code: Code,
}

#[derive(Debug)]
enum Code {
    Elements {
        elements: Vec<i16>,
        step: f64,
        error: f64,
    },
    /// `cosines` has an upper bound for each number of signs that differ.
    Signs { signs: Vec<u64>, cosines: Vec<f64> },
}

impl Probe {
    /// `number` is that of the field in its schema.
    pub(crate) fn new(number: u16, field: VectorField, blob: &[u8]) -> Result<Self, Refusal> {
        if blob.len() != field.bytes() {
            refuse!(
                "Error parsing vector similarity query: query vector blob size ({}) does not match index's expected \
                 size ({}).",
                blob.len(),
                field.bytes()
            );
        }
        let Some(vector) = field.decode(blob) else {
            refuse!(
                "Error parsing vector similarity query: the query vector has an element that is not finite"
            );
        };
        let (scaled, length) = field.scaled(&vector);
        let code = if field.is_approximate() {
            let count = field.dimensions.next_power_of_two();
            let cosine = |differing: usize| {
                let share = differing as f64 / count as f64;
                let deviation = ((share * (1.0 - share)).max(1.0 / count as f64) / count as f64).sqrt();
                libm::cos(PI * (share - DEVIATIONS * deviation).max(0.0))
            };
            Code::Signs {
                signs: signs(&scaled, length),
                cosines: (0..=count).map(cosine).collect(),
            }
        } else {
            // The inner product with a code must fit 32 bits.
            let most = (i32::MAX as usize / (128 * field.dimensions)).min(i16::MAX as usize);
            let (elements, step, error) = quantized(&scaled, most as f64);
            let step = step.into();
            Code::Elements {
                elements,
                step,
                error,
            }
        };
        Ok(Self {
            number,
            field,
            square: dot(&vector, &vector),
            vector,
            length,
            code,
        })
    }

    /// Whether the schema says HNSW.
    pub(crate) fn is_graph(&self) -> bool {
        self.field.graph.is_some()
    }

    /// The distance to the nearest of a document's stored vectors.
    pub(super) fn distance(&self, stored: &[u8]) -> f64 {
        let mut vector = Vec::new();
        let distances = stored.chunks(self.field.bytes()).map(|stored| {
            self.field.element.widen(stored, &mut vector);
            self.field.distance(&self.vector, self.square, &vector)
        });
        distances.fold(f64::INFINITY, f64::min)
    }

    /// Appends a lower bound of the distance for each of some consecutive codes.
    pub(super) fn put_bounds(&self, codes: &[u8], out: &mut Vec<f64>) {
        put_bounds(self, codes, out);
    }

    /// The least distance to a vector of this length, if the inner product is at most `product`.
    #[inline(always)]
    fn bound(&self, length: f64, product: f64) -> f64 {
        let product = product + ROUNDING * self.length * length;
        let bound = match self.field.metric {
            Metric::L2 => (self.length * self.length + length * length) * (1.0 - ROUNDING) - 2.0 * product,
            Metric::InnerProduct | Metric::Cosine => 1.0 - ROUNDING - product,
        };
        // Beyond this range, lengths and distances overflow.
        if bound.abs() < f64::from(f32::MAX) {
            // A tiny distance is rounded to 0.
            bound - f64::from(f32::MIN_POSITIVE)
        } else {
            f64::NEG_INFINITY
        }
    }
}

#[multiversion(targets("x86_64+avx512f+avx512bw+avx512vl+avx512vpopcntdq", "x86_64+avx2+popcnt"))]
fn put_bounds(probe: &Probe, codes: &[u8], out: &mut Vec<f64>) {
    let codes = codes.chunks_exact(probe.field.code_bytes());
    out.reserve(codes.len());
    match &probe.code {
        Code::Elements {
            elements,
            step,
            error,
        } => {
            for code in codes {
                let (length, own_step, own_error) = (float(code, 0), float(code, 1), float(code, 2));
                let mut product = 0i32;
                for (own, query) in code[12..].iter().zip(elements) {
                    product = product.wrapping_add(i32::from(*own as i8).wrapping_mul(i32::from(*query)));
                }
                // By the Cauchy-Schwarz inequality, for what each of the two roundings has lost.
                let lost = error * (length + own_error) + probe.length * own_error;
                out.push(probe.bound(length, f64::from(product) * step * own_step + lost));
            }
        }
        // With a known length, the loop over the words is unrolled.
        Code::Signs { signs, cosines } => match signs.len() {
            2 => put_sign_bounds::<2>(probe, (signs, cosines), codes, out),
            4 => put_sign_bounds::<4>(probe, (signs, cosines), codes, out),
            _ => put_sign_bounds::<8>(probe, (signs, cosines), codes, out),
        },
    }
}

/// The number of words of signs is a multiple of `WORDS`.
#[inline(always)]
fn put_sign_bounds<const WORDS: usize>(
    probe: &Probe,
    (signs, cosines): (&[u64], &[f64]),
    codes: ChunksExact<'_, u8>,
    out: &mut Vec<f64>,
) {
    let signs = signs.as_chunks::<WORDS>().0;
    for code in codes {
        let mut differing = 0u64;
        for (own, query) in code[4..].as_chunks().0.as_chunks::<WORDS>().0.iter().zip(signs) {
            for word in 0..WORDS {
                differing =
                    differing.wrapping_add((u64::from_le_bytes(own[word]) ^ query[word]).count_ones().into());
            }
        }
        let length = float(code, 0);
        out.push(probe.bound(length, probe.length * length * cosines[differing as usize]));
    }
}

#[inline(always)]
fn float(code: &[u8], nth: usize) -> f64 {
    f32::from_le_bytes(code.as_chunks().0[nth]).into()
}

#[cfg(test)]
mod tests {
    use quorate_random::Rng;

    use super::*;
    use crate::vector::Element;

    #[test]
    fn no_vector_is_nearer_than_the_bound_of_its_bytes() {
        let mut random = Rng::new(1);
        for _ in 0..20_000 {
            let field = VectorField {
                element: *random.pick(&[Element::Float64, Element::Float32, Element::BrainFloat16]),
                dimensions: random.range_log(1, 300) as usize,
                metric: *random.pick(&[Metric::L2, Metric::InnerProduct, Metric::Cosine]),
                graph: None,
            };
            let mut stored = || {
                let (scale, mut stored) =
                    (*random.pick(&[0.0, 1e-42, 1e-9, 1.0, 1.0, 1e7, 1e30]), Vec::new());
                for _ in 0..field.dimensions {
                    let number = scale * (random.below(2001) as f64 - 1000.0) / 7.0;
                    field.element.put(number, &mut stored).expect("a float");
                }
                stored
            };
            let (query, other) = (stored(), stored());
            let probe = Probe::new(0, field, &query).expect("a finite vector");
            for stored in [query, other] {
                let (mut code, mut bounds) = (Vec::new(), Vec::new());
                field.put_code(&field.decode(&stored).expect("a finite vector"), &mut code);
                probe.put_bounds(&code, &mut bounds);
                assert!(
                    bounds[0] <= probe.distance(&stored),
                    "{field:?} {bounds:?} {}",
                    probe.distance(&stored)
                );
            }
        }
    }
}
