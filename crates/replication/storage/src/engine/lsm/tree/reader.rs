//! Point lookups in one on-disk table (SSTable) of the LSM tree: Bloom filter, then index, then data block. `Blocks` is
//! a list of blocks with their last keys, each loaded through the block cache. `Disk` says whether that may wait for
//! the disk.

use std::sync::Arc;

use lsm_tree::Table;
use lsm_tree::table::BlockHandle;
use lsm_tree::table::block::BlockType;

use super::blocks::{Blocks, Cached};
use super::cache::Cache;
use super::file::{Disk, TableFile};
use super::filter::{Filter, QUICK_PROBES};
use super::rows::Rows;
use crate::engine::EngineError;

/// One partition of a table's index.
pub(super) type Part = Arc<Blocks<Rows>>;

/// Reads one table. In the lower levels its filter and index are partitioned; elsewhere each counts as a single
/// partition.
pub(super) struct Reader {
    pub(super) filter: Arc<Blocks<Filter>>,
    pub(super) index: Arc<Blocks<Part>>,
    pub(super) file: TableFile,
}

impl Reader {
    pub(super) fn open(file: TableFile, cache: &Arc<Cache>) -> Result<Self, EngineError> {
        let regions = file.table.regions;
        Ok(Self {
            filter: parts(&file, regions.filter_tli, regions.filter, cache)?,
            index: parts(
                &file,
                regions.index.and(Some(regions.tli)),
                Some(regions.tli),
                cache,
            )?,
            file,
        })
    }

    pub(super) fn table(&self) -> &Table {
        &self.file.table
    }

    pub(super) fn first_key(&self) -> &[u8] {
        self.table().metadata.key_range.min()
    }

    pub(super) fn last_key(&self) -> &[u8] {
        self.table().metadata.key_range.max()
    }

    /// Loads the filter and index into the cache. Errors are left for a later read to report.
    pub(super) fn preload(&self) {
        let _ = self
            .filter
            .preload(&self.file)
            .and_then(|()| self.index.preload(&self.file));
    }

    /// Like [`Self::get`], but skips the filter. Returns `None` unless the key's block is cached.
    fn get_cached<T>(&self, key: &[u8], hash: u64, take: impl Fn(Option<&[u8]>) -> T) -> Option<Option<T>> {
        self.index.cached(self.index.last_keys.seek(key)?, |part| {
            part.cached(part.last_keys.seek(key)?, |rows| rows.get(key, hash).map(take))
        })?
    }

    /// Starts to load the block that would have a key, unless it is cached. Returns whether the table may have the key.
    ///
    /// Fails if `disk` forbids waiting for a part of the filter or the index. It has then started to load those.
    pub(super) fn prefetch(&self, key: &[u8], hash: u64, disk: Disk) -> Result<bool, EngineError> {
        let Some(in_index) = self.index.last_keys.seek(key).filter(|_| key >= self.first_key()) else {
            return Ok(false);
        };
        if let Some(at) = self.filter.last_keys.seek(key) {
            let passes = self
                .filter
                .with(at, &self.file, disk, |filter| filter.may_have(hash, usize::MAX));
            if !passes.inspect_err(|_| {
                self.filter.begin_load(at, &self.file);
                self.index.begin_load(in_index, &self.file);
            })? {
                return Ok(false);
            }
        }
        let begun = self.index.with(in_index, &self.file, disk, |part| {
            let at = part.last_keys.seek(key);
            at.inspect(|at| part.begin_load(*at, &self.file)).is_some()
        });
        begun.inspect_err(|_| self.index.begin_load(in_index, &self.file))
    }

    /// If the table has the key, applies `take` to its value, which is `None` for a tombstone.
    pub(super) fn get<T>(
        &self,
        key: &[u8],
        hash: u64,
        disk: Disk,
        take: impl Fn(Option<&[u8]>) -> T,
    ) -> Result<Option<T>, EngineError> {
        if key < self.first_key() {
            return Ok(None);
        }
        if let Some(at) = self.filter.last_keys.seek(key) {
            // After the filter's first few probes, a cached data block answers sooner than the remaining probes would.
            let answer = self.filter.with(at, &self.file, disk, |filter| {
                if !filter.may_have(hash, QUICK_PROBES) {
                    return Some(None);
                }
                let cached = self.get_cached(key, hash, &take);
                cached.or_else(|| (!filter.may_have(hash, usize::MAX)).then_some(None))
            })?;
            if let Some(found) = answer {
                return Ok(found);
            }
        }
        let Some(at) = self.index.last_keys.seek(key) else {
            return Ok(None);
        };
        self.index
            .with(at, &self.file, disk, |part| match part.last_keys.seek(key) {
                Some(at) => part.with(at, &self.file, disk, |rows| rows.get(key, hash).map(&take)),
                None => Ok(None),
            })?
    }
}

/// The partitions that the top-level index `list` names, or else the single block `whole`.
fn parts<T: Cached>(
    file: &TableFile,
    list: Option<BlockHandle>,
    whole: Option<BlockHandle>,
    cache: &Arc<Cache>,
) -> Result<Arc<Blocks<T>>, EngineError> {
    if let Some(list) = list {
        return Ok(Cached::decode(
            file.read_waiting(list, BlockType::Index)?,
            b"",
            cache,
        ));
    }
    let whole = whole.map(|whole| (&file.table.metadata.key_range.max()[..], whole));
    Ok(Blocks::new(whole.as_slice(), b"", cache))
}
