//! Checkers for the history of the key-value workload.
//!
//! Most keys are used in a way that makes every operation's effect unique (`list`, `counter`, `register`), so they can
//! be checked online, without a search. At the end of the run, the linearizability checker checks the full history
//! (`record`), with hints from the shards' logs (`witness`, `replay`). Collections, transactions and databases are checked in key
//! groups (`groups`).
//!
//! Invocations and answers are timed with the simulator's true clock. An operation with an unknown outcome may take
//! effect once, at any time after its invocation, or never. A refused operation must never take effect.

mod counter;
mod groups;
mod list;
mod meaning;
mod program_order;
mod record;
mod register;
mod replay;
mod runs;
mod watches;
mod witness;

pub(crate) use counter::Counter;
pub(crate) use list::List;
pub(crate) use meaning::{Meaning, meaning, told};
pub(crate) use program_order::{ProgramOrder, Seen};
pub(crate) use record::Recorder;
pub(crate) use register::Register;
pub(crate) use runs::{DATABASES_GROUP, GROUP, PADDING};
pub(crate) use witness::{Logged, Witness};

pub(crate) const LINEARIZABLE: &str = "clients see a linearizable history";
pub(crate) const OUTCOME: &str = "every outcome is what it says (O)";
