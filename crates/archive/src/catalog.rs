//! Finds out what an archive holds. The catalog is not an object of its own that could go stale or be torn: it is
//! derived from the identity, the checkpoints and the name of the newest piece.

use bytes::Bytes;
use quorate_storage::ClusterId;
use tokio::task::JoinSet;

use crate::format::{self, CHECKPOINTS, FOLDER_PIECES, IDENTITY, PIECES, Stored};
use crate::objects::joined;
use crate::{Archive, Checkpoint, Error};

/// How many requests for small objects are in flight at a time.
pub(crate) const REQUESTS_MAX: usize = 16;
/// How many of the newest pieces are tried, to find one that can be read.
const NEWEST_TRIED: usize = 16;

/// What an archive held at one moment.
#[derive(Clone, Debug)]
pub struct Catalog {
    /// The cluster whose archive it is.
    pub cluster: ClusterId,
    /// The checkpoints that can be read, oldest first.
    pub checkpoints: Vec<Checkpoint>,
    /// What is wrong with the other checkpoints.
    pub damaged: Vec<Error>,
    /// The number of the newest piece; 0 if there is none.
    pub last: u64,
    /// [`Piece::time_ms`](crate::Piece::time_ms) of the newest piece that can be read.
    pub time_ms: u64,
    /// That piece, without its records.
    pub(crate) newest: Option<Stored>,
}

impl Archive {
    /// Reads the catalog, which takes a few requests and one for each checkpoint. A writer may be active.
    pub async fn catalog(&self) -> Result<Catalog, Error> {
        let cluster = self.identity().await?.ok_or(Error::NoArchive)?;
        let (checkpoints, damaged) = self.checkpoints(cluster).await?;
        // A piece that a checkpoint names has existed, even if it is lost.
        let named = checkpoints.iter().map(|checkpoint| checkpoint.whole);
        let last = named.fold(self.last_piece().await?, u64::max);
        let newest = self.newest_readable(cluster, last).await?;
        Ok(Catalog {
            cluster,
            checkpoints,
            damaged,
            last,
            time_ms: newest.as_ref().map_or(0, |stored| stored.piece.time_ms),
            newest,
        })
    }

    pub(crate) async fn identity(&self) -> Result<Option<ClusterId>, Error> {
        let object = self.objects.get(IDENTITY).await?;
        object.as_ref().map(format::decode_identity).transpose()
    }

    pub(crate) async fn piece(&self, cluster: ClusterId, number: u64) -> Result<Stored, Error> {
        Stored::decode(cluster, number, &self.object(format::piece_name(number)).await?)
    }

    /// The first pieces of all checkpoints, in ascending order.
    pub(crate) async fn list_checkpoints(&self) -> Result<Vec<u64>, Error> {
        self.objects.list_numbers(CHECKPOINTS, 12).await
    }

    /// The numbers of the folders of pieces, in ascending order.
    pub(crate) async fn list_folders(&self) -> Result<Vec<u64>, Error> {
        self.objects.list_numbers(PIECES, 9).await
    }

    /// The numbers of the pieces in a folder, in ascending order.
    pub(crate) async fn list_pieces(&self, folder: u64) -> Result<Vec<u64>, Error> {
        let names = self.objects.list_numbers(&format::folder_name(folder), 3).await?;
        Ok(names.iter().map(|name| folder * FOLDER_PIECES + name).collect())
    }

    async fn object(&self, name: String) -> Result<Bytes, Error> {
        self.objects.get(&name).await?.ok_or(Error::Missing { name })
    }

    async fn checkpoints(&self, cluster: ClusterId) -> Result<(Vec<Checkpoint>, Vec<Error>), Error> {
        let (mut checkpoints, mut damaged) = (Vec::new(), Vec::new());
        for batch in self.list_checkpoints().await?.chunks(REQUESTS_MAX) {
            let mut reads = JoinSet::new();
            for &first in batch {
                let archive = self.clone();
                reads.spawn(async move {
                    Checkpoint::decode(
                        cluster,
                        first,
                        &archive.object(format::checkpoint_name(first)).await?,
                    )
                });
            }
            while let Some(read) = reads.join_next().await {
                match joined(read) {
                    Ok(checkpoint) => checkpoints.push(checkpoint),
                    // It was pruned after the listing.
                    Err(Error::Missing { .. }) => {}
                    Err(error) if error.is_loss() => damaged.push(error),
                    Err(error) => return Err(error),
                }
            }
        }
        checkpoints.sort_unstable_by_key(|checkpoint| checkpoint.first);
        Ok((checkpoints, damaged))
    }

    async fn last_piece(&self) -> Result<u64, Error> {
        // A crash can leave the newest folder empty.
        for folder in self.list_folders().await?.into_iter().rev() {
            if let Some(number) = self.list_pieces(folder).await?.pop() {
                return Ok(number);
            }
        }
        Ok(0)
    }

    async fn newest_readable(&self, cluster: ClusterId, last: u64) -> Result<Option<Stored>, Error> {
        for number in (1..=last).rev().take(NEWEST_TRIED) {
            match self.piece(cluster, number).await {
                Ok(mut stored) => {
                    stored.piece.records = Vec::new();
                    stored.piece.state = Bytes::copy_from_slice(&stored.piece.state);
                    return Ok(Some(stored));
                }
                Err(error) if error.is_loss() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}
