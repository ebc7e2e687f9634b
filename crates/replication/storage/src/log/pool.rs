//! Preallocation and recycling of the Raft log's files, its *segments*. Writing into space that is already allocated
//! keeps syncs short.
//!
//! A *spare* file gets a segment's name only once its header is durable, so a file with such a name has a complete
//! header unless it is corrupt. Sequence numbers are never reused (P3).
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::io;

use super::segment::{self, FRAMES_AT, HEADER_LEN};
use super::{LogError, LogOptions};
use crate::Identity;
use crate::disk::Disk;

/// A segment file with a durable header and name, which is not part of the log yet.
pub(super) struct Prepared<F> {
    pub(super) sequence: u64,
    pub(super) file: F,
    pub(super) len: u64,
}

/// A file of the usual length whose content does not matter.
pub(super) struct Spare<F> {
    pub(super) name: String,
    pub(super) file: F,
}

/// The disk, and the files from which segments are made.
pub(super) struct Pool<D: Disk> {
    pub(super) disk: D,
    pub(super) identity: Identity,
    pub(super) options: LogOptions,
    pub(super) spares: Vec<Spare<D::File>>,
    /// A spare that is being zero-filled, and its length so far.
    pub(super) filling: Option<(Spare<D::File>, u64)>,
    /// Higher than the number of every file in the directory.
    pub(super) next_sequence: u64,
}

/// Attaches the file and the action to a device's error.
pub(super) fn at<'a>(file: &'a str, action: &'static str) -> impl FnOnce(io::Error) -> LogError + 'a {
    move |source| LogError {
        file: file.to_string(),
        action,
        source,
    }
}

/// A new file is zero-filled and synced in steps of this size, so that a write that arrives meanwhile waits for one
/// step only. Each step costs a sync.
const FILL_STEP_BYTES: u64 = 1 << 20;
/// Even small segments, as in tests, are filled in this many steps.
const FILL_STEPS_MIN: u64 = 3;

impl<D: Disk> Pool<D> {
    /// Does one step towards a segment of the usual length, and returns it once it is ready.
    pub(super) fn prepare_step(&mut self) -> Result<Option<Prepared<D::File>>, LogError> {
        if self.fill_spare()? {
            self.prepare(self.options.segment_bytes).map(Some)
        } else {
            Ok(None)
        }
    }

    /// Does one step towards a spare of the usual length; returns whether there is one now.
    fn fill_spare(&mut self) -> Result<bool, LogError> {
        if !self.spares.is_empty() {
            return Ok(true);
        }
        let (spare, filled) = match self.filling.take() {
            Some(filling) => filling,
            None => {
                let name = segment::spare_name(self.next_sequence);
                self.next_sequence += 1;
                (self.create(name, 0)?, 0)
            }
        };
        let step = FILL_STEP_BYTES.min(self.options.segment_bytes / FILL_STEPS_MIN);
        let len = (filled + step).min(self.options.segment_bytes);
        let filled = self.disk.extend(&spare.file, len);
        if let Err(source) = filled.and_then(|()| self.disk.sync(&spare.file)) {
            return Err(self.failed_to_allocate(spare.name, source));
        }
        if len == self.options.segment_bytes {
            self.spares.push(spare);
            return Ok(true);
        }
        self.filling = Some((spare, len));
        Ok(false)
    }

    /// Makes a segment ready for use from a spare or from new space. Durable when it returns.
    pub(super) fn prepare(&mut self, len: u64) -> Result<Prepared<D::File>, LogError> {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        let spare = if len != self.options.segment_bytes {
            None
        } else if let Some(spare) = self.spares.pop() {
            Some(spare)
        } else if let Some((spare, _)) = self.filling.take() {
            if let Err(source) = self.disk.extend(&spare.file, len) {
                return Err(self.failed_to_allocate(spare.name, source));
            }
            Some(spare)
        } else {
            None
        };
        let spare = match spare {
            Some(spare) => spare,
            None => self.create(segment::spare_name(sequence), len)?,
        };
        self.name(spare, sequence, len)
    }

    /// Gives a file a segment's header and name.
    fn name(
        &self,
        Spare { name: old_name, file }: Spare<D::File>,
        sequence: u64,
        len: u64,
    ) -> Result<Prepared<D::File>, LogError> {
        let header = segment::encode_header(&self.identity, sequence, len);
        self.disk
            .write_at(&file, 0, &header)
            .map_err(at(&old_name, "writing the header"))?;
        self.disk
            .sync(&file)
            .map_err(at(&old_name, "syncing the header"))?;
        let name = segment::name(sequence);
        self.disk
            .rename(&old_name, &name)
            .map_err(at(&name, "naming the segment"))?;
        self.disk.sync_dir().map_err(at(&name, "syncing the directory"))?;
        Ok(Prepared { sequence, file, len })
    }

    /// Creates an oversized segment for one large batch. It is not zero-filled, because the batch fills it. But it has
    /// its whole length from the start, so that recovery can tell if it was cut short (P10). Durable on return.
    pub(super) fn prepare_oversized(&mut self, len: u64) -> Result<Prepared<D::File>, LogError> {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        let spare = self.create(segment::spare_name(sequence), FRAMES_AT)?;
        if let Err(source) = self.disk.write_at(&spare.file, len - 1, &[0]) {
            return Err(self.failed_to_allocate(spare.name, source));
        }
        self.name(spare, sequence, len)
    }

    fn create(&self, name: String, len: u64) -> Result<Spare<D::File>, LogError> {
        match self.disk.create(&name, len) {
            Ok(file) => Ok(Spare { name, file }),
            Err(source) => Err(self.failed_to_allocate(name, source)),
        }
    }

    fn failed_to_allocate(&self, file: String, source: io::Error) -> LogError {
        // Remove the partial file, which wastes scarce space. If that fails too, the next open removes it.
        let _ = self.disk.remove(&file);
        LogError {
            file,
            action: "allocating a segment",
            source,
        }
    }

    /// Recycles a segment's file as a spare, or removes it. Its records must be dead, and the records that made them so
    /// must be durable. The change is durable on return, because a spare's header gets overwritten and must never
    /// reappear under the old name.
    pub(super) fn retire(&mut self, sequence: u64, file: D::File, len: u64) -> Result<(), LogError> {
        let name = segment::name(sequence);
        let keep =
            len == self.options.segment_bytes && self.spares.len() < self.options.recycled_segments_max;
        if keep {
            let spare = segment::spare_name(sequence);
            self.disk
                .rename(&name, &spare)
                .map_err(at(&name, "recycling the segment"))?;
            self.spares.push(Spare { name: spare, file });
        } else {
            drop(file);
            self.disk
                .remove(&name)
                .map_err(at(&name, "removing the segment"))?;
        }
        self.disk.sync_dir().map_err(at(&name, "syncing the directory"))
    }

    /// Removes all spares except `kept`, and any half-filled one, which is left over when a recycled segment was used
    /// instead.
    pub(super) fn trim(&mut self, kept: usize) -> Result<(), LogError> {
        let surplus = self.spares.drain(kept.min(self.spares.len())..).rev();
        for Spare { name, file } in surplus.chain(self.filling.take().map(|(spare, _)| spare)) {
            drop(file);
            self.disk.remove(&name).map_err(at(&name, "removing a spare"))?;
        }
        Ok(())
    }
}

/// The smallest segment that can hold anything.
pub(super) const SEGMENT_BYTES_MIN: u64 = 4 * HEADER_LEN as u64;
