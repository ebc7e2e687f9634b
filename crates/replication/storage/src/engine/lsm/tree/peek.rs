//! Looks up several keys in the on-disk tables together, as a [group](crate::engine::lsm::group), so that their CPU cache
//! misses overlap. It uses only blocks that are in memory.
//!
//! A new key must be rejected by a Bloom filter of every sorted run of tables, and during a bulk load there are twenty runs.
//! So the filters are probed for the whole group, and only the few keys that pass are looked up one by one.

use bytes::Bytes;

use super::Tables;
use super::file::Disk;
use super::filter::{Filter, QUICK_PROBES, probes};
use super::rows::hash;
use super::run::Run;
use crate::engine::lsm::group::{GROUP_KEYS, Subset};
use crate::engine::lsm::large_values::MARKER;

/// The first probes of each key in a group.
type Probes = [[u64; QUICK_PROBES]; GROUP_KEYS];

impl Tables {
    /// Passes the keys in `wanted` to `seen`, with `None` if they have no value. Skips separated values, and gives up
    /// at the first block that is not in memory.
    pub(in super::super) fn peek(
        &self,
        keys: &[&[u8]],
        mut wanted: Subset,
        mut seen: impl FnMut(usize, Option<&[u8]>),
    ) {
        let mut first_probes: Probes = [[0; QUICK_PROBES]; GROUP_KEYS];
        for at in wanted {
            for (place, probe) in first_probes[at].iter_mut().zip(probes(hash(keys[at]))) {
                *place = probe;
            }
        }
        let copy = |value: Option<&[u8]>| value.map(Bytes::copy_from_slice);
        for run in &self.runs {
            for at in candidates(run, keys, &first_probes, wanted) {
                let key = keys[at];
                let Some(table) = run.table_of(key) else { continue };
                // An error is left to the read that follows, which meets it too.
                let Ok(found) = table.get(key, hash(key), Disk::Avoid, copy) else {
                    return;
                };
                if let Some(row) = found {
                    wanted.remove(at);
                    if row.as_deref() != Some(MARKER) {
                        seen(at, row.as_deref());
                    }
                }
            }
        }
        wanted.for_each(|at| seen(at, None));
    }

    /// Starts to load the block that probably has a key. Returns false if it could not tell which one that is.
    pub(in super::super) fn prefetch(&self, key: &[u8], disk: Disk) -> bool {
        let (hash, mut is_sure) = (hash(key), true);
        for table in self.runs.iter().filter_map(|run| run.table_of(key)) {
            match table.prefetch(key, hash, disk) {
                Ok(true) => break,
                Ok(false) => {}
                Err(_) => is_sure = false,
            }
        }
        is_sure
    }
}

/// The keys in `wanted` that the cached filters of a run do not reject.
fn candidates(run: &Run, keys: &[&[u8]], probes: &Probes, wanted: Subset) -> Subset {
    // A flush writes one table with one filter, which needs no search and only one lock.
    if let [table] = &run.tables[..]
        && table.filter.len() == 1
    {
        let filter = table.filter.lock(0);
        return sift(probes, wanted, |_| filter.as_ref());
    }
    let mut filters = [const { None }; GROUP_KEYS];
    let in_range = wanted.those(|at| {
        let Some(table) = run.table_of(keys[at]) else {
            return false;
        };
        let part = table.filter.last_keys.seek(keys[at]);
        filters[at] = part.map(|part| table.filter.lock(part));
        true
    });
    sift(probes, in_range, |at| filters[at].as_deref()?.as_ref())
}

/// The keys that pass the first probes of their filter, or have none.
#[inline(always)]
fn sift<'a>(probes: &Probes, keys: Subset, filter_of: impl Fn(usize) -> Option<&'a Filter>) -> Subset {
    (0..QUICK_PROBES).fold(keys, |left, nth| {
        left.those(|at| filter_of(at).is_none_or(|filter| filter.passes(nth, probes[at][nth])))
    })
}
