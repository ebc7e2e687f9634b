//! Runs a write or a read as a store's background job does, and measures its memory. The peak must stay within a few
//! *budgets* (the bytes that one call may use), and close to what the job has *claimed* from its node.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_model_common::txn::{Budget, Spilling};
use quorate_proto::Answer;
use quorate_proto::limits::{self, SizeLimits};
use quorate_storage::claims::{self, Claimant};
use quorate_storage::engine::{Change, EngineError, Spill, WriteBatch};

use crate::disk::Disk;

/// The limits of real nodes, divided by 256.
pub(crate) static LIMITS: SizeLimits = SizeLimits::derive(1500, 256 << 10, 1024);
pub(crate) const BUDGET: Budget = Budget {
    bytes: LIMITS.budget_min as u64,
    rows: LIMITS.work_rows,
};
/// The size of the data that a call names.
pub(crate) const DATA_BYTES: usize = 5 * LIMITS.budget_min;
const SPILL_FROM_BYTES: usize = 32 << 10;

/// A buffer that grows counts with its old and its new capacity: three times its length, where a real node touches at most twice.
const GROWTH: f64 = 1.5;
/// A call may use this many budgets. A node of 512 MiB keeps 2.7 for all its work.
const PEAK_BUDGETS: f64 = 2.4;
/// It may allocate this much more than its node was told.
const UNCLAIMED_BYTES: u64 = BUDGET.bytes / 4;

/// The memory that some work has used.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Memory {
    peak: u64,
    /// The largest claim.
    claimed: u64,
    /// The sum of all allocations.
    total: u64,
}

struct Recorder(Rc<Cell<u64>>);

impl Claimant for Recorder {
    fn read_bytes_max(&self) -> u64 {
        BUDGET.bytes
    }

    fn grow_to(&mut self, bytes: u64, _: Option<&dyn Fn() -> String>) {
        self.0.update(|claimed| claimed.max(bytes));
    }
}

impl Memory {
    /// Runs a job under the shrunken limits.
    pub(crate) fn of<T>(job: impl FnOnce() -> T) -> (T, Self) {
        let (claimed, mut result) = (Rc::new(Cell::new(0)), None);
        let counted = limits::with(&LIMITS, || {
            claims::under(Recorder(claimed.clone()), 0, || {
                allocation_counter::measure(|| result = Some(job()))
            })
        });
        let memory = Self {
            peak: counted.bytes_max,
            claimed: claimed.get(),
            total: counted.bytes_total,
        };
        (result.unwrap(), memory)
    }

    /// Whether the work has gone through much of the data.
    pub(crate) fn is_large(self) -> bool {
        self.total > BUDGET.bytes / 2
    }

    pub(crate) fn check(self) -> Result<(), String> {
        let used = self.peak as f64 / GROWTH;
        if used > PEAK_BUDGETS * BUDGET.bytes as f64 {
            return Err(format!("has exceeded its budget: {self}"));
        }
        if used as u64 > claims::COPIES * self.claimed + UNCLAIMED_BYTES {
            return Err(format!("has claimed too little: {self}"));
        }
        Ok(())
    }
}

impl std::fmt::Display for Memory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [peak, claimed] = [self.peak, self.claimed].map(|bytes| bytes as f64 / BUDGET.bytes as f64);
        write!(f, "{peak:.2} budgets at the peak, {claimed:.2} claimed")
    }
}

/// What a write has done.
pub(crate) struct Applied {
    pub(crate) answer: Answer,
    batch: WriteBatch,
    spill: Option<Spill>,
}

impl Applied {
    /// Applies a write under a budget. Without one, it keeps all its rows in memory.
    pub(crate) fn run(
        disk: &Disk,
        budget: Option<Budget>,
        is_spillable: fn(&[u8]) -> bool,
        apply: impl FnOnce(&mut Txn<'_>) -> Result<Answer, EngineError>,
    ) -> Self {
        let mut txn = Txn::new(disk);
        if budget.is_some() {
            let spilling = Spilling {
                temporaries: Disk::temporaries(),
                from_bytes: SPILL_FROM_BYTES,
            };
            txn.spill_to(spilling, is_spillable);
        }
        txn.set_budget(budget.or(Some(Budget::UNLIMITED)));
        txn.begin_counting(is_spillable);
        let answer = apply(&mut txn);
        Self {
            answer: txn.end_counting(answer).unwrap().unwrap_or_else(Answer::Error),
            spill: txn.take_spill().unwrap(),
            batch: txn.into_batch(),
        }
    }

    fn each_change(&self) -> impl Iterator<Item = Change> {
        let spilled = self
            .spill
            .iter()
            .flat_map(|spill| spill.changes((&[], &[]), false));
        spilled
            .map(Result::unwrap)
            .chain(self.batch.changes.iter().cloned())
    }

    pub(crate) fn has_written(&self) -> bool {
        self.each_change().next().is_some()
    }

    pub(crate) fn changes(&self) -> BTreeMap<Bytes, Option<Bytes>> {
        self.each_change().collect()
    }

    pub(crate) fn write_to(&self, disk: &mut Disk) {
        self.each_change()
            .for_each(|(key, value)| disk.change(&key, value.as_deref()));
    }

    /// The rows after the write.
    pub(crate) fn result_on<'d>(&self, disk: &'d Disk) -> Txn<'d> {
        let mut txn = Txn::new(disk);
        self.each_change().for_each(|(key, value)| txn.change(key, value));
        txn
    }
}

/// Whether an answer says that a budget was exceeded.
pub(crate) fn is_refusal(answer: &Answer) -> bool {
    use quorate_proto::CommandError::{OverMemoryBudget, OverWorkBudget};
    let errors = [OverMemoryBudget, OverWorkBudget];
    match answer {
        Answer::Error(error) => errors.contains(error),
        Answer::Reply(reply) => matches!(reply.tokens().next(),
            Some(quorate_proto::Token::Error(text)) if errors.iter().any(|error| text == error.to_string())),
        _ => false,
    }
}
