//! A shard's side of cross-shard transactions: the participant in the two-phase commit (rules C).
//!
//! ```text
//!         LockSlots            Prepare               Finish
//! free  ----------->  locked  --------->  prepared  -------->  free
//!                       |
//!                       +-- Release, Finish, timeout, a newer batch -->  free
//! ```
//!
//! A lock exists only in the leader's memory, and may be lost at any time. The coordinator holds a *lock token* (the
//! shard and the leader's term), learns of the loss when the shard votes, and runs the batch again. Prepared writes are
//! a replicated row, which stays until the coordinator has decided.
//!
//! Any number of batches can be in a shard, as long as their locks do not conflict. Requests for locked keys wait in the
//! lock queue. When the batch ends they move to the sequencer's main queue, ahead of the next batch, so that batches
//! cannot starve them.
//!
//! | file | contents |
//! | --- | --- |
//! | `locks`, `lock_queue` | the leader's state: the batches, their locks, and the requests that wait for them |
//! | `footprint` | the locks that concern a request |
//! | `marking` | decides which locks a batch gets |
//! | `gate` | decides which requests pass, and makes the transitions above |
//! | `written_slots` | the entries for which a `LockSlots` waits |
//! | `fetch` | answers a `LockSlots` with the rows |
//! | `prepared` | applies Prepare and Finish |
//! | `optimistic_reads` | cross-shard reads without locks |
//!
//! The rules are listed in `docs/internals/rules.md`.

mod fetch;
mod footprint;
mod gate;
mod lock_queue;
pub(crate) mod locks;
mod marking;
pub(super) mod optimistic_reads;
pub(crate) mod prepared;
pub(super) mod written_slots;
