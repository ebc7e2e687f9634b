//! What clients saw, judged key by key. Most kinds of keys are chosen so that their history can be judged as it
//! grows, without a search: operations on them can be told apart by their effects. In the end the linearizability checker
//! judges all histories (`record`), with the help of what the shards' logs tell (`witness`). Collections, transactions and
//! databases are judged by groups of keys (`groups`).
//!
//! Judged is when an operation was invoked and when its answer came, in true time. An operation whose outcome is
//! unknown may have happened at any time after its invocation, once, or never; one that was refused, never.

mod counter;
mod groups;
mod list;
mod meaning;
mod program_order;
mod record;
mod register;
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
