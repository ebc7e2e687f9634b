//! For `export --follow`: derives the Redis commands that turn one *moment* of a cluster (a consistent snapshot of its keys)
//! into the next. A *row* is a key-value pair of the storage engine; a large Redis value takes many.
//!
//! The commands come from the two states and not from the log, because the entries of scripts and of cross-shard
//! transactions hold rows, and others depend on time and chance. Only the rows that were written in between are read.
//!
//! | file | what it does |
//! | --- | --- |
//! | this one | finds swapped and flushed databases, and the changed keys of the others |
//! | `keys` | decides whether a key is renamed, changed in place, or written whole |
//! | `whole` | writes a whole key |
//! | `string`, `list`, `members`, `stream`, `bloom` | change a value of each type in place |
//! | `indexes` | drops and creates search indexes |
//! | `rows` | finds the rows that differ |
//! | `transaction` | collects the commands |

mod bloom;
mod indexes;
mod keys;
mod list;
mod members;
mod rows;
mod stream;
mod string;
mod transaction;
mod whole;

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use quorate_archive::replay::{Moment, Segment};
use quorate_client::slots::slot_of;
use quorate_model_redis::backup::{KeyPrefix, KeyValue};
use quorate_model_redis::{DATABASES, Stored};
use quorate_storage::engine::EngineError;

use super::share::Share;
use crate::bookkeeping::{EXPORT_MARKER, is_bookkeeping};
use crate::cluster::Shape;
use crate::failure::Failure;
use crate::import::follow::CHECKPOINT;
pub(super) use indexes::IndexChanges;
use keys::KeyWriter;
use transaction::text;
pub(super) use transaction::{Sink, Transaction};
pub(super) use whole::create;

/// Two consecutive moments, of which the target holds the old one.
pub(super) struct Difference<'a> {
    pub(super) old: &'a Moment,
    pub(super) new: &'a Moment,
    pub(super) source: &'a Shape,
    pub(super) share: &'a Share,
    /// The databases that the target may be unable to swap. Their keys are written instead, since a command that fails
    /// would leave the rest of its transaction applied.
    pub(super) unswappable: &'a [u64],
    /// The databases and names of the keys that the target may lack, because their old deadlines have passed.
    pub(super) expired: &'a BTreeSet<(u64, Bytes)>,
    /// `None` if the search indexes need no command, or the target can have none.
    pub(super) indexes: Option<IndexChanges<'a>>,
}

/// Slots that one shard has at the old moment and one at the new, with their old and new prefix.
type Overlap = (Range<u16>, KeyPrefix, KeyPrefix);

impl Difference<'_> {
    pub(super) fn transaction(&self) -> Result<Transaction, Failure> {
        let mut out = Transaction::default();
        // Only Quorate has a database that cannot be swapped.
        out.is_for_quorate = !self.unswappable.is_empty();
        // Guarded keys are read before the transaction, and so under the numbers that their databases have before the swaps.
        let mut origins = Vec::from_iter(0..u64::from(DATABASES));
        let swapped = self.swap_databases(&mut origins, &mut out)?;
        let databases = Vec::from_iter(swapped.into_iter().zip(&self.new.databases).map(|(old, new)| {
            let overlaps = overlaps(old, new);
            (self.is_flush_cheaper(&overlaps, new), overlaps, new)
        }));
        // Quorate drops its indexes at a flush of their database, and Redis may at that of any.
        let fatal = if out.is_for_quorate {
            &databases[..1]
        } else {
            &databases
        };
        let drops_indexes = fatal.iter().any(|(is_flushed, ..)| *is_flushed);
        out.database = self.source.spread;
        self.indexes
            .map_or(Ok(()), |indexes| indexes.remove(drops_indexes, &mut out))?;
        for (database, (is_flushed, overlaps, new)) in (0..).zip(databases) {
            out.database = self.source.shown(database);
            if is_flushed {
                out.push(vec!["FLUSHDB".into(), "ASYNC".into()])?;
                values(self.new, new, self.share).try_for_each(|value| create(&value?, &mut out))?;
            } else {
                self.change_keys(overlaps, origins[out.database as usize], &mut out)?;
            }
        }
        out.database = self.source.spread;
        self.indexes
            .map_or(Ok(()), |indexes| indexes.add(drops_indexes, &mut out))?;
        Ok(out)
    }

    /// Repeats the swaps of databases. Returns which of the old moment's keys each database of the target has afterwards.
    fn swap_databases(&self, origins: &mut [u64], out: &mut Transaction) -> Result<Vec<&[Segment]>, Failure> {
        let mut held = Vec::from_iter(self.old.databases.iter().map(Vec::as_slice));
        let swappable = (1..DATABASES).map(|database| (usize::from(database), self.source.shown(database)));
        let swappable =
            swappable.filter(|(_, shown)| !self.unswappable.contains(shown) && !self.share.is_of_cluster());
        for (at, shown) in swappable.clone() {
            let has_keys = |(other, _): &(usize, u64)| *other != at && held[*other] == self.new.databases[at];
            if let Some((other, other_shown)) = swappable.clone().find(has_keys) {
                // The marker must not move. It is set again at the end of the transaction.
                out.push(vec!["DEL".into(), EXPORT_MARKER.into()])?;
                out.push(vec!["SWAPDB".into(), text(shown), text(other_shown)])?;
                held.swap(at, other);
                origins.swap(shown as usize, other_shown as usize);
            }
        }
        Ok(held)
    }

    /// Whether the shards that have left their prefixes had over twice the keys that the database has now. That tells a flush
    /// from a merge or a move, which keep the keys. Either answer gives a right result.
    fn is_flush_cheaper(&self, overlaps: &[Overlap], new: &[Segment]) -> bool {
        let left = overlaps
            .iter()
            .filter(|(_, old, new)| old != new)
            .map(|(slots, old, _)| old.rows(slots));
        let mut present = all_values(self.new, new);
        left.flat_map(|rows| self.old.view.scan(&rows.start, &rows.end))
            .step_by(2)
            .any(|_| present.next().is_none())
    }

    fn change_keys(&self, overlaps: Vec<Overlap>, origin: u64, out: &mut Transaction) -> Result<(), Failure> {
        let written = self.new.changed.as_ref();
        let mut writer = KeyWriter::new(written, self.expired, origin, out);
        let name = |prefix: KeyPrefix| move |row: &Bytes| prefix.split(row);
        for (slots, from, to) in overlaps {
            for row in rows::candidates(
                (&*self.old.view, &from.rows(&slots), name(from)),
                (&*self.new.view, &to.rows(&slots), name(to)),
                written,
            ) {
                let ((_, key), old, new) = row?;
                // A key's own row changes with any of its elements.
                if (from, &old) != (to, &new) && !is_bookkeeping(&key) && self.share.has(&key) {
                    let old = old
                        .map(|row| value(self.old, from, key.clone(), &row))
                        .transpose()?;
                    writer.change(old, new.map(|row| value(self.new, to, key, &row)).transpose()?)?;
                }
            }
        }
        writer.finish(self.share)
    }
}

/// Whether some database has the keys that another had at the old moment.
pub(super) fn has_swap(old: &Moment, new: &Moment) -> bool {
    let mut pairs = old.databases.iter().zip(&new.databases);
    pairs.any(|(before, after)| before != after && old.databases.contains(after))
}

/// Whether a following import is unfinished at this moment.
pub(super) fn has_import(moment: &Moment) -> Result<bool, Failure> {
    let slot = slot_of(CHECKPOINT.as_bytes());
    for Segment { prefix, .. } in moment.databases[0].iter().filter(|of| of.slots.contains(&slot)) {
        let rows = prefix.rows(&(slot..slot + 1));
        for pair in moment.view.scan(&rows.start, &rows.end) {
            if prefix.split(&pair?.0)?.1 == CHECKPOINT {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// A server's keys in one database of a moment.
pub(super) fn values<'a>(
    moment: &'a Moment,
    segments: &'a [Segment],
    share: &Share,
) -> impl Iterator<Item = Result<KeyValue<'a>, EngineError>> {
    all_values(moment, segments).filter(|value| value.as_ref().map_or(true, |value| share.has(&value.key)))
}

fn all_values<'a>(
    moment: &'a Moment,
    segments: &'a [Segment],
) -> impl Iterator<Item = Result<KeyValue<'a>, EngineError>> {
    let all = segments.iter().flat_map(move |Segment { slots, prefix }| {
        let rows = prefix.rows(slots);
        let pairs = moment.view.scan(&rows.start, &rows.end);
        pairs.map(move |pair| {
            pair.and_then(|(name, row)| value(moment, *prefix, prefix.split(&name)?.1, &row))
        })
    });
    all.filter(|value| !value.as_ref().is_ok_and(|value| is_bookkeeping(&value.key)))
}

fn value<'a>(
    moment: &'a Moment,
    prefix: KeyPrefix,
    key: Bytes,
    row: &Bytes,
) -> Result<KeyValue<'a>, EngineError> {
    Ok(KeyValue {
        view: &*moment.view,
        prefix,
        key,
        stored: Stored::decode(row)?,
    })
}

fn overlaps(mut old: &[Segment], mut new: &[Segment]) -> Vec<Overlap> {
    let mut overlaps = Vec::new();
    while let (Some(from), Some(to)) = (old.first(), new.first()) {
        let end = from.slots.end.min(to.slots.end);
        overlaps.push((from.slots.start.max(to.slots.start)..end, from.prefix, to.prefix));
        old = &old[usize::from(from.slots.end == end)..];
        new = &new[usize::from(to.slots.end == end)..];
    }
    overlaps
}
