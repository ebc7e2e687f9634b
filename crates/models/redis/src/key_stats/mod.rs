//! Key statistics: how many keys a shard has in each database and in each bucket, so that DBSIZE needs no
//! scan (docs/adr/0027).
//!
//! Commands do not maintain the counts. They are derived from the rows that a batch changes, whatever changed
//! them. So within a transaction the counts describe the state *beneath* it, until [`settle`] adds the
//! differences. The result depends only on the keys, and not on how a replica groups entries into batches.
//!
//! | file | contents |
//! | --- | --- |
//! | `rows` | how counts are stored |
//! | `buckets` | a bitmap of the parts of a database that have keys |
//! | `watermark` | where the live entries of an expiry index begin |
//! | `update` | how batches, splits and merges change the counts |
//! | `backfill` | the initial count of existing keys |
//! | `query` | answers, which leave out expired keys |
//! | `remote` | how the cross-shard coordinator asks a shard for a count |

mod backfill;
mod buckets;
mod query;
mod remote;
mod rows;
mod update;
mod watermark;

pub use backfill::{STEP_ROWS, is_complete, step};
pub(crate) use query::{before_transaction, in_transaction, keys_written, live, sparse_rows};
pub(crate) use remote::CountRequest;
pub use rows::slot_counts_range;
pub(crate) use update::dedicate;
pub use update::{merge, settle, split};
pub(crate) use watermark::Index;
