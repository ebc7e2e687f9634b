//! What the archiver asks of a cluster, as a trait, so that tests can answer from memory. A *base* is a shard's whole state,
//! which is read in pages from a *view*: a snapshot that its leader keeps open.

use bytes::Bytes;
use quorate_proto::{ArchiveReport, Base, FirstRegion, LogPage, Merge};
use quorate_raft::{Index, Term};
use quorate_storage::{ClusterId, ShardId};

use super::Error;

/// The answer to a request for a page of a base.
pub enum Page {
    /// The next rows.
    Rows(Bytes),
    /// The base has no further rows.
    End,
    /// The node that has the view does not lead the shard any more, or has restarted.
    Lost,
}

/// The result of asking all stores for entries that a shard's leader lacks.
pub enum Older {
    /// At least one entry.
    Found(LogPage),
    /// No store has them.
    Gone,
    /// A store that may have them has not answered.
    Unanswered,
}

/// A cluster that is archived. Every request is safe to repeat.
#[allow(
    async_fn_in_trait,
    reason = "the futures that are spawned are declared `Send`"
)]
pub trait Source: Clone + Send + Sync + 'static {
    /// The cluster, and its data shards as far as the node knows them.
    async fn shards(&self) -> Result<(ClusterId, Vec<ShardId>), Error>;

    /// The key spaces that were made on demand, and the number of changes to the users.
    async fn controller(&self) -> Result<(Vec<FirstRegion>, u64), Error>;

    /// The entries after this one. `None` if the shard's log does not have it.
    fn log(
        &self,
        shard: ShardId,
        after: (Index, Term),
    ) -> impl Future<Output = Result<Option<LogPage>, Error>> + Send;

    /// Some entries after this one, from any store that still has them.
    async fn older_log(&self, shard: ShardId, after: (Index, Term)) -> Older;

    /// Some entries after this one of a shard that a merge has ended, from any store that has kept them.
    async fn ended_log(&self, shard: ShardId, after: (Index, Term)) -> Option<(LogPage, Merge)>;

    /// Opens a view of a shard, and returns its number.
    fn open(&self, shard: ShardId) -> impl Future<Output = Result<(i64, Base), Error>> + Send;

    /// Reads a view. Its pages are counted from 0.
    async fn page(&self, shard: ShardId, view: i64, page: u64) -> Result<Page, Error>;

    /// Releases a view. If that fails, the node releases it after a timeout.
    async fn close(&self, shard: ShardId, view: i64);

    /// The users, as a backup holds them.
    async fn users(&self) -> Result<Bytes, Error>;

    /// Whether the controller has a report of the archive with this id.
    async fn tracks(&self, archive_id: u64) -> Result<bool, Error>;

    /// How many connections to the cluster have been opened so far.
    fn connections_opened(&self) -> u64;

    /// Tells the cluster which times can be restored.
    async fn report(&self, report: ArchiveReport) -> Result<(), Error>;
}
