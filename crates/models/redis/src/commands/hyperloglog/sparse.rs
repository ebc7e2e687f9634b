//! The sparse encoding of a HyperLogLog with few elements: run-length encoded registers.
//!
//! ```text
//! 00llllll           l + 1 registers that are 0
//! 01llllll llllllll  l + 1 registers that are 0
//! 1vvvvvll           l + 1 registers that are v + 1
//! ```

use super::hash::REGISTERS;

/// The largest value that a run can have.
const VALUE_MAX: u8 = 32;
/// The most registers of a run with a value.
const SAME_MAX: usize = 4;
/// The most registers of a run of zeros that takes one byte.
const SHORT_ZEROS_MAX: usize = 64;

/// No valid value is longer: each run has a register, and takes two bytes at most.
pub(super) const BYTES_MAX: usize = 2 * REGISTERS;

#[derive(Clone, Copy)]
struct Run {
    value: u8,
    /// How many registers it has.
    length: usize,
}

impl Run {
    /// Decodes the first run in `bytes`. `None` if there is none, or it is truncated.
    fn read(bytes: &[u8]) -> Option<Self> {
        let first = *bytes.first()?;
        let run = |value, length| Self {
            value,
            length: usize::from(length) + 1,
        };
        Some(match first >> 6 {
            0 => run(0, first.into()),
            1 => run(0, u16::from_be_bytes([first & 0x3f, *bytes.get(1)?])),
            _ => run((first >> 2 & 0x1f) + 1, (first & 3).into()),
        })
    }

    /// The encoded size of the run that begins with this byte.
    fn bytes(first: u8) -> usize {
        if first >> 6 == 1 { 2 } else { 1 }
    }

    fn write(self, out: &mut Vec<u8>) {
        let Some(length) = self.length.checked_sub(1) else {
            return;
        };
        if self.value > 0 {
            out.push(0x80 | (self.value - 1) << 2 | length as u8);
        } else if self.length <= SHORT_ZEROS_MAX {
            out.push(length as u8);
        } else {
            out.extend_from_slice(&(0x4000 | length as u16).to_be_bytes());
        }
    }
}

/// The runs of an empty sketch.
pub(super) fn empty() -> Vec<u8> {
    let mut runs = Vec::new();
    let all = Run {
        value: 0,
        length: REGISTERS,
    };
    all.write(&mut runs);
    runs
}

/// Each register's value. `None` if the runs do not have exactly all registers.
pub(super) fn unpack(runs: &[u8]) -> Option<Vec<u8>> {
    let mut registers = Vec::with_capacity(REGISTERS);
    let mut at = 0;
    while at < runs.len() {
        let run = Run::read(&runs[at..])?;
        let length = registers.len() + run.length;
        if length > REGISTERS {
            return None;
        }
        registers.resize(length, run.value);
        at += Run::bytes(runs[at]);
    }
    (registers.len() == REGISTERS).then_some(registers)
}

/// The result of [`raise`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Raised {
    Yes,
    /// The register is already at least as large.
    No,
    /// The runs cannot hold the value, or they would grow beyond the limit.
    DoesNotFit,
    /// There is no run with the register.
    Damaged,
}

/// Raises a register to `value`. The runs may grow up to `bytes_max`.
pub(super) fn raise(runs: &mut Vec<u8>, register: usize, value: u8, bytes_max: usize) -> Raised {
    if value > VALUE_MAX {
        return Raised::DoesNotFit;
    }
    let (mut before, mut at, mut first) = (0, 0, 0);
    let run = loop {
        let Some(run) = Run::read(&runs[at..]) else {
            return Raised::Damaged;
        };
        if register < first + run.length {
            break run;
        }
        (before, first) = (at, first + run.length);
        at += Run::bytes(runs[at]);
    };
    if value <= run.value {
        return Raised::No;
    }
    let left = register - first;
    let right = run.length - left - 1;
    let mut parts = Vec::with_capacity(5);
    for (value, length) in [(run.value, left), (value, 1), (run.value, right)] {
        Run { value, length }.write(&mut parts);
    }
    let end = at + Run::bytes(runs[at]);
    if parts.len() > end - at && runs.len() + parts.len() - (end - at) > bytes_max {
        return Raised::DoesNotFit;
    }
    runs.splice(at..end, parts);
    join(runs, before);
    Raised::Yes
}

/// Merges adjacent runs with the same value. It looks exactly as far as Redis does, so that the bytes are the
/// same.
fn join(runs: &mut Vec<u8>, mut at: usize) {
    for _ in 0..5 {
        let Some(run) = runs.get(at..).and_then(Run::read) else {
            return;
        };
        let next = Run::read(&runs[at + 1..]).filter(|next| run.value > 0 && next.value == run.value);
        match next.map(|next| run.length + next.length) {
            Some(length) if length <= SAME_MAX => {
                let mut joined = Vec::with_capacity(1);
                let value = run.value;
                Run { value, length }.write(&mut joined);
                runs.splice(at..at + 2, joined);
            }
            _ => at += Run::bytes(runs[at]),
        }
    }
}
