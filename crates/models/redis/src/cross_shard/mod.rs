//! Runs transactions over shards at their coordinator (rules C).
//!
//! Commands run unchanged, on the rows that were [`Fetched`] from held slots. What they miss becomes a [`Need`], and they run
//! again once it is there. Only a run without misses counts.
//!
//! | file | what it has |
//! | --- | --- |
//! | `transaction` | one request: what it is known to need, and how it runs |
//! | `draft` | the passes over a batch, and what it will write |
//! | `clocks` | the time that a batch has in each shard |
//! | `fetched`, `rows` | what the shards have answered, and how their rows are named |
//! | `view`, `speculation` | the fetched rows as commands read them, and the guesses for other keys |
//! | `misses` | how a command ends at an element that is not fetched, and how the pass goes on |
//! | `whole` | what commands can do only here: flush database 0, and move a collection to another slot |

mod executor;
mod fetched;
pub mod participant;
mod rows;
mod speculation;
mod transaction;
mod view;

use quorate_proto::Run;

use crate::layout::slot_of;

pub use crate::commands::reaches_further;
pub use crate::keys::clocks::{ClockReading, LocalTime};
pub use executor::{Draft, Signals};
pub use fetched::{Fetched, Need};
pub use transaction::{Transaction, home_slot, question_about, selected_by};

/// Whether commands that begin in a database need the coordinator. Scripts may still find out that they do.
#[must_use]
pub fn is_needed(database: u8, run: &Run) -> bool {
    let watched = run.watched.iter().map(|(key, _)| key);
    let mut slots = run.keys.iter().chain(watched).map(|key| slot_of(key));
    let has_several = database == 0 && slots.next().is_some_and(|first| slots.any(|slot| slot != first));
    has_several || run.commands.iter().any(|args| reaches_further(database, args))
}
