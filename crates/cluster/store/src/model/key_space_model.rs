//! [`Model`]: what the store must know about the rows of a key space in order to copy, split, merge and delete its shards.
//!
//! A *key space* is Redis's hash slots, or a set of ordered keys such as TiKV's or etcd's. A *row* is a
//! key-value pair in the storage engine, and an *address* a slot or an ordered key. A shard's *span* is its
//! range of addresses, and its *descriptor* the stored record of its span, members and key prefixes.

use quorate_model_common::{Exported, Space, Spaces, Txn};
use quorate_proto::Query;
use quorate_request::{Address, Span};
use quorate_storage::engine::{EngineError, View};

use super::data_model::KeyRanges;
use super::garbage::Garbage;
use super::reading::Found;
use super::shard_model::ShardModel;
use crate::records::descriptor::{Applied, Descriptor};

/// The data model of a key space. It has no state, and its methods may run on any thread.
///
/// Every [`DataModel`](crate::plugin::DataModel) is one. Implement this directly only for a model that needs rows of several
/// kinds, or a [`ShardModel`] of its own.
///
/// A shard has two key prefixes (*spaces*): one for its data, which it shares with its neighbors after a split, and one of
/// its own for its table of sessions. An error must be one of the engine, or mean that a row is damaged.
#[allow(clippy::missing_errors_doc, reason = "the trait's documentation has them")]
pub trait Model: Sync {
    /// Makes the state for a replica that has applied its log up to `applied`, or for a job that works on a copy of one.
    fn open(&'static self, descriptor: &Descriptor, applied: Applied) -> Box<dyn ShardModel>;

    /// See [`DataModel::owns_borders`](crate::plugin::DataModel::owns_borders).
    fn owns_borders(&self) -> bool {
        false
    }

    /// Serves a read from the rows alone, as a follower must. Expiry goes by `wall_ms`.
    fn read(
        &self,
        view: &dyn View,
        shard: (&Descriptor, Applied),
        wall_ms: u64,
        query: &Query,
    ) -> Result<Found, EngineError>;

    /// All rows that a shard with this span can have in its data space.
    fn data(&self, spaces: Spaces, span: &Span) -> Vec<Garbage>;

    /// The ranges of the engine that count towards a shard's size.
    fn sized_ranges(&self, descriptor: &Descriptor) -> KeyRanges;

    /// The address that decides on which side of a split a row of those ranges ends up. `None` if it stays with the shard's
    /// start.
    fn address_of_row(&self, descriptor: &Descriptor, row: &[u8]) -> Option<Address>;

    /// Exports about `bytes_max` bytes of the rows after `after` for a Raft snapshot, without their spaces. That includes
    /// the table of sessions.
    fn export(
        &self,
        view: &dyn View,
        shard: (Spaces, &Span),
        after: Option<&[u8]>,
        bytes_max: usize,
    ) -> Result<Exported, EngineError>;

    /// The engine's key of an exported row; `None` if no shard has such a row.
    fn import_key(&self, space: Space, exported: &[u8]) -> Option<Vec<u8>>;

    /// A digest of all rows that [`Model::export`] has. Replicas of different releases must compute the same.
    fn digest(&self, view: &dyn View, descriptor: &Descriptor) -> Result<u64, EngineError>;

    /// Whether the shard has voted in a two-phase commit that is not finished. It can then neither split nor merge.
    fn has_prepared(&self, _view: &dyn View, _descriptor: &Descriptor) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// Whether the shard's rows are all in the newest format. Until then it cannot merge.
    fn is_migrated(&self, _view: &dyn View, _descriptor: &Descriptor) -> Result<bool, EngineError> {
        Ok(true)
    }

    /// Writes the rows that the new shard of a split needs besides the data, which stays where it is.
    fn split(&self, txn: &mut Txn<'_>, parent: &Descriptor, child: &Descriptor) -> Result<(), EngineError>;

    /// The inverse of [`Model::split`]. `merged` has the session space of the left shard, and a data space with the rows of both.
    fn merge(
        &self,
        txn: &mut Txn<'_>,
        parts: (&Descriptor, &Descriptor),
        merged: &Descriptor,
    ) -> Result<(), EngineError>;
}
