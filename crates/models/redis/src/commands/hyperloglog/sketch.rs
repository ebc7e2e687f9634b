//! A HyperLogLog value: a header, and the registers in the dense or the sparse encoding.
//!
//! ```text
//! "HYLL" form:u8 (three bytes) estimate:u64 LE registers
//! ```
//!
//! The cached estimate's highest bit is set if the registers have changed since it was computed.

use std::borrow::Cow;

use super::dense;
use super::hash::REGISTERS;
use super::sparse::{self, Raised};
use crate::commands::Failure;

const MAGIC: &[u8] = b"HYLL";
const ENCODING_AT: usize = 4;
const ESTIMATE_AT: usize = 8;
const HEADER_BYTES: usize = 16;

const DENSE: u8 = 0;
const SPARSE: u8 = 1;

/// The size up to which a growing value stays sparse: Redis's `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;

/// The error for a value whose registers are corrupt.
pub(super) const DAMAGED: Failure = Failure::new("INVALIDOBJ Corrupted HLL object detected");

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Sketch<'v> {
    header: [u8; HEADER_BYTES],
    /// Copied by the first change. Most elements that are added to a large sketch change nothing.
    registers: Cow<'v, [u8]>,
}

impl Default for Sketch<'_> {
    /// An empty sketch.
    fn default() -> Self {
        let mut header = [0; HEADER_BYTES];
        header[..ENCODING_AT].copy_from_slice(MAGIC);
        header[ENCODING_AT] = SPARSE;
        Self {
            header,
            registers: sparse::empty().into(),
        }
    }
}

impl<'v> Sketch<'v> {
    /// Parses a string. This checks the header, not the content of the registers.
    pub(super) fn parse(value: &'v [u8]) -> Result<Self, Failure> {
        let parts = value.split_first_chunk::<HEADER_BYTES>();
        let parts = parts.filter(|(header, registers)| {
            let fits = match header[ENCODING_AT] {
                DENSE => registers.len() == dense::BYTES,
                encoding => encoding == SPARSE,
            };
            header.starts_with(MAGIC) && fits
        });
        let (header, registers) = parts.ok_or(Failure::new(
            "WRONGTYPE Key is not a valid HyperLogLog string value.",
        ))?;
        if registers.len() > sparse::BYTES_MAX {
            return Err(DAMAGED);
        }
        Ok(Self {
            header: *header,
            registers: registers.into(),
        })
    }

    /// Encodes the sketch, with the cached estimate marked as stale.
    pub(super) fn into_changed(mut self) -> Vec<u8> {
        self.header[HEADER_BYTES - 1] |= 0x80;
        [&self.header[..], &self.registers].concat()
    }

    pub(super) fn is_dense(&self) -> bool {
        self.header[ENCODING_AT] == DENSE
    }

    /// Each register's value.
    pub(super) fn registers(&self) -> Result<Vec<u8>, Failure> {
        if self.is_dense() {
            Ok(dense::unpack(&self.registers))
        } else {
            sparse::unpack(&self.registers).ok_or(DAMAGED)
        }
    }

    /// Replaces all registers, in the dense encoding.
    pub(super) fn set_dense(&mut self, registers: &[u8]) {
        self.registers = dense::pack(registers).into();
        self.header[ENCODING_AT] = DENSE;
    }

    /// Raises a register to `value`. Returns whether it has changed.
    pub(super) fn raise(&mut self, register: usize, value: u8) -> Result<bool, Failure> {
        if !self.is_dense() {
            let bytes_max = SPARSE_BYTES_MAX - HEADER_BYTES;
            match sparse::raise(self.registers.to_mut(), register, value, bytes_max) {
                Raised::Yes => return Ok(true),
                Raised::No => return Ok(false),
                Raised::Damaged => return Err(DAMAGED),
                Raised::DoesNotFit => self.set_dense(&self.registers()?),
            }
        }
        let is_higher = value > dense::get(&self.registers, register);
        if is_higher {
            dense::set(self.registers.to_mut(), register, value);
        }
        Ok(is_higher)
    }

    /// The cached estimate if it is valid, and otherwise a new one.
    pub(super) fn count(&self) -> Result<u64, Failure> {
        let stored = u64::from_le_bytes(std::array::from_fn(|at| self.header[ESTIMATE_AT + at]));
        if stored >> 63 == 0 {
            Ok(stored)
        } else {
            Ok(estimate(&self.registers()?))
        }
    }
}

/// Estimates the number of distinct elements from the registers. (O. Ertl: New cardinality estimation
/// algorithms for HyperLogLog sketches, 2017, algorithm 6.)
pub(super) fn estimate(registers: &[u8]) -> u64 {
    /// The largest value that an element gives a register.
    const LAST: usize = 51;
    const ALPHA: f64 = 0.721_347_520_444_481_7;
    // Neighbors often have the same value. With a table for each of four, one increment need not wait for the other.
    let mut tables = [[0u32; 64]; 4];
    for values in registers.as_chunks::<4>().0 {
        for (table, value) in tables.iter_mut().zip(values) {
            table[usize::from(value % 64)] += 1;
        }
    }
    let with_value: [u32; 64] = std::array::from_fn(|value| tables.iter().map(|table| table[value]).sum());
    let all = REGISTERS as f64;
    let mut sum = all * tau((all - f64::from(with_value[LAST])) / all);
    for count in with_value[1..LAST].iter().rev() {
        sum = (sum + f64::from(*count)) * 0.5;
    }
    sum += all * sigma(f64::from(with_value[0]) / all);
    (ALPHA * all * all / sum).round() as u64
}

/// The correction term for registers that are zero.
fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut factor) = (x, 1.0);
    loop {
        x *= x;
        let before = sum;
        sum += x * factor;
        factor += factor;
        if sum == before {
            return sum;
        }
    }
}

/// The correction term for registers that have the largest value.
fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut sum, mut factor) = (1.0 - x, 1.0);
    loop {
        x = x.sqrt();
        let before = sum;
        factor *= 0.5;
        sum -= (1.0 - x) * (1.0 - x) * factor;
        if sum == before {
            return sum / 3.0;
        }
    }
}
