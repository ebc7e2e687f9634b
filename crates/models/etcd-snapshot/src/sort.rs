//! Sorts more records than fit in memory, and keeps the last value that was added for each key.
//!
//! The library `grenad` writes sorted runs and merges them. Two additions keep its needs small for gigabytes of
//! input. All runs share one file, so that hundreds of them can be merged in one pass with one descriptor. And
//! large values wait in a second file, because a merge holds the current record of every run in memory.

use std::borrow::Cow;
use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Buf, Bytes};
use grenad::{ChunkCreator, MergeFunction, Merger, MergerIter, ReaderCursor};

const RUN_BYTES: usize = 16 << 20;
/// With this many runs, they are merged into one before more are added.
const RUNS_MAX: usize = 1024;
/// A merge holds a block of records and one of the index for each run.
const BLOCK_BYTES: usize = 4 << 10;
const INLINE_BYTES_MAX: usize = 2 << 10;

/// Ends a value that is stored in its run.
const INLINE: u8 = 0;
/// Ends the offset and length of a value in the file of large values.
const SET_ASIDE: u8 = 1;

/// Collects records in any order.
pub(crate) struct Sorter {
    runs: grenad::Sorter<KeepLast, RunCreator>,
    large_values: Spool,
    buffer: Vec<u8>,
}

impl Sorter {
    pub(crate) fn new(directory: &Path) -> Self {
        let mut builder =
            grenad::Sorter::builder(KeepLast).chunk_creator(RunCreator(Spool::new(directory).into()));
        // With fewer levels, a merge would hold the whole index of each run.
        builder
            .dump_threshold(RUN_BYTES)
            .max_nb_chunks(RUNS_MAX)
            .block_size(BLOCK_BYTES)
            .index_levels(2);
        Self {
            runs: builder.build(),
            large_values: Spool::new(directory),
            buffer: Vec::new(),
        }
    }

    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.buffer.clear();
        if value.len() <= INLINE_BYTES_MAX {
            self.buffer.extend_from_slice(value);
            self.buffer.push(INLINE);
        } else {
            self.buffer.extend(self.large_values.append(value)?.to_be_bytes());
            self.buffer.extend((value.len() as u64).to_be_bytes());
            self.buffer.push(SET_ASIDE);
        }
        self.runs.insert(key, &self.buffer).map_err(into_io)
    }

    pub(crate) fn finish(self) -> io::Result<Sorted> {
        Ok(Sorted {
            runs: self.runs.into_reader_cursors().map_err(into_io)?,
            large_values: self.large_values,
        })
    }
}

/// Records that can be read in order any number of times.
pub(crate) struct Sorted {
    runs: Vec<ReaderCursor<Run>>,
    large_values: Spool,
}

impl Sorted {
    /// Yields keys and values in ascending order of the keys, and ends after an error.
    pub(crate) fn records(&self) -> impl Iterator<Item = io::Result<(Vec<u8>, Bytes)>> {
        let mut builder = Merger::builder(KeepLast);
        builder.extend(self.runs.iter().cloned());
        let mut state = Some(builder.build().into_stream_merger_iter().map_err(into_io));
        std::iter::from_fn(move || {
            let step = state.take()?.and_then(|mut merge| {
                let record = self.next_record(&mut merge)?;
                state = Some(Ok(merge));
                Ok(record)
            });
            step.transpose()
        })
    }

    fn next_record(&self, merge: &mut MergerIter<Run, KeepLast>) -> io::Result<Option<(Vec<u8>, Bytes)>> {
        let Some((key, stored)) = merge.next().map_err(into_io)? else {
            return Ok(None);
        };
        let value = match stored {
            [value @ .., INLINE] => value.to_vec(),
            [place @ .., SET_ASIDE] if place.len() == 16 => {
                let mut place = place;
                let offset = place.get_u64();
                let mut value = vec![0; place.get_u64() as usize];
                self.large_values.read(&mut value, offset)?;
                value
            }
            _ => return Err(io::Error::other("a temporary file is damaged")),
        };
        Ok(Some((key.to_vec(), value.into())))
    }
}

struct KeepLast;

impl MergeFunction for KeepLast {
    type Error = Infallible;

    /// `grenad` passes at least one value, in the order in which they were added.
    fn merge<'a>(&self, _key: &[u8], values: &[Cow<'a, [u8]>]) -> Result<Cow<'a, [u8]>, Infallible> {
        Ok(values.last().cloned().unwrap_or_default())
    }
}

fn into_io(error: grenad::Error) -> io::Error {
    match error {
        grenad::Error::Io(error) => error,
        other => io::Error::other(other),
    }
}

/// Adds the directory to an error, so that a full disk is not blamed on the snapshot's own.
pub(crate) fn in_temporary(directory: &Path, error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("cannot use a temporary file in {}: {error}", directory.display()),
    )
}

/// An anonymous file that is created on first use, and only grows. It has one writer.
struct Spool {
    directory: PathBuf,
    file: OnceLock<File>,
    bytes: AtomicU64,
}

impl Spool {
    fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            file: OnceLock::new(),
            bytes: AtomicU64::new(0),
        }
    }

    fn with_file(&self, action: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
        let file = match self.file.get() {
            Some(file) => Ok(file),
            None => tempfile::tempfile_in(&self.directory).map(|file| self.file.get_or_init(|| file)),
        };
        file.and_then(action)
            .map_err(|error| in_temporary(&self.directory, &error))
    }

    /// Returns where the bytes begin.
    fn append(&self, bytes: &[u8]) -> io::Result<u64> {
        let offset = self.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.with_file(|file| file.write_all_at(bytes, offset))?;
        Ok(offset)
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.with_file(|file| file.read_exact_at(buffer, offset))
    }
}

struct RunCreator(Arc<Spool>);

impl ChunkCreator for RunCreator {
    type Chunk = Run;
    type Error = io::Error;

    fn create(&self) -> io::Result<Run> {
        let start = self.0.bytes.load(Ordering::Relaxed);
        Ok(Run {
            spool: Arc::clone(&self.0),
            start,
            bytes: 0,
            position: 0,
        })
    }
}

/// The part of a spool that holds one run. `grenad` writes a run from start to end before it creates the next.
#[derive(Clone)]
struct Run {
    spool: Arc<Spool>,
    start: u64,
    bytes: u64,
    position: u64,
}

impl Write for Run {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let offset = self.spool.append(bytes)?;
        debug_assert_eq!(offset, self.start + self.position);
        self.bytes += bytes.len() as u64;
        self.position = self.bytes;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Run {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.bytes.saturating_sub(self.position).min(buffer.len() as u64);
        self.spool
            .read(&mut buffer[..count as usize], self.start + self.position)?;
        self.position += count;
        Ok(count as usize)
    }
}

impl Seek for Run {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(distance) => self.bytes.checked_add_signed(distance),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
