//! How many keys a shard has: in each database, and in each of its buckets (docs/adr/0027).
//!
//! No command keeps the counts. They follow from the rows that a batch changes, whatever has changed those. So in a
//! transaction the rows of counts describe the keys *beneath* it, until [`settle`] adds the differences. The result
//! depends only on the keys, and not on where a replica's batches end.
//!
//! | file | what it has |
//! | --- | --- |
//! | `rows` | how counts are stored |
//! | `buckets` | which parts of a database have keys |
//! | `swept` | where the entries of an expiry index begin |
//! | `keep` | what batches and splits do to them |
//! | `first` | the first count, of the keys that a shard had before it kept any |
//! | `ask` | answers, which leave out expired keys |
//! | `question` | how the coordinator asks a shard |

mod backfill;
mod buckets;
mod query;
mod remote;
mod rows;
mod update;
mod watermark;

pub use backfill::{STEP_ROWS, is_complete, step};
pub(crate) use query::{in_transaction, live, sparse_rows};
pub(crate) use remote::CountRequest;
pub use rows::slot_counts_range;
pub use update::{settle, split};
pub(crate) use watermark::Index;
