//! Serves Redis's reads from the applied state (rules R).
//!
//! | file | contents |
//! | --- | --- |
//! | `leader`, `follower` | at a leader whose leadership is confirmed, and at a follower |
//! | `key_reads` | the fast path for reads of one value |
//! | `job_results` | what a read on another thread leaves for the leader to finish |
//! | `long_replies`, `listings` | reads that take several requests |
//! | `written_keys` | which keys have a write under way that a read must follow |
//! | `unapplied_writes` | which writes can be answered before they are applied, and which reads then wait |
//!
//! The rules are listed in `docs/internals/rules.md`.

pub(crate) mod follower;
pub(crate) mod job_results;
pub(crate) mod key_reads;
pub(crate) mod leader;
pub(crate) mod listings;
pub(crate) mod long_replies;
mod search;
pub(crate) mod unapplied_writes;
pub(crate) mod written_keys;
