//! Reads an archive's *pieces* (its numbered objects) in order, for a restore or a verification, and checks that each
//! continues the one before it.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use quorate_storage::ClusterId;
use tokio::task::JoinHandle;

use crate::catalog::REQUESTS_MAX;
use crate::format::{OBJECT_BYTES_MAX, Stored, piece_name};
use crate::objects::joined;
use crate::{Archive, Catalog, Destination, Error, Piece};

/// How many pieces are requested from a bucket at a time while they are small. A quiet cluster makes very many of those,
/// and each takes a round trip.
const SMALL_REQUESTS_MAX: usize = 128;
/// Only pieces up to this size are read that far ahead, to bound the memory.
const SMALL_BYTES: u64 = 512 << 10;

struct Download {
    number: u64,
    bytes_max: u64,
    object: JoinHandle<Result<Option<Bytes>, Error>>,
}

impl Drop for Download {
    fn drop(&mut self) {
        self.object.abort();
    }
}

/// The pieces from one number up to the newest of a catalog. It reads some ahead.
pub struct Reader {
    archive: Archive,
    cluster: ClusterId,
    unrequested: Range<u64>,
    requested: VecDeque<Download>,
    /// How many small pieces in a row a bucket has returned. The reader requests that many ahead.
    small_run: usize,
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
            unrequested: first..catalog.last + 1,
            requested: VecDeque::new(),
            small_run: 0,
            previous: None,
            bytes: 0,
        }
    }
}

impl Reader {
    /// The next piece, or none at the end. After an error, the next call continues with the piece after the bad one.
    pub async fn next(&mut self) -> Result<Option<Piece>, Error> {
        Ok(self.next_stored().await?.map(|stored| stored.piece))
    }

    /// Like [`Reader::next`], with the piece's header.
    pub(crate) async fn next_stored(&mut self) -> Result<Option<Stored>, Error> {
        let Some((number, object)) = self.next_object().await else {
            return Ok(None);
        };
        let previous = self.previous.take();
        let object = object?.ok_or_else(|| Error::Missing {
            name: piece_name(number),
        })?;
        let is_remote = matches!(self.archive.destination, Destination::S3 { .. });
        let is_small = is_remote && object.len() as u64 <= SMALL_BYTES;
        self.small_run = if is_small { self.small_run + 1 } else { 0 };
        let stored = Stored::decode(self.cluster, number, &object)?;
        if stored.link.previous != 0 && previous.is_some_and(|checksum| checksum != stored.link.previous) {
            return Err(Error::Damaged {
                name: piece_name(stored.piece.number),
                problem: "it does not continue the piece before it",
            });
        }
        self.previous = Some(stored.checksum);
        self.bytes += stored.bytes;
        Ok(Some(stored))
    }

    async fn next_object(&mut self) -> Option<(u64, Result<Option<Bytes>, Error>)> {
        loop {
            self.request_ahead();
            let object = joined((&mut self.requested.front_mut()?.object).await);
            let request = self.requested.pop_front()?;
            let is_too_large =
                request.bytes_max == SMALL_BYTES && matches!(&object, Ok(Some(object)) if object.is_empty());
            if !is_too_large {
                return Some((request.number, object));
            }
            // Large pieces come in runs, so the following ones are requested anew as well.
            self.requested.clear();
            (self.unrequested.start, self.small_run) = (request.number, 0);
        }
    }

    fn request_ahead(&mut self) {
        while self.requested.len() < self.small_run.clamp(REQUESTS_MAX, SMALL_REQUESTS_MAX)
            && let Some(number) = self.unrequested.next()
        {
            let bytes_max = if self.requested.len() < REQUESTS_MAX {
                OBJECT_BYTES_MAX
            } else {
                SMALL_BYTES
            };
            let objects = self.archive.objects.clone();
            let object = tokio::spawn(async move { objects.get_up_to(&piece_name(number), bytes_max).await });
            self.requested.push_back(Download {
                number,
                bytes_max,
                object,
            });
        }
    }

    /// The stored size of the pieces that were returned.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}
