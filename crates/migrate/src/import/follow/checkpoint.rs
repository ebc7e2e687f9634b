//! All that the *follower* (the process of `import --follow`, not a Raft follower) needs to resume, above all its offset in
//! each Redis master's replication stream. It is stored in the cluster as JSON, by the transaction whose changes it
//! describes. The *cutover* is the end of the import, after which clients use the cluster.

use serde::{Deserialize, Serialize};

use super::deadlines::Deadlines;
use super::peers::Peers;
use super::source::Master;
use crate::audit::Audit;
use crate::plan::Choices;
use crate::session::CommitAttempt;
use crate::tally::Tally;

/// The prefix of the keys that a follower keeps in the cluster until the cutover.
pub(crate) const PREFIX: &str = "quorate-import:";
/// The key of the checkpoint. It is in the sharded database, which SWAPDB cannot move.
pub(crate) const CHECKPOINT: &str = "quorate-import:checkpoint";

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) phase: Phase,
    /// How long the oldest change that was not applied had waited. `None` while a master is not connected. Only operators read it.
    pub(super) lag_ms: Option<u64>,
    /// The address in the source's URL.
    pub(super) source: String,
    pub(super) choices: Choices,
    /// The masters, each with the offset up to which its stream is applied.
    pub(super) masters: Vec<Master>,
    pub(super) peers: Peers,
    /// Whether the streams cannot be continued from those offsets.
    pub(super) needs_copy: bool,
    pub(super) deadlines: Deadlines,
    pub(super) tally: Tally,
    /// Whether this copy has left out a key that may be a Bloom filter. No addition may then create a filter.
    pub(super) may_lack_filter: bool,
    /// What has made the first [suspect](super::suspects) of this copy. `None` if it has none.
    pub(super) suspicion: Option<String>,
    /// `None` if only one database is followed, since clients may then write to the others.
    pub(super) audit: Option<Audit>,
    /// When it was written, by the cluster's clock. `None` before its first commit.
    pub(super) written_ms: Option<i64>,
    pub(super) written_by: CommitAttempt,
    /// Whether that transaction wrote more than the checkpoint.
    pub(super) has_changes: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Phase {
    /// No key has been written.
    #[default]
    Starting,
    /// The cluster has a part of the masters' snapshots.
    Copying,
    /// The cluster has each master's data as of some moment.
    Following,
    /// The cutover has begun. Keys may have expired since, so no more changes can be applied.
    Finishing,
}
