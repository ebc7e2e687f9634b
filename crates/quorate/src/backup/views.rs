//! Views of shards, which the nodes keep while a backup reads them.

use quorate_client::Command;
use quorate_client::resp::Reply;
use quorate_proto::{Moment, UnsplittableSet, decode_moment};
use quorate_request::DATABASES_SLOT;

use super::cluster::Cluster;
use crate::cli::Failure;
use crate::kv::unexpected;

pub(super) struct View {
    pub(super) number: i64,
    pub(super) moment: Moment,
    /// The databases that had left the shard for shards of their own.
    pub(super) apart: UnsplittableSet,
    /// The store that keeps it, if that is known. Otherwise it is looked for at the shard's leader.
    store: Option<i64>,
}

impl View {
    /// Reads the reply that has opened it.
    pub(super) fn of(reply: &Reply) -> Result<Self, Failure> {
        let Reply::Array(items) = reply else {
            return Err(unexpected(reply));
        };
        let [Reply::Int(number), Reply::Bulk(moment), rest @ ..] = items.as_slice() else {
            return Err(unexpected(reply));
        };
        let (apart, store) = match *rest {
            [] => (0, None),
            [Reply::Int(apart), Reply::Int(store)] => (apart as u16, Some(store)),
            _ => return Err(unexpected(reply)),
        };
        let moment = decode_moment(&moment.clone().into()).map_err(|error| unsound(error.to_string()))?;
        Ok(Self {
            number: *number,
            moment,
            apart: UnsplittableSet(apart),
            store,
        })
    }

    /// Opens one of a shard from a slot on, or of a database's own shard.
    pub(super) async fn open(cluster: &Cluster, slot: u16, database: Option<u8>) -> Result<Self, Failure> {
        Self::of(
            &cluster
                .ask(&with(command("OPEN", slot), "DATABASE", database))
                .await?,
        )
    }

    /// Opens one of every shard, all at one moment and in the order of their spans. `None` if the cluster has no coordinator.
    pub(super) async fn open_all(cluster: &Cluster) -> Result<Option<Vec<Self>>, Failure> {
        match cluster.ask(&command("MOMENT", 0)).await {
            Ok(Reply::Array(items)) => {
                let mut views: Vec<Self> = items.iter().map(Self::of).collect::<Result<_, _>>()?;
                views.sort_by_key(|view| view.moment.span.first_slot());
                Ok(Some(views))
            }
            Ok(other) => Err(unexpected(&other)),
            Err(failure) if failure.message.contains("usage: QUORATE BACKUP") => Ok(None),
            Err(failure) => match cluster.ask(&command("COORDINATOR", 0)).await {
                // Only the controller can make one, and its loss is a good reason for a backup.
                Ok(Reply::Int(0)) => {
                    eprintln!(
                        "quorate: the node knows of no coordinator, and none was made; the shards are not of one moment"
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

    /// Nil if the view is lost.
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
        // If this fails, the node lets the view go by itself.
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

pub(super) fn unsound(why: String) -> Failure {
    Failure::new(format!("what the cluster has sent makes no backup: {why}"))
}
