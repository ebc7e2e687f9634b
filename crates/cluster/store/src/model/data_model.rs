//! [`DataModel`]: what the requests and rows of a key space mean.
//!
//! An *ordered key space* has sorted keys, as in TiKV or etcd, and each of its shards has a range of them, its *span*. A
//! *row* is a key-value pair in the storage engine.

use bytes::Bytes;
use quorate_model_common::layout::{ORDERED, prefix_of};
use quorate_model_common::{Space, Txn};
use quorate_proto::{Answer, Call, OpaqueCall};
use quorate_request::Span;
use quorate_storage::engine::{EngineError, View};

use super::leader::Leader;

/// Ranges `[start, end)` of the engine's keys.
pub type KeyRanges = Vec<(Vec<u8>, Vec<u8>)>;

/// The state machine of the shards of an ordered key space. It has no state of its own: all of that is rows in the engine.
///
/// A row's key is [`ShardData::prefix`] followed by a *body* of the model's choice. A split copies no data, so neighboring
/// shards may share a prefix. A model must therefore stay within the rows of its shard's span.
///
/// The methods may run on any thread. An error must be one of the engine, or mean that a row is damaged, because it stops
/// the node. One exception is the engine's `would_block`, after which the store calls again on a thread that may wait.
#[allow(clippy::missing_errors_doc, reason = "the trait's documentation has them")]
pub trait DataModel: Sync {
    /// Applies a committed write. `stamp_ms` is the leader's wall clock when it proposed the write, and never falls.
    ///
    /// Rows and answer must depend only on the arguments, in this release and all later ones, or replicas would differ.
    /// The store may discard the transaction and call again. A write that is refused must say so in its answer.
    fn apply(
        &self,
        txn: &mut Txn<'_>,
        shard: ShardData<'_>,
        stamp_ms: u64,
        call: Call<'_>,
    ) -> Result<Answer, EngineError>;

    /// Answers a read, at a leader or a follower. The store has made sure that `view` is as recent as the client asked.
    fn read(&self, view: &dyn View, shard: ShardData<'_>, call: Call<'_>) -> Result<ReadAnswer, EngineError>;

    /// Makes the state that a replica needs while it leads, if any.
    fn lead(&self) -> Option<Box<dyn Leader>> {
        None
    }

    /// What a write does, and the keys that it names, for an operator. It must show no values.
    fn describe(&self, _call: &OpaqueCall) -> Option<(String, Vec<Bytes>)> {
        None
    }

    /// Whether only the model's [`Leader`] may allow a shard to be merged with the one before it. Otherwise operators may too.
    fn owns_borders(&self) -> bool {
        false
    }

    /// The ranges that have all rows of a shard, in ascending order. The store measures, copies, compares and deletes a
    /// shard by them. Those of two shards must not overlap, and together they must be those of their merge.
    fn ranges(&self, shard: ShardData<'_>) -> KeyRanges;

    /// The client's key by which a split assigns a row to a shard. `None` if the model has no such row; a snapshot with
    /// one is refused.
    fn key_of_row(&self, row: &[u8]) -> Option<Vec<u8>>;

    /// Writes the rows that `right` needs to begin as a shard of its own, such as its copy of a counter. `left` is the rest
    /// of the shard that is being split. Both have the same prefix.
    fn split(&self, txn: &mut Txn<'_>, left: ShardData<'_>, right: ShardData<'_>) -> Result<(), EngineError>;

    /// The inverse of [`DataModel::split`]. The store has already brought the rows of both under one prefix.
    fn merge(&self, txn: &mut Txn<'_>, left: ShardData<'_>, right: ShardData<'_>) -> Result<(), EngineError>;

    /// Reads a page of a backup, and the cursor of the next one, or `None` after the last. The first cursor is empty. All
    /// pages of a shard come from one view.
    fn backup_page(
        &self,
        view: &dyn View,
        shard: ShardData<'_>,
        cursor: &Bytes,
    ) -> Result<(Bytes, Option<Bytes>), EngineError>;
}

/// Where a shard's rows are.
#[derive(Clone, Copy, Debug)]
pub struct ShardData<'a> {
    /// The number in the prefix of its rows. It differs between replicas, so it must not show in any value or answer.
    pub space: Space,
    /// The client keys that it has.
    pub span: &'a Span,
}

impl ShardData<'_> {
    /// What the keys of all its rows begin with.
    #[must_use]
    pub fn prefix(self) -> Vec<u8> {
        prefix_of(ORDERED, self.space).to_vec()
    }
}

/// The result of [`DataModel::read`].
#[derive(Clone, PartialEq, Debug)]
pub enum ReadAnswer {
    /// The client gets this now.
    Now(Answer),
    /// The client waits for a change (a long poll). It gets this once the replica has applied another entry, or just before
    /// its timeout, and then asks again. The wait costs the shard nothing, and does not keep it from hibernating.
    AtNextChange(Answer),
}
