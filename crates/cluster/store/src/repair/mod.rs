//! Repair after the two failures that Raft does not handle by itself.
//!
//! - **A replica has lost durable state.** Raft assumes that votes and acknowledged entries are never forgotten, so the
//!   replica is quarantined and rebuilt from its peers. This is automatic, and loses no committed data.
//! - **A shard has permanently lost its majority.** An operator can force it to continue with one replica, like TiKV's
//!   unsafe recovery. This may lose acknowledged writes.
//!
//! | file | purpose |
//! | --- | --- |
//! | `losses` | detects at startup which replicas the engine or the log has lost (P3) |
//! | `rebuild` | rebuilds a quarantined replica from its peers (P3) |
//! | `recovery` | forced recovery, ordered through the controller |
//! | [`recovery_offline`] | forced recovery on the files of a stopped store |
//! | [`inspect`] | reads the log and the engine of a stopped store |
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

pub mod inspect;
pub(crate) mod losses;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub mod recovery_offline;
