//! The options of XADD and XTRIM, and which entries they remove.

use quorate_storage::engine::EngineError;

use super::ids;
use super::references::{References, groups};
use crate::collections::stream::{Id, Stream};
use crate::commands::{Args, Failure, Words};
use crate::keys::Keys;
use crate::txn::Order;

/// With `~`, entries are removed in blocks of this many entries, or of about this many bytes if that is less.
/// These are the sizes of Redis's stream nodes.
const BLOCK_ENTRIES: u64 = 100;
const BLOCK_BYTES: u64 = 4096;
/// The most that `~` removes without a LIMIT.
const LIMIT: u64 = 100 * BLOCK_ENTRIES;
/// The most entries that are compared with the groups' pending entries at once.
const EXAMINED_MAX: u64 = 4096;

#[derive(Clone, Copy)]
enum Keep {
    Newest(u64),
    From(Id),
}

/// `[MAXLEN | MINID [= | ~] threshold] [LIMIT count] [KEEPREF | DELREF | ACKED]`
#[derive(Default)]
pub(super) struct Trim {
    keep: Option<Keep>,
    /// Whether the threshold has `~`.
    is_rough: bool,
    /// 0 is no limit.
    limit: Option<u64>,
    references: Option<References>,
}

/// The position of the first argument of XADD or XTRIM that is neither an option of Redis 7.0 nor one of `more`.
fn end_of_options(args: &dyn Words, more: &[&str]) -> usize {
    let is_one = |at, options: &[&str]| options.iter().any(|option| args.is(at, option));
    let mut at = 2;
    loop {
        if is_one(at, &["maxlen", "minid", "limit"]) {
            at += 2 + usize::from(is_one(at + 1, &["~", "="]));
        } else if args.is(at, "nomkstream") || is_one(at, more) {
            at += 1;
        } else {
            return at;
        }
    }
}

/// Whether XADD or XTRIM has one of the [`References`] options. After the id, such a word is data.
pub(super) fn has_references(args: &dyn Words) -> bool {
    let at = end_of_options(args, &[]);
    at < args.count() && References::parse(args.word(at)).is_some()
}

/// Whether XADD has IDMP or IDMPAUTO.
pub(super) fn has_producer(args: &dyn Words) -> bool {
    let at = end_of_options(args, &["keepref", "delref", "acked"]);
    args.is(at, "idmp") || args.is(at, "idmpauto")
}

impl Trim {
    /// Parses the option at a position. Returns how many arguments it has; 0 if it is not a trim option.
    pub(super) fn take_option(
        &mut self,
        keys: &Keys<'_, '_>,
        args: &Args<'_>,
        at: usize,
    ) -> Result<usize, Failure> {
        let count = |at, otherwise| u64::try_from(args.int(at)?).map_err(|_| Failure::new(otherwise));
        let by_length = args.is(at, "maxlen");
        if keys.is_corrected()
            && self.references.is_none()
            && let Some(named) = References::parse(args.get(at)?)
        {
            self.references = Some(named);
            return Ok(1);
        }
        if at + 1 == args.len() {
            return Ok(0);
        }
        if args.is(at, "limit") {
            self.limit = Some(count(at + 1, "ERR The LIMIT argument must be >= 0.")?);
            return Ok(2);
        }
        if !by_length && !args.is(at, "minid") {
            return Ok(0);
        }
        if self.keep.is_some() {
            return Err(Failure::new(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        let has_sign = at + 2 < args.len() && (args.is(at + 1, "~") || args.is(at + 1, "="));
        self.is_rough = has_sign && args.is(at + 1, "~");
        let threshold = at + 1 + usize::from(has_sign);
        self.keep = Some(if by_length {
            Keep::Newest(count(threshold, "ERR The MAXLEN argument must be >= 0.")?)
        } else {
            Keep::From(ids::exact(args.get(threshold)?)?)
        });
        Ok(threshold + 1 - at)
    }

    /// Checks that the options are compatible.
    pub(super) fn check(&self, needs_threshold: bool) -> Result<(), Failure> {
        Err(Failure::new(match (self.keep, self.limit) {
            (None, Some(1..)) => {
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy"
            }
            (None, _) if needs_threshold => "ERR syntax error, XTRIM must be called with a trimming strategy",
            (_, Some(_)) if !self.is_rough => {
                "ERR syntax error, LIMIT cannot be used without the special ~ option"
            }
            _ => return Ok(()),
        }))
    }

    /// Removes the oldest entries. Returns how many they were.
    pub(super) fn apply(&self, keys: &mut Keys<'_, '_>, stream: &mut Stream) -> Result<u64, EngineError> {
        let (start, held) = (keys.txn.mark(), keys.txn.set_holds_reads(false));
        let count = self.remove(keys, stream)?;
        keys.txn.set_holds_reads(held);
        // Removed entries do not count against the write's limit on work, since each is removed only once. A trim
        // that removes nothing could be repeated at will, so it does count.
        if count > 0 {
            keys.txn.waive(start);
        }
        Ok(count)
    }

    fn remove(&self, keys: &mut Keys<'_, '_>, stream: &mut Stream) -> Result<u64, EngineError> {
        let length = stream.entries.len();
        let limit = match self.limit.unwrap_or(LIMIT) {
            limit @ 1.. if self.is_rough => limit,
            _ => u64::MAX,
        };
        if let Some((keep, references)) = self.keep.zip(self.references)
            && references != References::Keep
        {
            return remove_oldest(keys, stream, keep, references, limit).map(|trimmed| trimmed.count);
        }
        let mut count = match self.keep {
            None => 0,
            Some(Keep::Newest(kept)) => length.saturating_sub(kept).min(limit),
            Some(Keep::From(id)) => stream.count_before(keys, id, limit)?,
        };
        // The last block need not be full.
        if self.is_rough && count < length {
            count -= count % (BLOCK_BYTES / stream.entries.bytes_each().max(1)).clamp(1, BLOCK_ENTRIES);
        }
        if count > 0 {
            stream.trim(keys, count)?;
        }
        Ok(count)
    }
}

/// Replays an exact `MAXLEN kept ACKED` from an append-only file. Returns whether Redis may have removed
/// less.
///
/// Redis stops at the end of the first node that has more entries than it has to remove, even if it had to
/// skip some. Where nodes end depends on settings that no file records, but Redis always examines at least
/// one entry more than the excess.
pub(super) fn replay_acknowledged(
    keys: &mut Keys<'_, '_>,
    stream: &mut Stream,
    kept: u64,
) -> Result<bool, EngineError> {
    let excess = stream.entries.len().saturating_sub(kept);
    let trimmed = remove_oldest(
        keys,
        stream,
        Keep::Newest(kept),
        References::Acknowledged,
        u64::MAX,
    )?;
    Ok(trimmed.reach > excess + 1)
}

struct Trimmed {
    count: u64,
    /// The position of the last entry that was removed, from 1.
    reach: u64,
}

/// Removes up to `limit` of the oldest entries, skipping those that a group still needs.
fn remove_oldest(
    keys: &mut Keys<'_, '_>,
    stream: &mut Stream,
    keep: Keep,
    references: References,
    limit: u64,
) -> Result<Trimmed, EngineError> {
    let (kept, last) = match keep {
        Keep::Newest(kept) => (kept, Id::MAX),
        Keep::From(id) => (0, id.previous().unwrap_or(Id::ZERO)),
    };
    // ACKED is checked here for many entries at once, so their removal need not look at the groups again.
    let (groups, references) = match references {
        References::Acknowledged => (groups(keys, stream)?, References::Keep),
        _ => (Vec::new(), references),
    };
    let last = groups.iter().fold(last, |last, group| last.min(group.last_id));
    let wanted = stream.entries.len().saturating_sub(kept).min(limit);
    let (history, mut from, mut count) = (stream.history, Some(Id::ZERO), 0);
    let (mut seen, mut reach) = (0, 0);
    while let Some(first) = from.filter(|first| *first <= last && count < wanted) {
        // The steps double while entries are skipped, as they are behind a consumer that acknowledges nothing.
        let step = (wanted - count).max(seen - count).min(EXAMINED_MAX);
        let entries = stream
            .range(keys, first..=last, Order::Ascending)
            .take(step as usize);
        let ids: Vec<Id> = entries
            .map(|entry| entry.map(|(id, _)| id))
            .collect::<Result<_, _>>()?;
        let mut removable = ids.clone();
        for group in &groups {
            removable = stream.not_pending(keys, group, &removable)?;
        }
        for id in removable.into_iter().take((wanted - count) as usize) {
            references.remove(keys, stream, id)?;
            (count, reach) = (count + 1, seen + ids.partition_point(|other| *other <= id) as u64);
        }
        seen += ids.len() as u64;
        from = ids.last().and_then(|id| id.next());
    }
    // Trimmed entries do not count as deleted.
    stream.history = history;
    Ok(Trimmed { count, reach })
}
