//! Executes cross-shard transactions at their coordinator (rules C). Locking and the two-phase commit are in
//! the store; this module runs the commands.
//!
//! Commands run unchanged, on a local copy of the rows that were [`Fetched`] under locks. Reading any
//! other row is a *miss*, which becomes a [`Need`]. The coordinator locks and fetches what is needed, and
//! runs the commands again. Only a run without misses counts.
//!
//! | file | contents |
//! | --- | --- |
//! | `transaction` | one request: what it is known to need, and how it runs |
//! | `executor` | the passes over a batch, and its writes |
//! | `need`, `fetched`, `rows` | what the shards are asked, what they have answered, and how their rows are named |
//! | `view`, `speculation` | the fetched rows as commands read them, and the guesses for other keys |
//! | `chain` | prefetching of keys of which each names the next |
//! | `recent` | old values of keys, from which the reads of scripts are predicted |
//! | `matching` | the patterns of KEYS and SCAN, which the shards apply |
//! | `unrecorded` | which exactly-once writes may share a batch |
//! | `precedence` | which transactions yield to blocked clients |
//! | `locks` | which lock protects which rows |
//! | `participant` | the shard's side of a fetch |
//!
//! Three parts are in `keys/`, because commands call them: `clocks` chooses the batch's time in each shard,
//! `misses` handles elements that are not fetched, and `deferred_copies` those that are too many to fetch.
//!
//! The rules are listed in `docs/internals/rules.md`.

mod chain;
mod executor;
mod fetched;
pub mod locks;
mod matching;
mod need;
pub mod participant;
mod precedence;
mod recent;
mod rows;
mod speculation;
mod transaction;
mod unrecorded;
mod view;

pub use crate::keys::clocks::{ClockReading, LocalTime};
pub use crate::keys::deferred_copies::DeferredCopy;
pub use chain::Chain;
pub use executor::{BatchExecutor, Signals};
pub use fetched::Fetched;
pub use need::Need;
pub use precedence::Precedence;
pub use recent::RecentKeys;
pub(crate) use transaction::TOO_MUCH;
pub use transaction::{OVER_BUDGET, Transaction, answer_slot, only_write, question_about, selected_by};
pub use unrecorded::UnrecordedWrites;
