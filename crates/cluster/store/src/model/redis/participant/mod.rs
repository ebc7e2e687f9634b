//! A shard's part in transactions over shards (rules C).
//!
//! ```text
//!          LockSlots            Prepare             Finish
//! free  --------->  held  --------->  prepared  --------->  free
//!                     |
//!                     +-- Release, Finish, silence, a newer batch -->  free
//! ```
//!
//! A hold is in the leader's memory, and may be lost at any time: its batch then runs again. What is prepared is a row of
//! the shard, and stays until the coordinator has decided. Meanwhile the requests for those slots wait in the lock queue. When
//! the batch ends they go into the queue in which requests wait for scripts, and the next batch goes behind them.
//!
//! | file | duty |
//! | --- | --- |
//! | `holds`, `slots`, `lock_queue` | what a leader keeps: the batch, its slots, and the requests that wait for them |
//! | `gate` | decides which requests pass, and takes the steps above |
//! | `fetch` | answers a LockSlots |
//! | `prepared` | applies Prepare and Finish |
//! | `looks` | reads over shards that need no hold |

mod fetch;
mod gate;
pub(crate) mod holds;
mod lock_queue;
pub(super) mod looks;
pub(crate) mod prepared;
mod slots;
