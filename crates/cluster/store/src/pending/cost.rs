//! Estimates what a request will cost its shard, and learns from what requests of its kind have cost.
//!
//! Cost is counted in *rows* (key-value pairs of the engine), as in the event loop's budgets: a row is about a microsecond
//! of work. A data model describes a request as a [`Demand`]. Estimates decide only when a request is admitted, never what
//! it does, so they need not agree between replicas.

/// This many bytes take about as long to send, log and store as a row takes to read.
const WRITTEN_BYTES_PER_ROW: usize = 64;

/// The cost of routing, logging and answering any write.
const ROWS_MIN: u32 = 4;

/// From this cost on, a write takes long enough that cheap ones before it should be answered first.
const LONG_ROWS: u32 = 8_192;

/// The number of kinds whose work is remembered. A kind that is pushed out is estimated as a new one.
const KINDS: usize = 1024;

/// A measurement moves the estimate by this fraction of their difference.
const WEIGHT_DIVISOR: u64 = 4;

/// What is known of a request before it runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Demand {
    /// A hash that requests share if they are likely to do the same work: the same command on as much data.
    pub kind: u32,
    /// The work to expect until a request of this kind has been measured.
    pub guessed_rows: u64,
    /// The least work to expect, for a kind that may turn costly without any sign.
    pub rows_min: u64,
    /// The request's size, which adds to its cost.
    pub(crate) bytes: usize,
}

/// The estimated cost of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Cost {
    /// See [`Demand::kind`]; 0 if nothing is to be learned from the request.
    kind: u32,
    rows: u32,
}

impl Cost {
    /// The cost of a write that does no more than store these bytes.
    #[inline]
    pub fn of_bytes(bytes: usize) -> Self {
        Self {
            kind: 0,
            rows: ROWS_MIN + (bytes / WRITTEN_BYTES_PER_ROW) as u32,
        }
    }

    /// The estimate, in rows.
    #[inline]
    pub fn rows(self) -> u64 {
        self.rows.into()
    }

    #[inline]
    pub(crate) fn is_long(self) -> bool {
        self.rows >= LONG_ROWS
    }

    #[inline]
    pub(crate) fn add(&mut self, other: Self) {
        self.rows = self.rows.saturating_add(other.rows);
    }
}

/// The work that each kind of request has recently done on one worker, as a moving average.
#[derive(Debug)]
pub struct Costs(Box<[Cost; KINDS]>);

impl Default for Costs {
    fn default() -> Self {
        Self(Box::new([Cost::default(); KINDS]))
    }
}

impl Costs {
    #[inline]
    pub(crate) fn estimate(&self, demand: Demand) -> Cost {
        let kind = demand.kind.max(1);
        let known = self.0[kind as usize % KINDS];
        let work = if known.kind == kind {
            known.rows()
        } else {
            demand.guessed_rows
        };
        let rows = work.max(demand.rows_min) + Cost::of_bytes(demand.bytes).rows();
        Cost {
            kind,
            rows: rows.try_into().unwrap_or(u32::MAX),
        }
    }

    /// Records that the request with this estimate has done `rows` of work.
    #[inline]
    pub fn learn(&mut self, estimate: Cost, rows: u64) {
        if estimate.kind == 0 {
            return;
        }
        let known = &mut self.0[estimate.kind as usize % KINDS];
        let average = if known.kind == estimate.kind {
            ((WEIGHT_DIVISOR - 1) * known.rows()).saturating_add(rows) / WEIGHT_DIVISOR
        } else {
            rows
        };
        *known = Cost {
            kind: estimate.kind,
            rows: average.try_into().unwrap_or(u32::MAX),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEMAND: Demand = Demand {
        kind: 77,
        guessed_rows: 5_000,
        rows_min: 0,
        bytes: 640,
    };

    #[test]
    fn the_first_measurement_replaces_the_guess_and_a_few_follow_a_change() {
        let mut costs = Costs::default();
        let mut measure = |rows| {
            costs.learn(costs.estimate(DEMAND), rows);
            costs.estimate(DEMAND).rows() - Cost::of_bytes(DEMAND.bytes).rows()
        };
        assert_eq!(measure(8), 8);
        assert_eq!([40_000; 3].map(&mut measure), [10_006, 17_504, 23_128]);
        assert_eq!([8; 40].map(&mut measure)[39], 8);
        let other = Demand {
            kind: DEMAND.kind + KINDS as u32,
            ..DEMAND
        };
        assert_eq!(costs.estimate(other).rows(), 5_014);
    }
}
