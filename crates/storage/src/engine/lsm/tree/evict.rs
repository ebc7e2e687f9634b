//! Takes the blocks of a table that is gone out of the cache.
//!
//! The tree leaves them there until other blocks push them out, which never happens to an emptied store. Its cache has no
//! call to remove one, but it answers a block that is too large for it by dropping what it has in that place.

use std::fs::File;

use lsm_tree::table::Block;
use lsm_tree::table::block::{BlockType, Header};
use lsm_tree::{Checksum, GlobalTableId, Slice, Table};

use super::sample::index_at;

pub(super) fn evict(table: &Table, id: GlobalTableId) -> lsm_tree::Result<()> {
    // No block can claim to be too large for such a cache.
    if table.cache.capacity() >= u64::from(u32::MAX) {
        return Ok(());
    }
    let too_large = Block {
        header: Header {
            block_type: BlockType::Data,
            checksum: Checksum::from_raw(0),
            data_length: 0,
            uncompressed_length: u32::MAX,
        },
        data: Slice::empty(),
    };
    let file = File::open(&*table.path)?;
    let regions = &table.regions;
    // Each with the levels of index that it has: a partitioned one has an index of its parts.
    let mut blocks = vec![(regions.tli, 1 + u8::from(regions.index.is_some()))];
    let whole_filter = regions.filter.map(|filter| (filter, 0));
    blocks.extend(regions.filter_tli.map(|parts| (parts, 1)).or(whole_filter));
    while let Some((handle, levels)) = blocks.pop() {
        table.cache.insert_block(id, handle.offset(), too_large.clone());
        if levels > 0 {
            let below = index_at(table, &file, handle)?.into_iter();
            blocks.extend(below.map(|block| (block.into_inner(), levels - 1)));
        }
    }
    Ok(())
}
