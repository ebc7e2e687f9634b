//! Views: consistent read-only snapshots of shards, which the nodes keep open while a backup reads them.
//!
//! This opens, reads and closes the views of Redis's shards, by `QUORATE BACKUP` commands. Views of all shards at
//! one moment need the *coordinator*, which runs the cross-shard transactions. The *controller* is the Raft group
//! that manages the cluster.

use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_migrate::Failure;
use quorate_proto::{Moment, UnsplittableSet, decode_moment};
use quorate_request::DATABASES_SLOT;

use super::cluster::Cluster;
use crate::cluster::unexpected;

pub(super) struct View {
    pub(super) number: i64,
    /// Which shard and slots the view has, and as of which log index and time.
    pub(super) moment: Moment,
    /// The databases that had moved from this shard to dedicated shards.
    pub(super) dedicated: UnsplittableSet,
    /// The store that keeps the view, if known. Otherwise requests go to the shard's leader.
    store: Option<i64>,
}

impl View {
    /// Parses the reply to the command that opened the view.
    pub(super) fn of(reply: &Reply) -> Result<Self, Failure> {
        let Reply::Array(items) = reply else {
            return Err(unexpected(reply));
        };
        let [Reply::Int(number), Reply::Bulk(moment), rest @ ..] = items.as_slice() else {
            return Err(unexpected(reply));
        };
        let (dedicated, store) = match *rest {
            [] => (0, None),
            [Reply::Int(dedicated), Reply::Int(store)] => (dedicated as u16, Some(store)),
            _ => return Err(unexpected(reply)),
        };
        let moment =
            decode_moment(&moment.clone().into()).map_err(|error| inconsistent(error.to_string()))?;
        Ok(Self {
            number: *number,
            moment,
            dedicated: UnsplittableSet(dedicated),
            store,
        })
    }

    /// Opens a view of a shard from `slot` on, or of the dedicated shard of `database`.
    pub(super) async fn open(cluster: &Cluster, slot: u16, database: Option<u8>) -> Result<Self, Failure> {
        Self::of(
            &cluster
                .ask(&with(command("OPEN", slot), "DATABASE", database))
                .await?,
        )
    }

    /// Opens views of all shards at one moment, ordered by span. `None` if the cluster has no coordinator.
    pub(super) async fn open_all(cluster: &Cluster) -> Result<Option<Vec<Self>>, Failure> {
        match cluster.ask(&command("MOMENT", 0)).await {
            Ok(Reply::Array(items)) => {
                let mut views: Vec<Self> = items.iter().map(Self::of).collect::<Result<_, _>>()?;
                views.sort_by_key(|view| view.moment.span.first_slot());
                Ok(Some(views))
            }
            Ok(other) => Err(unexpected(&other)),
            Err(failure) => match cluster.ask(&command("COORDINATOR", 0)).await {
                // Only the controller can create a coordinator, and losing the controller is a good reason to take a
                // backup.
                Ok(Reply::Int(0)) => {
                    (cluster.note)(
                        "the node knows of no coordinator, and none was made; the shards are not of one moment",
                    );
                    Ok(None)
                }
                Ok(_) => Err(Failure {
                    message: format!(
                        "{}; `backup --shard-by-shard` needs no coordinator",
                        failure.message
                    ),
                    ..failure
                }),
                Err(_) => Err(failure),
            },
        }
    }

    /// Sends a subcommand for this view. The reply is nil if the view was lost.
    pub(super) async fn ask(
        &self,
        cluster: &Cluster,
        step: &str,
        page: Option<u64>,
    ) -> Result<Reply, Failure> {
        let span = &self.moment.span;
        let slot = span.database().map_or(span.first_slot(), |_| DATABASES_SLOT);
        let begun = command(step, slot).arg(self.number.to_string());
        let begun = page.iter().map(u64::to_string).fold(begun, Command::arg);
        cluster
            .ask(&with(
                with(begun, "DATABASE", span.database()),
                "STORE",
                self.store,
            ))
            .await
    }

    pub(super) async fn close(self, cluster: &Cluster) {
        // If this fails, the node releases the view after a timeout.
        let _ = self.ask(cluster, "CLOSE", None).await;
    }
}

fn command(step: &str, slot: u16) -> Command {
    Command::read("QUORATE").arg("BACKUP").arg(step).slot(slot)
}

/// Adds an option, if it has a value.
pub(super) fn with(command: Command, option: &str, value: Option<impl ToString>) -> Command {
    match value {
        Some(value) => command.arg(option).arg(value.to_string()),
        None => command,
    }
}

pub(super) fn inconsistent(why: String) -> Failure {
    Failure::new(format!("the cluster sent inconsistent backup data: {why}"))
}
