//! Reads an archive's pieces in order, and checks that each continues the one before it.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use quorate_storage::ClusterId;
use tokio::task::JoinHandle;

use crate::catalog::REQUESTS_MAX;
use crate::format::{Stored, piece_name};
use crate::objects::joined;
use crate::{Archive, Catalog, Error, Piece};

/// The pieces from one number up to the newest of a catalog. It reads some ahead.
pub struct Reader {
    archive: Archive,
    cluster: ClusterId,
    unrequested: RangeInclusive<u64>,
    requested: VecDeque<JoinHandle<Result<Stored, Error>>>,
    /// The checksum of the piece that was returned last.
    previous: Option<u64>,
    bytes: u64,
}

impl Archive {
    /// A reader of the pieces `first..=catalog.last`.
    pub fn reader(&self, catalog: &Catalog, first: u64) -> Reader {
        Reader {
            archive: self.clone(),
            cluster: catalog.cluster,
            unrequested: first..=catalog.last,
            requested: VecDeque::new(),
            previous: None,
            bytes: 0,
        }
    }
}

impl Reader {
    /// The next piece, or none at the end. After an error, the next call continues with the piece after the bad one.
    pub async fn next(&mut self) -> Result<Option<Piece>, Error> {
        while self.requested.len() < REQUESTS_MAX
            && let Some(number) = self.unrequested.next()
        {
            let (archive, cluster) = (self.archive.clone(), self.cluster);
            let read = tokio::spawn(async move { archive.piece(cluster, number).await });
            self.requested.push_back(read);
        }
        let Some(read) = self.requested.front_mut() else {
            return Ok(None);
        };
        let read = joined(read.await);
        self.requested.pop_front();
        let previous = self.previous.take();
        let stored = read?;
        if stored.link.previous != 0 && previous.is_some_and(|checksum| checksum != stored.link.previous) {
            return Err(Error::Damaged {
                name: piece_name(stored.piece.number),
                problem: "it does not continue the piece before it",
            });
        }
        self.previous = Some(stored.checksum);
        self.bytes += stored.bytes;
        Ok(Some(stored.piece))
    }

    /// The stored size of the pieces that were returned.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.requested.iter().for_each(JoinHandle::abort);
    }
}
