//! A linearizability checker in the style of Porcupine and Knossos. It checks a history of client operations against a
//! sequential model, without knowing anything about the system under test.
//!
//! A history is linearizable (Herlihy and Wing, "Linearizability: a correctness condition for concurrent objects",
//! 1990) if every operation can be given one instant between its invocation and its answer at which it took effect,
//! such that the answers are those of an object that does one thing at a time. An operation with an unknown outcome may
//! take effect at any instant after its invocation, or never.
//!
//! A history is linearizable if and only if the history of each key is, so keys are checked separately. Keys that
//! change together in transactions form a group, which is checked like one key.
//!
//! | module | subject |
//! | --- | --- |
//! | `history` | operations, and how they are recorded |
//! | `model` | the sequential models of a key-value store and a register |
//! | `run`, `groups` | commands on lists, sets, sorted sets and hashes, and their model |
//! | `search`, `hints`, `timeline`, `states`, `bits`, `budget` | the search for a valid order |
//! | `explain` | shrinking an illegal history to a minimal contradiction |
//! | `html` | visualizing that contradiction |
//! | `read`, `write` | history files |
//! | `conformance` | directories of histories with known verdicts |
//! | `appends` | a fast check for keys to which unique tokens are appended |
//! | `assertion` | an assertion for tests |
//!
//! The checker does not check the order of one client's overlapping (pipelined) operations. A multi-key command that is
//! not atomic is recorded as one operation for each key.

mod appends;
mod assertion;
mod bits;
mod budget;
mod conformance;
mod explain;
mod groups;
mod hints;
mod history;
mod html;
mod model;
mod read;
mod run;
mod search;
mod states;
#[cfg(test)]
mod tests;
mod timeline;
mod write;

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;

pub use appends::check_appends;
pub use assertion::assert_linearizable;
pub use budget::Budget;
pub use conformance::{KnownHistory, known_histories};
pub use explain::{Explanation, Part};
pub use groups::{Group, GroupState, Held, Value};
pub use history::{
    Answer, Command, Condition, Deadline, History, ModelKind, Operation, OperationId, Outcome, Unit,
};
pub use html::html;
pub use model::{Kv, KvState, Model, Register, not_for_a_register};
pub use read::{ReadError, RecordedHistory, read_history};
pub use run::{Reply, Run};
pub use write::write_history;

use budget::Limits;
use history::show_value;
use search::{Found, search};

/// What the checker found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// There is an order that explains every answer.
    Linearizable,
    /// No order explains every answer.
    NotLinearizable(Box<Explanation>),
    /// The budget ran out before the checker could decide, for this reason.
    Unknown(String),
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linearizable => write!(f, "linearizable"),
            Self::NotLinearizable(_) => write!(f, "not linearizable"),
            Self::Unknown(why) => write!(f, "unknown: {why}"),
        }
    }
}

/// Checks a history of keys with values, and of groups of keys.
#[must_use]
pub fn check_kv(history: &History, budget: &Budget) -> Verdict {
    let kv = Kv {
        absent_is_empty: history.absent_is_empty(),
    };
    let is_group = |operation: &&Operation| matches!(operation.command, Command::Run(_));
    check_by_key(history, budget, |operations| {
        if operations.iter().any(is_group) {
            &Group
        } else {
            &kv
        }
    })
}

/// Checks a history of integer registers, one for each key.
#[must_use]
pub fn check_register(history: &History, budget: &Budget) -> Verdict {
    check(&Register, history, budget)
}

/// The number of illegal keys that are explained. The smallest explanation is reported.
const EXPLAINED_KEYS_MAX: usize = 4;

/// Checks a history against any model of one key. Explaining an illegal history may take the budget a second time.
#[must_use]
pub fn check<M: Model>(model: &M, history: &History, budget: &Budget) -> Verdict {
    check_by_key(history, budget, |_| model)
}

/// Checks the operations of one key. The explanation only has the longest valid order, which takes one more search.
/// Shrinking to a minimal contradiction would take thousands.
#[must_use]
pub fn check_unshrunk<M: Model>(model: &M, operations: &[Operation], budget: &Budget) -> Verdict {
    let references: Vec<&Operation> = operations.iter().collect();
    match search(model, &references, budget.start(), None).0 {
        Found::Order(_) => Verdict::Linearizable,
        Found::Nothing => {
            Verdict::NotLinearizable(Box::new(explain::unshrunk(model, operations, budget.start())))
        }
        Found::GaveUp(why) => Verdict::Unknown(why),
    }
}

/// An object-safe wrapper for a [`Model`], which hides its state type.
trait AnyModel {
    fn search(&self, operations: &[&Operation], limits: Limits) -> Found;
    fn explain(&self, operations: &[&Operation], limits: Limits, unit: Unit) -> Explanation;
}

impl<M: Model> AnyModel for M {
    fn search(&self, operations: &[&Operation], limits: Limits) -> Found {
        search(self, operations, limits, None).0
    }

    fn explain(&self, operations: &[&Operation], limits: Limits, unit: Unit) -> Explanation {
        explain::explain(self, operations, limits, unit)
    }
}

fn check_by_key<'m>(
    history: &History,
    budget: &Budget,
    model_of: impl Fn(&[&Operation]) -> &'m dyn AnyModel,
) -> Verdict {
    let mut by_key: BTreeMap<&Bytes, Vec<&Operation>> = BTreeMap::new();
    for operation in history.operations() {
        by_key.entry(&operation.key).or_default().push(operation);
    }
    let mut keys: Vec<_> = by_key.into_iter().collect();
    keys.sort_by_key(|(_, operations)| operations.len());
    let limits = budget.start();
    let mut illegal = Vec::new();
    let mut unknown = None;
    for (key, operations) in &keys {
        match model_of(operations).search(operations, limits) {
            Found::Order(_) => {}
            Found::Nothing => illegal.push(operations),
            Found::GaveUp(why) => {
                unknown.get_or_insert_with(|| {
                    let count = operations.len();
                    format!("key {} with {count} operations: {why}", show_value(key))
                });
            }
        }
    }
    let limits = budget.start();
    let explained = illegal
        .into_iter()
        .take(EXPLAINED_KEYS_MAX)
        .map(|operations| model_of(operations).explain(operations, limits, history.unit()))
        .min_by_key(|explanation| explanation.core().count());
    match (explained, unknown) {
        (Some(explanation), _) => Verdict::NotLinearizable(Box::new(explanation)),
        (None, Some(why)) => Verdict::Unknown(why),
        (None, None) => Verdict::Linearizable,
    }
}
