//! The archiver's reading of *bases* (snapshots of whole shards), page by page and one shard at a time, between its *rounds*
//! over the shards' logs. A *checkpoint*, from which a restore can begin, needs a base of every shard.

use quorate_storage::ShardId;

use super::{Archiver, Error, Page, ROUND_BUSY, Source};

#[derive(Clone, Copy)]
pub(super) struct OpenBase {
    shard: ShardId,
    /// The number of the snapshot that the shard's leader keeps open for this base.
    view: i64,
    /// The next page.
    page: u64,
}

impl<S: Source> Archiver<'_, S> {
    /// Reads missing bases for up to `ROUND_BUSY`. They get that time even if the next round is overdue, so that they
    /// advance.
    pub(super) async fn read_bases(&mut self, listed: &[ShardId]) -> Result<(), Error> {
        let begun = self.writer.now();
        // A gap in the shard's log, a merge or a new checkpoint has made the rows useless.
        if let Some(base) = self
            .base
            .take_if(|base| !self.progress.is_reading_base(base.shard))
        {
            self.cluster.close(base.shard, base.view).await;
        }
        let mut shards = listed.iter().copied();
        while self.elapsed(begun) < ROUND_BUSY {
            if let Some(base) = self.base {
                self.read_page(base).await?;
            } else if let Some(shard) = shards.find(|shard| self.progress.lacks_base(*shard)) {
                let opened = self.cluster.open(shard).await;
                if let Some((view, base)) = self.tolerate(opened)? {
                    self.progress.begin_base(base);
                    self.base = Some(OpenBase { shard, view, page: 0 });
                }
            } else {
                break;
            }
            self.quiet_rounds = 0;
            self.append_if_due().await?;
        }
        Ok(())
    }

    async fn read_page(&mut self, base: OpenBase) -> Result<(), Error> {
        let OpenBase { shard, view, page } = base;
        match self.cluster.page(shard, view, page).await? {
            Page::Rows(pairs) => {
                self.progress.take_rows(pairs);
                self.base = Some(OpenBase {
                    page: page + 1,
                    ..base
                });
            }
            Page::End => {
                self.progress.end_base();
                self.base = None;
                self.cluster.close(shard, view).await;
            }
            Page::Lost => {
                tracing::info!(%shard, "the shard has another leader, so its base is read again");
                self.base = None;
            }
        }
        Ok(())
    }
}
