//! Reads blocks from the file of an LSM table (SSTable), either blocking or from the page cache only. The latter is for
//! event loops, which hand a read that fails to a background thread. `waits` counts the blocking reads in progress, so that
//! a hung disk is noticed.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use lsm_tree::coding::Decode as _;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, BlockHandle};
use lsm_tree::{CompressionType, DescriptorTable, GlobalTableId, Table};

use super::backoff::Backoff;
use super::failed;
use super::waits::Waits;
use crate::claims;
use crate::disk::{CachedReads, begin_to_read};
use crate::engine::EngineError;

/// Verifying and decoding a larger block takes too long for a non-blocking read.
const QUICK_BYTES_MAX: u32 = 128 << 10;
/// The size and alignment of what `read_around` requests. A disk reads it in little more time than one block.
const AROUND_BYTES: u64 = 128 << 10;

/// Whether a read may wait for the disk when a block is not in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Disk {
    Wait,
    /// Fail with `EngineError::would_block` instead of waiting.
    Avoid,
}

pub(super) struct TableFile {
    /// Keeps the file from being deleted.
    pub(super) table: Table,
    pub(super) id: GlobalTableId,
    /// The tree's cache of open files. The tree closes a file there when it deletes it.
    pub(super) open: Arc<DescriptorTable>,
    pub(super) cached_reads: CachedReads,
    /// Shared by all tables of the tree.
    pub(super) backoff: Arc<Backoff>,
    /// Shared likewise.
    pub(super) waits: Arc<Waits>,
}

impl TableFile {
    /// Reads a block. Returns `None` if that might block and `disk` is `Avoid`.
    pub(super) fn read(
        &self,
        at: BlockHandle,
        of_type: BlockType,
        disk: Disk,
    ) -> Result<Option<Block>, EngineError> {
        match disk {
            Disk::Wait => self.read_waiting(at, of_type).map(Some),
            Disk::Avoid => Ok(self.read_at_once(at, of_type)),
        }
    }

    fn opened(&self) -> Result<Arc<File>, EngineError> {
        if let Some(file) = self.open.access_for_table(&self.id) {
            return Ok(file);
        }
        let file = Arc::new(File::open(&*self.table.path).map_err(|error| self.failed(error))?);
        self.open.insert_for_table(self.id, Arc::clone(&file));
        Ok(file)
    }

    /// The size of a block's content. Reads only its header.
    pub(super) fn uncompressed_bytes(&self, at: BlockHandle) -> Result<u64, EngineError> {
        let _wait = self.waits.begin();
        let mut bytes = [0; Header::serialized_len()];
        let read = self.opened()?.read_exact_at(&mut bytes, *at.offset());
        read.map_err(|error| self.failed(error))?;
        let header = Header::decode_from(&mut &bytes[..]).map_err(|error| self.failed(error))?;
        Ok(header.uncompressed_length.into())
    }

    pub(super) fn read_waiting(&self, at: BlockHandle, of_type: BlockType) -> Result<Block, EngineError> {
        // Claims a large block's memory from the node, which may wait. That comes first, so as not to look like a disk that
        // hangs.
        if at.size() > QUICK_BYTES_MAX {
            claims::block(at.size().into());
        }
        let _wait = self.waits.begin();
        let file = self.opened()?;
        let block =
            Block::from_file(&file, at, self.compression(of_type)).map_err(|error| self.failed(error))?;
        if block.header.block_type != of_type {
            return Err(self.failed(format_args!("damaged at byte {}", *at.offset())));
        }
        Ok(block)
    }

    /// Starts to load a block into the page cache. It waits only if the file must be opened.
    pub(super) fn begin_read(&self, at: BlockHandle) {
        let _wait = self.waits.begin();
        if let Ok(file) = self.opened() {
            begin_to_read(&file, *at.offset(), at.size().into());
        }
    }

    /// Starts to load the neighbors of a block into the page cache, so that reads of them need not wait for the disk.
    pub(super) fn read_around(&self, at: BlockHandle) {
        if let Some(file) = self.open.access_for_table(&self.id) {
            begin_to_read(&file, *at.offset() / AROUND_BYTES * AROUND_BYTES, AROUND_BYTES);
        }
    }

    /// Reads a block from the page cache, unless the [`Backoff`] skips it. Opening the file and reporting corruption are left
    /// to the blocking read.
    fn read_at_once(&self, at: BlockHandle, of_type: BlockType) -> Option<Block> {
        let file = self
            .open
            .access_for_table(&self.id)
            .filter(|_| at.size() <= QUICK_BYTES_MAX)?;
        let read = || self.cached_reads.read(&file, *at.offset(), at.size() as usize);
        let bytes = match of_type {
            BlockType::Data => self.backoff.attempt(read),
            _ => read(),
        }?;
        let header = Header::decode_from(&mut &bytes[..]).ok()?;
        if header.block_type != of_type || header.uncompressed_length > QUICK_BYTES_MAX {
            return None;
        }
        Block::from_reader(&mut &bytes[..], self.compression(of_type)).ok()
    }

    fn compression(&self, of_type: BlockType) -> CompressionType {
        match of_type {
            BlockType::Data => self.table.metadata.data_block_compression,
            BlockType::Index => self.table.metadata.index_block_compression,
            BlockType::Filter | BlockType::Meta => CompressionType::None,
        }
    }

    pub(super) fn failed(&self, error: impl std::fmt::Display) -> EngineError {
        failed("read", &self.table.path, error)
    }
}
