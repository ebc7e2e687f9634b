//! Reads blocks from a table's file, or only from the page cache.

use std::fs::File;
use std::sync::Arc;

use lsm_tree::coding::Decode as _;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::table::{Block, BlockHandle};
use lsm_tree::{CompressionType, DescriptorTable, GlobalTableId, Table};

use super::failed;
use crate::disk::read_if_cached;
use crate::engine::EngineError;

/// Checking and decoding a larger block takes too long for a read that must not wait.
const QUICK_BYTES_MAX: u32 = 128 << 10;

/// What a read does about a block that is not in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Disk {
    Wait,
    /// The read is postponed.
    Avoid,
}

pub(super) struct TableFile {
    /// The file stays as long as this does.
    pub(super) table: Table,
    pub(super) id: GlobalTableId,
    /// The tree closes a file there when it deletes it.
    pub(super) open: Arc<DescriptorTable>,
}

impl TableFile {
    /// None if that needs the disk, which is to be avoided.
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

    pub(super) fn read_waiting(&self, at: BlockHandle, of_type: BlockType) -> Result<Block, EngineError> {
        let file = match self.open.access_for_table(&self.id) {
            Some(file) => file,
            None => {
                let file = Arc::new(File::open(&*self.table.path).map_err(|error| self.failed(error))?);
                self.open.insert_for_table(self.id, Arc::clone(&file));
                file
            }
        };
        let block =
            Block::from_file(&file, at, self.compression(of_type)).map_err(|error| self.failed(error))?;
        if block.header.block_type != of_type {
            return Err(self.failed(format_args!("damaged at byte {}", *at.offset())));
        }
        Ok(block)
    }

    /// Leaves it to the read that waits to open the file, and to report damage.
    fn read_at_once(&self, at: BlockHandle, of_type: BlockType) -> Option<Block> {
        let file = self
            .open
            .access_for_table(&self.id)
            .filter(|_| at.size() <= QUICK_BYTES_MAX)?;
        let bytes = read_if_cached(&file, *at.offset(), at.size() as usize)?;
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
