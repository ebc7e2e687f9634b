//! The manifest: a small file that names the oldest and the newest segment of a log, so that recovery notices a lost
//! one (P10).
//!
//! Each segment links to its predecessor, which reveals a gap in the middle. But a log without its oldest segment looks
//! as if that had been freed, and one without its newest as if that had never been begun. So the manifest is synced
//! before a segment is freed, and before the first sync of a new one is reported. After a crash in between, the log has
//! more than the manifest requires, never less.
//!
//! The file has the name of a spare, but not the length. Releases up to 0.1.3 therefore remove it before they change
//! the log, and never leave an outdated one behind. A log without a manifest gets one when it is opened.
//!
//! Codes such as P10 name rules in `docs/internals/rules.md`.

use std::io::{self, ErrorKind};

use super::LogError;
use super::frame::{u32_at, u64_at};
use super::pool::{SEGMENT_BYTES_MIN, at};
use super::segment::{self, HEADER_LEN};
use crate::Identity;
use crate::disk::Disk;

/// The manifest's file name. Sequence numbers begin at 1, so no real spare has it.
pub const MANIFEST: &str = "spare-0000000000000000.log";

/// A segment's header, and one sector that is overwritten in place. Freeing a segment must work on a full disk.
const FILE_LEN: u64 = 2 * HEADER_LEN as u64;
const _: () = assert!(FILE_LEN < SEGMENT_BYTES_MIN);

const RECORD_LEN: usize = 20;
/// The record is stored twice, so that a flipped bit or a short write leaves a valid one.
const COPIES: usize = 2;

/// The sequence numbers between which the chain of segments must be complete.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Bounds {
    pub(super) oldest: u64,
    pub(super) newest: u64,
}

impl Bounds {
    /// Reads the manifest. `None` if there is none, or if a crash interrupted its creation.
    pub(super) fn read(disk: &impl Disk) -> io::Result<Option<Self>> {
        let file = match disk.open(MANIFEST) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut records = [0; COPIES * RECORD_LEN];
        if disk.len(&file)? < (HEADER_LEN + records.len()) as u64 {
            return Ok(None);
        }
        disk.read_at(&file, HEADER_LEN as u64, &mut records)?;
        Ok(records.chunks(RECORD_LEN).find_map(Self::decode))
    }

    fn encode(self) -> Vec<u8> {
        let mut record = [self.oldest, self.newest].map(u64::to_le_bytes).concat();
        record.extend(crc32c::crc32c(&record).to_le_bytes());
        record
    }

    fn decode(record: &[u8]) -> Option<Self> {
        let (oldest, newest) = (u64_at(record, 0)?, u64_at(record, 8)?);
        (u32_at(record, 16)? == crc32c::crc32c(&record[..16])).then_some(Self { oldest, newest })
    }
}

/// The manifest of an open log.
pub(super) struct Manifest<F> {
    file: F,
    /// What this process has last synced to the file.
    durable: Option<Bounds>,
}

impl<F> Manifest<F> {
    /// Opens or creates the file, and leaves its bounds as they are. The caller syncs the directory.
    pub(super) fn open(disk: &impl Disk<File = F>, identity: &Identity) -> io::Result<Self> {
        let file = match disk.open(MANIFEST) {
            Err(error) if error.kind() == ErrorKind::NotFound => disk.create(MANIFEST, FILE_LEN)?,
            opened => opened?,
        };
        disk.write_at(&file, 0, &segment::encode_header(identity, 0))?;
        Ok(Self { file, durable: None })
    }

    /// Makes `bounds` durable, unless they already are. The begin record of the newest segment must be durable.
    pub(super) fn record(&mut self, disk: &impl Disk<File = F>, bounds: Bounds) -> Result<(), LogError> {
        if self.durable == Some(bounds) {
            return Ok(());
        }
        assert!(bounds.oldest <= bounds.newest, "{bounds:?}");
        disk.write_at(&self.file, HEADER_LEN as u64, &bounds.encode().repeat(COPIES))
            .map_err(at(MANIFEST, "writing the manifest"))?;
        disk.sync(&self.file)
            .map_err(at(MANIFEST, "syncing the manifest"))?;
        self.durable = Some(bounds);
        Ok(())
    }
}
