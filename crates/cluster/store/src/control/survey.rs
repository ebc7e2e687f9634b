//! Measures the sizes of the shards that this store leads, by scanning one shard at a time, one slice per tick. Between
//! two counts, the size is estimated by adding the bytes written since. Sizes are used only for scheduling and
//! monitoring.

use quorate_model_common::Space;
use quorate_storage::ShardId;
use quorate_storage::engine::View;

use crate::error::StoreError;
use crate::host::Host;
use crate::model::data_ranges;
use crate::pending::search::Search;
use crate::replica::Replica;
use crate::shards::Shards;

/// The most pairs and bytes that one tick counts, small enough not to delay requests.
const SLICE_PAIRS: usize = 256;
const SLICE_BYTES: u64 = 128 << 10;
/// A shard is counted again once this many bytes were written to it, or half of its size if that is more.
const WRITTEN_MIN: u64 = 1 << 20;
/// Ticks between two searches for a shard to count.
const SEARCH_TICKS: u64 = 4;

/// Identifies the data that a count refers to. A split or a flush changes it, which invalidates the count.
fn data_version(replica: &Replica) -> (u64, Space) {
    (replica.descriptor().epoch.version, replica.descriptor().space)
}

/// A count under way.
#[derive(Debug)]
struct Count {
    shard: ShardId,
    of: (u64, Space),
    /// The ranges of the engine that are left to count, the current one last.
    parts: Vec<(Vec<u8>, Vec<u8>)>,
    /// The next slice begins after this engine key.
    after: Option<Vec<u8>>,
    bytes: u64,
    /// The shard's counter of written bytes when the count began. The scan already includes those bytes.
    written: u64,
    /// The scan of one slice. Yields its size, and its last key unless it reached the end of the range.
    search: Search<(u64, Option<Vec<u8>>)>,
}

/// The current count, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Survey(Option<Count>);

impl Survey {
    /// Counts the next slice.
    pub(crate) fn tick(&mut self, host: &mut Host, shards: &mut Shards) -> Result<(), StoreError> {
        let Some(mut count) = self.0.take() else {
            if host.ticks().is_multiple_of(SEARCH_TICKS) {
                self.0 = next_count(shards, host.ticks() / SEARCH_TICKS);
            }
            return Ok(());
        };
        let Some(at) = shards.find(count.shard) else {
            return Ok(());
        };
        let replica = &shards[at];
        if !replica.serves() || data_version(replica) != count.of {
            return Ok(());
        }
        let Some(part) = count.parts.last() else {
            return Ok(());
        };
        let (mut start, end) = part.clone();
        if let Some(after) = &count.after {
            start.clone_from(after);
            start.push(0); // the smallest key after it
        }
        let slice = count.search.run(host, move |rows| {
            let mut bytes = 0;
            for (pairs, pair) in (1..).zip(rows.scan(&start, &end)) {
                let (key, value) = pair?;
                bytes += (key.len() + value.len()) as u64;
                if pairs >= SLICE_PAIRS || bytes >= SLICE_BYTES {
                    return Ok((bytes, Some(key.to_vec())));
                }
            }
            Ok((bytes, None))
        })?;
        if let Some((bytes, after)) = slice {
            count.parts.pop_if(|_| after.is_none());
            (count.bytes, count.after) = (count.bytes + bytes, after);
        }
        if !count.parts.is_empty() {
            self.0 = Some(count);
            return Ok(());
        }
        shards[at].size.note_count(count.bytes, count.of, count.written);
        shards.note_unreported(count.shard);
        Ok(())
    }
}

/// Starts a count of the most written shard among those whose size is unknown or outdated.
fn next_count(shards: &Shards, step: u64) -> Option<Count> {
    let outdated = |replica: &&Replica| match replica.size.counted() {
        Some((bytes, of)) if of == data_version(replica) => {
            replica.size.written() > WRITTEN_MIN.max(bytes / 2)
        }
        _ => true,
    };
    let led = shards
        .awake()
        .chain(shards.visit_hibernating(step))
        .filter(|replica| replica.serves());
    let replica = led
        .filter(outdated)
        .max_by_key(|replica| replica.size.written())?;
    Some(Count {
        shard: replica.descriptor().shard,
        of: data_version(replica),
        parts: data_ranges(replica.descriptor()),
        after: None,
        bytes: 0,
        search: Search::default(),
        written: replica.size.written(),
    })
}
