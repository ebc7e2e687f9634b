//! JSON's numbers. Integers are kept apart from floats, so that 64-bit ids survive and `1` never becomes `1.0`.

use std::cmp::Ordering;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Number {
    /// From `i64::MIN` to `u64::MAX`.
    Integer(i128),
    /// Always finite.
    Float(f64),
}

impl Number {
    /// Reads a number in JSON's syntax. `None` if it is too large for a float, or no number.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        // Only a float can keep the sign of zero.
        let integer = text.parse().ok().filter(|_| text != "-0").and_then(Self::integer);
        integer.or_else(|| Self::float(text.parse().ok()?))
    }

    pub(crate) fn integer(number: i128) -> Option<Self> {
        (i128::from(i64::MIN)..=i128::from(u64::MAX))
            .contains(&number)
            .then_some(Self::Integer(number))
    }

    pub(crate) fn float(number: f64) -> Option<Self> {
        number.is_finite().then_some(Self::Float(number))
    }

    pub(crate) fn as_float(self) -> f64 {
        match self {
            Self::Integer(number) => number as f64,
            Self::Float(number) => number,
        }
    }

    pub(super) fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Integer(one), Self::Integer(other)) => Some(one.cmp(&other)),
            _ => self.as_float().partial_cmp(&other.as_float()),
        }
    }

    /// Appends the canonical text. That of a float is the shortest that reads back the same, and has a `.` or an `e`.
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        match self {
            Self::Integer(number) => out.extend_from_slice(number.to_string().as_bytes()),
            Self::Float(number) => out.extend_from_slice(ryu::Buffer::new().format_finite(number).as_bytes()),
        }
    }

    pub(crate) fn text(self) -> Vec<u8> {
        let mut text = Vec::new();
        self.put(&mut text);
        text
    }
}
