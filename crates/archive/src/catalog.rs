//! Finds out what an archive holds. The catalog is not an object of its own that could go stale or be torn. It is
//! derived from the *identity* (the object that names the cluster), the *checkpoints* (which mark where a restore can
//! begin), and the name of the newest *piece*. Pieces are the numbered objects with the shards' snapshots and log
//! entries.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::ClusterId;
use tokio::task::JoinSet;

use crate::format::{self, CHECKPOINTS, FOLDER_PIECES, IDENTITY, PIECES, Stored};
use crate::objects::joined;
use crate::{Archive, Checkpoint, Error, Settings};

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

impl Catalog {
    /// The settings of the last writer. Release 0.1.3 recorded none.
    pub fn settings(&self) -> Option<Settings> {
        self.newest.as_ref()?.link.settings
    }

    /// The earliest time of any checkpoint.
    pub(crate) fn earliest_ms(&self) -> Option<u64> {
        self.checkpoints.iter().map(|checkpoint| checkpoint.from_ms).min()
    }
}

impl Archive {
    /// Whether the destination has an archive.
    pub async fn exists(&self) -> Result<bool, Error> {
        Ok(self.objects.get(IDENTITY).await?.is_some())
    }

    /// Reads the catalog, which takes a few requests and one for each checkpoint. A writer may be active.
    pub async fn catalog(&self) -> Result<Catalog, Error> {
        let cluster = self.identity().await?.ok_or(Error::NoArchive)?;
        let (checkpoints, damaged) = self.checkpoints(cluster).await?;
        // A piece that a checkpoint names has existed, even if it is lost.
        let named = checkpoints.iter().map(|checkpoint| checkpoint.whole);
        let last = self.last_piece(named.max().unwrap_or(0)).await?;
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
        self.objects.list_numbers(CHECKPOINTS, None, 12).await
    }

    /// The numbers of the folders of pieces, in ascending order. Those before `first` may be left out, which spares a
    /// bucket with versioning the scan of all that was pruned.
    pub(crate) async fn list_folders(&self, first: u64) -> Result<Vec<u64>, Error> {
        // Servers differ in whether they list the folder that the listing starts after.
        let after = first.checked_sub(1).map(format::folder_name);
        self.objects.list_numbers(PIECES, after.as_deref(), 9).await
    }

    /// The oldest of these pieces that is not listed. It reads none of them.
    pub(crate) async fn first_missing(&self, pieces: Range<u64>) -> Result<Option<u64>, Error> {
        let folders = Vec::from_iter(pieces.start / FOLDER_PIECES..pieces.end.div_ceil(FOLDER_PIECES));
        for batch in folders.chunks(REQUESTS_MAX) {
            let mut listings = JoinSet::new();
            for &folder in batch {
                let (archive, first) = (self.clone(), folder * FOLDER_PIECES);
                let mut expected = pieces.start.max(first)..pieces.end.min(first + FOLDER_PIECES);
                listings.spawn(async move {
                    let listed = archive.list_pieces(folder).await?;
                    Ok::<_, Error>(expected.find(|number| listed.binary_search(number).is_err()))
                });
            }
            let mut missing = Vec::new();
            while let Some(listing) = listings.join_next().await {
                missing.extend(joined(listing)?);
            }
            if let Some(oldest) = missing.into_iter().min() {
                return Ok(Some(oldest));
            }
        }
        Ok(None)
    }

    /// The numbers of the pieces in a folder, in ascending order.
    pub(crate) async fn list_pieces(&self, folder: u64) -> Result<Vec<u64>, Error> {
        let names = self
            .objects
            .list_numbers(&format::folder_name(folder), None, 3)
            .await?;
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

    /// The number of the newest piece, which is at least `known`.
    async fn last_piece(&self, known: u64) -> Result<u64, Error> {
        // A crash can leave the newest folder empty.
        for folder in self.list_folders(known / FOLDER_PIECES).await?.into_iter().rev() {
            if let Some(number) = self.list_pieces(folder).await?.pop() {
                return Ok(number.max(known));
            }
        }
        Ok(known)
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
