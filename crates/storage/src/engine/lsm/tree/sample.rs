//! Estimates how much of the tables is alive, by a sample.
//!
//! The sample is the last keys of blocks that lie at even distances in the files. The larger an item is, the likelier it
//! ends a block, and the likelier that block is met. So the sample goes by bytes, however much values differ in size.

use std::fs::File;

use lsm_tree::table::filter::standard_bloom::Builder;
use lsm_tree::table::{Block, BlockHandle, IndexBlock, KeyedBlockHandle};
use lsm_tree::{SeqNo, Table};

/// Points of the sample. If a 64th is dead, 16 of them meet it.
const POINTS: u64 = 1024;
/// A larger block ends with a value, and need not be read to see that.
const DELETE_ENDS_MAX: u32 = 128 << 10;

/// The bytes that would be left of these tables, which come newest first, if all were merged.
pub(super) fn alive_bytes(tables: &[Table]) -> lsm_tree::Result<u64> {
    let bytes: u64 = tables.iter().map(|table| table.metadata.file_size).sum();
    let distance = bytes.div_ceil(POINTS).max(1);
    let points_before = |offset: u64| (offset + distance / 2) / distance;
    let points = |start: u64, len: u64| points_before(start + len) - points_before(start);
    let (mut start, mut met, mut alive) = (0, 0, 0);
    for (nth, table) in tables.iter().enumerate() {
        if points(start, table.metadata.file_size) > 0 {
            for block in data_blocks(table)? {
                let points = points(start + *block.offset(), block.size().into());
                met += points;
                if points > 0 && ends_alive(&block, table, &tables[..nth])? {
                    alive += points;
                }
            }
        }
        start += table.metadata.file_size;
    }
    // Points in indexes and filters do not count.
    Ok((bytes * alive).checked_div(met).unwrap_or(bytes))
}

/// Whether the last item of a block is a value that none of the newer tables hides.
fn ends_alive(block: &KeyedBlockHandle, table: &Table, newer: &[Table]) -> lsm_tree::Result<bool> {
    let key = block.end_key();
    let hash = Builder::get_hash(key);
    for newer in newer {
        if newer.metadata.key_range.contains_key(key) && newer.get(key, SeqNo::MAX, hash)?.is_some() {
            return Ok(false);
        }
    }
    if table.metadata.tombstone_count == 0 || block.size() > DELETE_ENDS_MAX {
        return Ok(true);
    }
    let own = table.get(key, SeqNo::MAX, hash)?;
    Ok(own.is_some_and(|item| !item.is_tombstone()))
}

/// Reads them from the table's index, past the cache.
fn data_blocks(table: &Table) -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
    let file = File::open(&*table.path)?;
    let top = index_at(table, &file, table.regions.tli)?;
    if table.regions.index.is_none() {
        return Ok(top);
    }
    let mut blocks = Vec::new();
    for part in top {
        blocks.extend(index_at(table, &file, part.into_inner())?);
    }
    Ok(blocks)
}

/// The blocks that a block of an index lists.
pub(super) fn index_at(
    table: &Table,
    file: &File,
    at: BlockHandle,
) -> lsm_tree::Result<Vec<KeyedBlockHandle>> {
    let index = IndexBlock::new(Block::from_file(
        file,
        at,
        table.metadata.index_block_compression,
    )?);
    let blocks = index.iter().map(|item| {
        // Indexes are written with whole keys.
        let key = index.as_slice()[item.end_key.0..item.end_key.1].into();
        KeyedBlockHandle::new(key, item.seqno, BlockHandle::new(item.offset, item.size))
    });
    Ok(blocks.collect())
}
