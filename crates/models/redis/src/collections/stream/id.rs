//! The ids of a stream's entries.

/// A stream id: the milliseconds in the upper half, and the sequence number in the lower half.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Id(pub u128);

impl Id {
    /// No entry has this id.
    pub(crate) const ZERO: Self = Self(0);
    pub(crate) const MAX: Self = Self(u128::MAX);

    pub(crate) fn new(ms: u64, number: u64) -> Self {
        Self(u128::from(ms) << 64 | u128::from(number))
    }

    pub(crate) fn ms(self) -> u64 {
        (self.0 >> 64) as u64
    }

    pub(crate) fn number(self) -> u64 {
        self.0 as u64
    }

    pub(crate) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }

    pub(crate) fn previous(self) -> Option<Self> {
        self.0.checked_sub(1).map(Self)
    }

    /// Bytes that sort as the ids do.
    pub(crate) fn bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }
}

impl std::fmt::Display for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.ms(), self.number())
    }
}
