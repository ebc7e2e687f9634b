//! Which prefixes of a key space take its space, as live keys and as history.
//!
//! The sizes are those that the quota counts. They come from the heads and the events, so no value is read. The pages are
//! not of one moment.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use quorate_storage::engine::View;

use crate::error::{Error, Stop};
use crate::keys::Keys;
use crate::messages::inner::{PrefixUsage, State, UsagePage, UsageQuery};
use crate::range::page_bytes;
use crate::rows::{EventId, Rows};

/// The first byte of a cursor says what follows: the next key, or the next event.
const HEADS: u8 = 0;
const EVENTS: u8 = 1;
/// What a row counts towards the size of a page, besides its key.
const ROW_BYTES: usize = 512;
/// A longer prefix is cut off.
const PREFIX_BYTES_MAX: usize = 256;
/// With more prefixes than this, [`Usage`] keeps only the larger half apart.
const PREFIXES_MAX: usize = 100_000;

/// The prefix under which a key counts: `within`, and so many further parts of a path, each with its slash. A key with fewer
/// parts counts under those that it has, and one with none by itself.
#[must_use]
pub fn prefix_of<'a>(key: &'a [u8], within: &[u8], depth: u32) -> &'a [u8] {
    // A slash at the very start ends no part.
    let slashes = (within.len() + 1..key.len()).filter(|at| key[*at] == b'/');
    let end = slashes
        .take(depth.max(1) as usize)
        .last()
        .map_or(key.len(), |at| at + 1);
    &key[..end.min(within.len() + PREFIX_BYTES_MAX)]
}

impl PrefixUsage {
    /// The live keys and the history together.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }

    /// Adds the figures of another prefix.
    pub fn add(&mut self, other: &Self) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.history_bytes += other.history_bytes;
    }
}

/// Sums by prefix, in bounded memory.
#[derive(Default)]
pub struct Usage {
    prefixes: BTreeMap<Bytes, PrefixUsage>,
    /// The prefixes that were too small to be kept apart.
    rest: PrefixUsage,
}

impl Usage {
    /// Adds the figures to those of their prefix.
    pub fn add(&mut self, more: PrefixUsage) {
        (self.prefixes.entry(more.prefix.clone()))
            .and_modify(|sum| sum.add(&more))
            .or_insert(more);
        if self.prefixes.len() > PREFIXES_MAX {
            let (largest, rest) = std::mem::take(self).largest(PREFIXES_MAX / 2);
            self.prefixes = largest.into_iter().map(|sum| (sum.prefix.clone(), sum)).collect();
            self.rest = rest;
        }
    }

    /// So many of the prefixes, the largest first, and the sum of all others.
    #[must_use]
    pub fn largest(mut self, count: usize) -> (Vec<PrefixUsage>, PrefixUsage) {
        let mut all = Vec::from_iter(self.prefixes.into_values());
        all.sort_by_key(|sum| std::cmp::Reverse(sum.bytes()));
        all.drain(count.min(all.len())..)
            .for_each(|small| self.rest.add(&small));
        (all, self.rest)
    }
}

/// Reads the next heads under the query's prefix, or after the last of them the next events.
pub(crate) fn page(
    view: &dyn View,
    rows: &Rows,
    state: &State,
    query: &UsageQuery,
) -> Result<UsagePage, Stop> {
    let (mut usage, mut bytes) = (Usage::default(), 0);
    // Returns false, and counts nothing, if the page is full.
    let mut count = |key: &[u8], figures: PrefixUsage| {
        let has_room = bytes < page_bytes();
        bytes += ROW_BYTES + key.len();
        if has_room && figures.bytes() > 0 && key.starts_with(&query.prefix) {
            let prefix = Bytes::copy_from_slice(prefix_of(key, &query.prefix, query.depth));
            usage.add(PrefixUsage { prefix, ..figures });
        }
        has_room
    };
    let mut next = Vec::new();
    if let [EVENTS, id @ ..] = &query.cursor[..] {
        let start = EventId::take(&mut &id[..]).filter(|_| id.remaining() == EventId::BYTES);
        let start = start.ok_or(Error::Malformed)?.max(state.sweep_cursor());
        for found in rows.events(view, start, EventId::first_of(state.revision + 1)) {
            let (id, change) = found?;
            let counts = id.revision != state.replaced_at;
            let figures = PrefixUsage {
                history_bytes: if counts { change.garbage_bytes(state) } else { 0 },
                ..PrefixUsage::default()
            };
            if !count(&change.key, figures) {
                next = [&[EVENTS][..], &id.bytes()].concat();
                break;
            }
        }
    } else {
        next = [&[EVENTS][..], &state.sweep_cursor().bytes()].concat();
        let start = query.cursor.get(1..).unwrap_or(&query.prefix);
        for found in rows.heads(view, Keys::From(start), false) {
            let (key, head) = found?;
            let bytes = key.len() as u64 + u64::from(head.value_bytes) + state.overhead_at(head.id.revision);
            let figures = PrefixUsage {
                keys: head.is_live().into(),
                live_bytes: if head.is_live() { bytes } else { 0 },
                ..PrefixUsage::default()
            };
            if !key.starts_with(&query.prefix) {
                break;
            } else if !count(&key, figures) {
                next = [&[HEADS], &key[..]].concat();
                break;
            }
        }
    }
    Ok(UsagePage {
        prefixes: usage.prefixes.into_values().collect(),
        next: next.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_under_the_first_parts_of_its_path() {
        for (key, within, depth, prefix) in [
            ("/registry/pods/default/a", "", 1, "/registry/"),
            ("/registry/pods/default/a", "", 2, "/registry/pods/"),
            (
                "/registry/pods/default/a",
                "/registry/pods",
                1,
                "/registry/pods/default/",
            ),
            (
                "/registry/pods/default/a",
                "/registry/pods/",
                1,
                "/registry/pods/default/",
            ),
            ("service/db/leader", "", 2, "service/db/"),
            ("/a/b", "", 2, "/a/"),
            ("/a/b", "/a/", 1, "/a/b"),
            ("flat", "flat", 1, "flat"),
        ] {
            assert_eq!(
                prefix_of(key.as_bytes(), within.as_bytes(), depth),
                prefix.as_bytes()
            );
        }
    }

    #[test]
    fn countless_small_prefixes_are_summed_and_hide_no_large_one() {
        let (mut usage, count) = (Usage::default(), 3 * PREFIXES_MAX as u64);
        for nth in 0..count {
            usage.add(PrefixUsage {
                prefix: nth.to_string().into(),
                keys: 1,
                live_bytes: if nth == 7 { 1000 } else { 1 },
                history_bytes: 0,
            });
            assert!(usage.prefixes.len() <= PREFIXES_MAX);
        }
        let (largest, rest) = usage.largest(1);
        assert_eq!((&largest[0].prefix[..], largest[0].bytes()), (&b"7"[..], 1000));
        assert_eq!((rest.keys, rest.bytes()), (count - 1, count - 1));
    }
}
