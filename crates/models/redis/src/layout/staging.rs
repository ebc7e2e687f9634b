//! Where a database is staged while it moves to a dedicated shard, and the row that says that one does.
//!
//! The copy is made in a *staging space*: the row prefix that the dedicated shard will have. Until the split its rows
//! belong to the shard of slot 0, and are part of that shard's snapshots and digests. The staging space is computed from
//! that shard's session space, so nothing has to be allocated or recorded for it.

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use super::unsharded::{COUNT, ELEMENT, EXPIRY, GARBAGE, KEY};
use super::{DATABASES, Space, generations_key, malformed};
use crate::txn::Txn;
pub use quorate_model_common::layout::staging_space;

/// The row of the [`MoveState`] has the key of the generation counter with this suffix.
pub(crate) const STATE: &[u8] = b"m";

/// First byte of a staged row in a snapshot. The database and the row's own kind follow.
pub(crate) const STAGED: u8 = b'Y';

/// The kinds of rows in a staging space, in ascending order.
pub(crate) const KINDS: [u8; 5] = [KEY, ELEMENT, GARBAGE, COUNT, EXPIRY];

/// Whether a shard is moving a database to a dedicated shard. It moves one at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MoveState {
    /// The shard has taken no part in such a move, and has no row for this state.
    Never,
    /// This database is being staged.
    Staging(u8),
    /// The last move has ended. Both its shards have this state.
    Ended,
}

impl MoveState {
    /// Reads the state of the shard whose session space (the row prefix that a flush keeps) is `space`.
    ///
    /// # Errors
    ///
    /// Fails if the storage engine fails or holds corrupt data.
    pub fn load<V: View + ?Sized>(view: &V, space: Space) -> Result<Self, EngineError> {
        match view.get(&key(space))?.as_deref() {
            None => Ok(Self::Never),
            Some(&[0]) => Ok(Self::Ended),
            Some(&[database @ 1..DATABASES]) => Ok(Self::Staging(database)),
            Some(_) => Err(malformed("state of the move of a database")),
        }
    }

    /// The database that is being staged.
    #[must_use]
    pub fn database(self) -> Option<u8> {
        match self {
            Self::Staging(database) => Some(database),
            Self::Never | Self::Ended => None,
        }
    }

    pub(crate) fn save(self, txn: &mut Txn<'_>, space: Space) {
        let value = Bytes::copy_from_slice(&[self.database().unwrap_or(0)]);
        txn.change(key(space).into(), (self != Self::Never).then_some(value));
    }
}

fn key(space: Space) -> Vec<u8> {
    [&generations_key(space)[..], STATE].concat()
}

/// Each kind of row that a shard has staged: how the names of such rows begin in a snapshot, the kind, and their space.
pub(crate) fn staged_kinds<V: View + ?Sized>(
    view: &V,
    sessions: Space,
) -> Result<Vec<(Vec<u8>, u8, Space)>, EngineError> {
    let of = |database| {
        KINDS.map(|kind| {
            (
                vec![STAGED, database, kind],
                kind,
                staging_space(sessions, database),
            )
        })
    };
    Ok(MoveState::load(view, sessions)?
        .database()
        .into_iter()
        .flat_map(of)
        .collect())
}
