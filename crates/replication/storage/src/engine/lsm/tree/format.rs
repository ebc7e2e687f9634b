//! How new tables are laid out.
//!
//! An index has the whole last key of each block, and so does the top level of a partitioned index for each partition.
//! Blocks and partitions have 4 KiB, so with keys of that length both levels repeat all keys. The top level is always in
//! memory, once in the `lsm-tree` crate and once in the table's reader. Tables with long keys therefore get a format of
//! their own, whose index is small enough to be cached and evicted in one piece.

use lsm_tree::config::{
    BlockSizePolicy, BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry,
    PinningPolicy, RestartIntervalPolicy,
};
use lsm_tree::table::Writer;
use lsm_tree::{CompressionType, Config, Table};

/// The size of a usual data block, and of a partition of an index.
const BLOCK_BYTES: u64 = 4 << 10;
/// The top levels of the indexes of shorter keys take less than a hundredth of the data.
const LONG_KEY_BYTES: u64 = 256;
/// Below this size of the cache, compressed tables are partitioned too.
const SMALL_CACHE_BYTES: u64 = 1 << 30;
/// The size of the Bloom filters in each level. Writing a new key looks it up in every run, and one false positive in a
/// cold table sends the whole batch to a background job. Level 0 has many runs and the last level most of the keys, so
/// the rates are one in 100,000, in 15,000 and in 2,000.
const FILTER_BITS_PER_KEY: [f32; 7] = [24.0, 20.0, 20.0, 20.0, 20.0, 20.0, 16.0];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Format {
    Usual,
    /// Large blocks without any compression, not even of common prefixes. The size of a table then limits the number of
    /// its blocks, and so the size of its index.
    LongKeys,
}

impl Format {
    /// The format for a compaction of any of these tables.
    pub(super) fn after<'a>(tables: impl Iterator<Item = &'a Table>, cache_bytes: u64) -> Self {
        match tables.map(top_level_bytes_of_long_keys).sum::<u64>() > cache_bytes / 8 {
            true => Self::LongKeys,
            false => Self::Usual,
        }
    }

    fn block_bytes(self) -> u32 {
        match self {
            Self::Usual => BLOCK_BYTES as u32,
            Self::LongKeys => 64 << 10,
        }
    }

    /// One in this many keys of a block is stored whole.
    fn restart_interval(self) -> u8 {
        match self {
            Self::Usual => 16,
            Self::LongKeys => 1,
        }
    }

    pub(super) fn for_flush(self, writer: Writer) -> Writer {
        writer
            .use_data_block_size(self.block_bytes())
            .use_data_block_restart_interval(self.restart_interval())
            .use_bloom_policy(BloomConstructionPolicy::BitsPerKey(FILTER_BITS_PER_KEY[0]))
    }

    pub(super) fn for_compactions(self, config: &mut Config, may_compress: bool, cache_bytes: u64) {
        use CompressionType::{Lz4, None};
        let is_usual = self == Self::Usual;
        let filter = |bits| FilterPolicyEntry::Bloom(BloomConstructionPolicy::BitsPerKey(bits));
        config.filter_policy = FilterPolicy::new(FILTER_BITS_PER_KEY.map(filter));
        config.data_block_size_policy = BlockSizePolicy::all(self.block_bytes());
        config.data_block_restart_interval_policy = RestartIntervalPolicy::all(self.restart_interval());
        // The first two levels are small, and are rewritten all the time.
        let compression = if may_compress && is_usual { Lz4 } else { None };
        config.data_block_compression_policy = CompressionPolicy::new([None, None, compression]);
        // A compressed table may have a hundred times the keys, and each block of its index has to fit into the cache.
        let is_small = may_compress && cache_bytes < SMALL_CACHE_BYTES;
        let has_parts = PinningPolicy::new([false, false, is_small, true]);
        config.filter_block_partitioning_policy = has_parts.clone();
        config.index_block_partitioning_policy = match self {
            Self::Usual => has_parts,
            Self::LongKeys => PinningPolicy::disabled(),
        };
    }
}

/// What a row adds to an index in the usual format, on average. 0 unless its key is long.
pub(super) fn index_bytes_of_long_key(key_bytes: u64, value_bytes: u64) -> u64 {
    u64::from(key_bytes >= LONG_KEY_BYTES) * key_bytes * (key_bytes + value_bytes).min(BLOCK_BYTES)
        / BLOCK_BYTES
}

/// The size of the top level of a table's index in the usual, partitioned format. 0 unless its keys are long on average.
fn top_level_bytes_of_long_keys(table: &Table) -> u64 {
    let (listed_bytes, counts) = (u64::from(table.regions.tli.size()), &table.metadata);
    let (key_bytes, top_level_bytes) = if table.regions.index.is_some() {
        (listed_bytes / counts.index_block_count.max(1), listed_bytes)
    } else {
        let key_bytes = listed_bytes / counts.data_block_count.max(1);
        let blocks = (counts.file_size / BLOCK_BYTES).min(counts.item_count);
        let blocks = blocks.max(counts.data_block_count);
        let partitions = blocks * key_bytes.min(BLOCK_BYTES) / BLOCK_BYTES;
        (key_bytes, partitions * key_bytes)
    };
    u64::from(key_bytes >= LONG_KEY_BYTES) * top_level_bytes
}
