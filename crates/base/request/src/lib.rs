//! What shards, clients and forwarding nodes must agree on so that a request reaches its shard and runs exactly once:
//! the [`Address`] of its key, the [`Span`] of a shard, and the session and sequence number of a write.
//!
//! ```
//! use quorate_request::{Sessions, session_id, slot_of};
//!
//! assert_eq!(slot_of(b"foo"), 12_182);
//!
//! let mut sessions = Sessions::new(1);
//! sessions.open((), session_id(1_000, 7), 1_000);
//! let write = sessions.assign((), 1_000, 60_000).unwrap();
//! assert_eq!((write.seq, sessions.lowest(write)), (1, 1));
//! sessions.end(write);
//! ```

mod address;
mod key_space;
mod numbers;
mod prefix;
mod sessions;
mod slots;
mod span;
mod unsplittable;

pub use address::Address;
pub use key_space::KeySpace;
pub use numbers::Numbers;
pub use prefix::end_of_prefix;
pub use sessions::{Identity, Sessions, opened_ms, raw_session, session_id, session_of_raw};
pub use slots::{DATABASES_SLOT, SLOTS, slot_of};
pub use span::Span;
pub use unsplittable::{
    COORDINATOR_SLOT, COORDINATORS_MAX, DATABASES, OnDemand, Unsplittable, UnsplittableSet,
};

/// The most answers that a shard keeps for one session. If there are more, those of the lowest number are dropped, as
/// if the client had acknowledged them.
pub const HELD_MAX: usize = 4096;
