//! Updates a shard's stored counts of keys, which answer DBSIZE, after a batch of writes and in a split or
//! merge. Commands do not maintain the counts. `settle` compares each changed *row* (key-value pair of the
//! engine) with its old value *beneath* the transaction. Keys are counted in total and by *bucket*: a slot in
//! database 0, a range of hashes in the others. A bitmap, stored in *pages*, says which buckets have keys.
//! `Progress` says how far the initial count has got. A *mark*, or watermark, is where the live entries of an
//! expiry index begin. A *space* is a prefix of a shard's rows.

use std::ops::Range;
use std::vec;

use quorate_storage::engine::{EngineError, View};

use super::buckets::{PAGE_BUCKETS, Page, place_of};
use super::rows::{Change, Count, Progress, row_of, sum, total_row, write};
use super::watermark::Index;
use crate::layout::value::is_lasting_string;
use crate::layout::{COUNT, DATA, EXPIRY, HEADER_BYTES, Location, Space, Spaces, unsharded};
use crate::txn::Txn;

/// For fewer rows than this, single lookups are faster than a batched peek.
const PEEKED_MIN: usize = 4;

/// Updates a shard's counts for the changes in `txn`. Call it once, after the last log entry of the
/// transaction.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data. The transaction is then unchanged.
pub fn settle(txn: &mut Txn<'_>, spaces: Spaces) -> Result<(), EngineError> {
    let rows = new_counts(txn, spaces)?;
    write(txn, rows);
    Ok(())
}

fn new_counts(txn: &Txn<'_>, spaces: Spaces) -> Result<Vec<Change>, EngineError> {
    let (beneath, changes) = txn.as_layer();
    // Reading through the transaction would make it index its changes, which plain SETs should not pay for.
    let mut counts = beneath;
    let (mut differences, mut may_move_marks) = (Vec::new(), false);
    // Keys in another space were flushed by a later entry.
    let is_key = |row: &[u8]| {
        row[0] == DATA && row[1..HEADER_BYTES] == spaces.data.0.to_be_bytes() || row[0] == unsharded::KEY
    };
    let rows = changes.iter().map(|(row, _)| &row[..]);
    let is_unread = |row: &[u8]| is_key(row) && txn.preloaded(row).is_none();
    let mut known = peek_counts(beneath, rows, is_unread, |value| {
        is_lasting_string(value).then_some(Count::LASTING)
    });
    for (row, value) in changes {
        if is_key(row) {
            let old = match txn.preloaded(row) {
                Some(old) => Count::of_row(old.as_ref())?,
                None => match known.next().flatten() {
                    Some(old) => old,
                    None => Count::of_row(beneath.get(row)?.as_ref())?,
                },
            };
            let difference = Count::of_row(value.as_ref())? - old;
            // A change that makes no difference may undo an earlier one.
            if difference != Count::ZERO || !differences.is_empty() {
                differences.push((&row[..], difference));
            }
        } else if matches!(row[0], COUNT | EXPIRY | unsharded::COUNT | unsharded::EXPIRY) {
            may_move_marks = true;
            if row[0] == unsharded::COUNT {
                counts = txn;
            }
        }
    }
    let mut rows = Vec::new();
    if differences.is_empty() && !may_move_marks {
        return Ok(rows);
    }
    let progress = Progress::load(counts, spaces.sessions)?;
    if may_move_marks && let Progress::Complete(slots) = &progress {
        for index in [Index::Sharded(spaces.data), Index::Unsharded(spaces.sessions)] {
            rows.extend(index.settle(txn, slots)?);
        }
    }
    // The last change of a key wins.
    differences.reverse();
    differences.sort_by_key(|(row, _)| *row);
    differences.dedup_by_key(|(row, _)| *row);
    differences.retain(|(row, difference)| *difference != Count::ZERO && progress.covers(row));
    add(counts, &progress, &differences, &mut rows)?;
    Ok(rows)
}

/// The count of each wanted row, as far as the engine and `decode` can tell cheaply. A missing row counts as zero.
/// For few rows the result is empty.
fn peek_counts<'a>(
    view: &dyn View,
    rows: impl ExactSizeIterator<Item = &'a [u8]>,
    is_wanted: impl Fn(&[u8]) -> bool,
    decode: impl Fn(&[u8]) -> Option<Count>,
) -> vec::IntoIter<Option<Count>> {
    let mut known = Vec::new();
    if rows.len() >= PEEKED_MIN {
        let mut wanted = Vec::with_capacity(rows.len());
        wanted.extend(rows.filter(|row| is_wanted(row)));
        if wanted.len() >= PEEKED_MIN {
            known.resize(wanted.len(), None);
            view.peek(&wanted, &mut |at, value| {
                known[at] = value.map_or(Some(Count::ZERO), &decode);
            });
        }
    }
    known.into_iter()
}

/// Appends to `rows` the new bucket counts, bitmap pages and totals that result from these per-key
/// differences. The keys' rows must ascend.
pub(super) fn add(
    view: &dyn View,
    progress: &Progress,
    keys: &[(impl AsRef<[u8]>, Count)],
    rows: &mut Vec<Change>,
) -> Result<(), EngineError> {
    let place = |(row, _): &(_, Count)| place_of(AsRef::<[u8]>::as_ref(row));
    let buckets = keys.chunk_by(|one, next| place(one) == place(next));
    let bucket_rows: Vec<_> = buckets
        .map(|keys| place(&keys[0]))
        .map(|(location, bucket)| row_of(location, bucket, &[]))
        .collect();
    let wanted = bucket_rows.iter().map(|row| &row[..]);
    let mut known = peek_counts(view, wanted, |_| true, |value| Count::decode(value).ok());
    let mut bucket_rows = bucket_rows.into_iter();
    for keys in keys.chunk_by(|one, next| place(one).0 == place(next).0) {
        let (location, _) = place(&keys[0]);
        let own = progress.buckets(location);
        for keys in keys.chunk_by(|one, next| place(one).1 / PAGE_BUCKETS == place(next).1 / PAGE_BUCKETS) {
            let mut page: Option<Page> = None;
            let buckets = keys.chunk_by(|one, next| place(one) == place(next));
            for (keys, row) in buckets.zip(&mut bucket_rows) {
                let (_, bucket) = place(&keys[0]);
                let old = match (known.next().flatten(), &page) {
                    (Some(old), _) => old,
                    // Avoid looking up a missing row, which searches all tables of the engine.
                    (None, Some(page)) if !page.has(bucket) => Count::ZERO,
                    (None, _) => Count::load(view, &row)?,
                };
                let new = plus(old, keys);
                rows.push((row, new.encode()));
                if let Some(own) = &own
                    && (old.keys == 0) != (new.keys == 0)
                {
                    match &mut page {
                        Some(page) => page.flip(bucket),
                        None => page
                            .insert(Page::load(view, location, own.start, bucket)?)
                            .flip(bucket),
                    }
                }
            }
            rows.extend(page.and_then(Page::into_change));
        }
        if let Some(own) = own {
            let row = total_row(location, &own);
            let total = plus(Count::load(view, &row)?, keys);
            rows.push((row, total.encode()));
        }
    }
    Ok(())
}

fn plus<Row>(mut count: Count, keys: &[(Row, Count)]) -> Count {
    keys.iter().for_each(|(_, difference)| count += *difference);
    count
}

/// Records that the counts are complete in the new shard to which a database has moved. [`settle`] has kept
/// them while its keys were copied there.
pub(crate) fn dedicate(txn: &mut Txn<'_>, child: Space, slots: Range<u16>) {
    Progress::Complete(slots).save(txn, child);
}

/// Hands the slots from `border` on to a new shard, whose session space (the row prefix that a flush keeps) is `child`.
/// The per-slot counts stay in place.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn split(txn: &mut Txn<'_>, parent: Spaces, child: Space, border: u16) -> Result<(), EngineError> {
    let progress = Progress::load(txn, parent.sessions)?;
    let Progress::Complete(slots) = progress else {
        progress.save(txn, child);
        return Ok(());
    };
    let location = Location::Sharded(parent.data);
    let given = sum(txn, parent.data, border..slots.end)?;
    let kept = Count::load(txn, &total_row(location, &slots))? - given;
    // The watermark may point at an entry of the child. The next sweep sets it again.
    txn.delete(Index::of(location).mark_row(&slots));
    let mut lower = Page::load(txn, location, slots.start, border)?;
    let mut upper = Page::load(txn, location, border, border)?;
    for slot in border..border.next_multiple_of(PAGE_BUCKETS) {
        if lower.has(slot) {
            lower.flip(slot);
            upper.flip(slot);
        }
    }
    write(txn, [lower, upper].into_iter().filter_map(Page::into_change));
    for (space, slots, total) in [
        (parent.sessions, slots.start..border, kept),
        (child, border..slots.end, given),
    ] {
        total.save(txn, total_row(location, &slots));
        Progress::Complete(slots).save(txn, space);
    }
    Ok(())
}

/// The inverse of [`split`]: gives the shard with the slots `left` those of its neighbor too. The keys of both are
/// completely counted, and their rows are in the data space of `spaces`.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn merge(
    txn: &mut Txn<'_>,
    spaces: Spaces,
    left: &Range<u16>,
    right: &Range<u16>,
) -> Result<(), EngineError> {
    let (location, border) = (Location::Sharded(spaces.data), right.start);
    let mut total = Count::ZERO;
    for slots in [left, right] {
        total += Count::load(txn, &total_row(location, slots))?;
        // The other shard may have an earlier deadline. The next sweep sets the watermark again.
        txn.delete(Index::of(location).mark_row(slots));
    }
    total.save(txn, total_row(location, left));
    txn.delete(total_row(location, right));

    let mut lower = Page::load(txn, location, left.start, border)?;
    let mut upper = Page::load(txn, location, border, border)?;
    for slot in border..border.next_multiple_of(PAGE_BUCKETS) {
        if upper.has(slot) {
            upper.flip(slot);
            lower.flip(slot);
        }
    }
    write(txn, [lower, upper].into_iter().filter_map(Page::into_change));
    Progress::Complete(left.start..right.end).save(txn, spaces.sessions);
    Ok(())
}
