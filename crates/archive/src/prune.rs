//! Deletes the oldest part of an archive, which no time within the retention period needs. An archive is a sequence of
//! numbered objects (*pieces*). A restore begins at a *checkpoint*, so all pieces before the oldest needed one can go.

use tokio::task::JoinSet;

use crate::catalog::REQUESTS_MAX;
use crate::format::{FOLDER_PIECES, checkpoint_name, folder_name, piece_name};
use crate::objects::joined;
use crate::{Archive, Checkpoint, Error};

/// The first piece that the times from `horizon_ms` on need: that of the newest checkpoint which is not later than
/// the horizon. Without such a checkpoint it is 0.
pub(crate) fn first_needed(checkpoints: &[Checkpoint], horizon_ms: u64) -> u64 {
    let old_enough = checkpoints
        .iter()
        .rfind(|checkpoint| checkpoint.from_ms <= horizon_ms);
    old_enough.map_or(0, |checkpoint| checkpoint.first)
}

impl Archive {
    /// Deletes the checkpoints before the piece `needed`, and then all pieces before the oldest checkpoint that is
    /// left. In this order, an interruption leaves no checkpoint without its pieces. It goes by listings, so it also
    /// finds what an interrupted run or a fenced writer has left.
    pub(crate) async fn prune(&self, needed: u64) -> Result<(), Error> {
        let checkpoints = self.list_checkpoints().await?;
        let (old, kept) = checkpoints.split_at(checkpoints.partition_point(|&first| first < needed));
        // If the checkpoint at `needed` is lost, the older ones have to serve its times.
        let Some(&first) = kept.first().filter(|&&first| first == needed || old.is_empty()) else {
            return Ok(());
        };
        self.delete_all(old, checkpoint_name).await?;
        let mut deleted = 0;
        let folders = self.list_folders(0).await?;
        for folder in folders
            .into_iter()
            .take_while(|folder| folder * FOLDER_PIECES < first)
        {
            let mut pieces = self.list_pieces(folder).await?;
            pieces.retain(|&number| number < first);
            self.delete_all(&pieces, piece_name).await?;
            self.objects.delete_folder(&folder_name(folder)).await?;
            deleted += pieces.len();
        }
        if deleted > 0 {
            tracing::info!(pieces = deleted, first_piece = first, "pruned the archive");
        }
        Ok(())
    }

    async fn delete_all(&self, numbers: &[u64], name_of: fn(u64) -> String) -> Result<(), Error> {
        for batch in numbers.chunks(REQUESTS_MAX) {
            let mut deletes = JoinSet::new();
            for &number in batch {
                let (objects, name) = (self.objects.clone(), name_of(number));
                deletes.spawn(async move { objects.delete(&name).await });
            }
            while let Some(deleted) = deletes.join_next().await {
                joined(deleted)?;
            }
        }
        Ok(())
    }
}
