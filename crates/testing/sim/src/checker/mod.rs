//! Checkers for the history of the simulator's key-value workload: the requests of its clients, and their answers.
//!
//! Most keys are used in a way that makes every operation's effect unique (`list`, `counter`, `register`), so they can be
//! checked online, without a search. At the end of the run, the linearizability checker checks the full history (`record`),
//! with hints from the shards' logs (`witness`, `replay`). Collections, transactions and databases are checked on *key
//! groups*, a few keys with one hash tag (`groups`).
//!
//! `meaning` and `runs` translate requests and answers for the linearizability checker's models, of single keys and of key
//! groups. `program_order` checks that a connection's requests take effect in order, and `watches` checks WATCH.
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
// `meaning` translates a request, and `told` its answer.
pub(crate) use meaning::{Meaning, meaning, told};
// `Seen` is the version of a key that an answer revealed.
pub(crate) use program_order::{ProgramOrder, Seen};
pub(crate) use record::Recorder;
pub(crate) use register::Register;
// The names of the key groups, and the byte that pads their long elements.
pub(crate) use runs::{DATABASES_GROUP, GROUP, PADDING};
pub(crate) use witness::{Logged, Witness};

/// The names of the properties that a `Violation` reports. "(O)" refers to the rules on outcomes in
/// `docs/internals/rules.md`.
pub(crate) const LINEARIZABLE: &str = "clients see a linearizable history";
pub(crate) const OUTCOME: &str = "every outcome is what it says (O)";
