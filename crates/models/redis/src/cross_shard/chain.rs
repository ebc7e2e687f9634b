//! Prefetches a chain of keys, each of which names the next, for a cross-shard transaction. Its coordinator executes it in
//! *passes*, each on the rows fetched so far, and fetches the keys that a pass has missed for the next one.
//!
//! A pass finds only the next key of such a chain, and starts from the first one. So a chain of *n* keys would take *n*
//! passes, and *n*² / 2 commands. But if the name of the missed key contains a value that the transaction has just read,
//! and so did the names before it, the coordinator can work out the following names from the fetched rows. It runs ahead
//! by a fraction of the chain's length so far, which makes the passes logarithmic and their work linear.
//!
//! This is only prefetching. A wrong prediction costs round trips, and changes no result.

use std::collections::VecDeque;

use bytes::Bytes;

use super::rows::key_of;
use crate::collections::Members;
use crate::layout::{FETCHED, Kind, Stored, data_key, without_space};

/// The coordinator runs ahead by one step for each this many that the transaction has made. The transaction may stop
/// before the chain does, so this is also the share of round trips that can be wasted.
const STEPS_PER_STEP_AHEAD: usize = 8;

/// The most keys that a transaction may read for one step.
const READS_PER_STEP_MAX: usize = 8;

/// Chains are followed only if the pass has no more misses than this. Otherwise it is productive enough.
pub(super) const MISSES_MAX: usize = 8;

/// The number of reads that a [`Trail`] remembers.
const TRAIL_MAX: usize = 1 << 16;

/// The keys of database 0 that are to be fetched one after the other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Chain {
    /// The row that is to be fetched next.
    pub(super) row: Bytes,
    link: Link,
    /// How many more follow it.
    steps: usize,
}

impl Chain {
    /// Moves on to the key that is named by the current one, which has this value. Returns false at the end.
    pub(super) fn advance(&mut self, value: Option<&Bytes>) -> bool {
        let key = value
            .filter(|_| self.steps > 0)
            .and_then(|value| self.link.key_in(value));
        let Some(key) = key else { return false };
        self.row = without_space(&data_key(FETCHED, &key));
        self.steps -= 1;
        true
    }
}

/// How a value names a key: by a string or a field of a small hash, between a fixed prefix and suffix.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Link {
    prefix: Vec<u8>,
    /// `None` for a string.
    field: Option<Bytes>,
    suffix: Vec<u8>,
}

impl Link {
    /// The links by which a value names this key.
    fn all_between(value: &Bytes, key: &[u8]) -> impl Iterator<Item = Self> {
        texts_of(value).into_iter().filter_map(|(field, text)| {
            let at = key.windows(text.len().max(1)).rposition(|part| *part == text)?;
            Some(Self {
                prefix: key[..at].to_vec(),
                field,
                suffix: key[at + text.len()..].to_vec(),
            })
        })
    }

    fn key_in(&self, value: &Bytes) -> Option<Vec<u8>> {
        let (_, text) = texts_of(value)
            .into_iter()
            .find(|(field, _)| *field == self.field)?;
        Some([&self.prefix[..], &text, &self.suffix].concat())
    }
}

/// The payload of a string, or the fields and values of a small hash. Long texts are no names, and are left out.
fn texts_of(value: &Bytes) -> Vec<(Option<Bytes>, Bytes)> {
    const TEXT_BYTES_MAX: usize = 512;
    let mut texts = match Stored::decode(value) {
        Ok(stored) if stored.kind == Kind::String && !stored.is_chunked => vec![(None, stored.payload)],
        Ok(stored) if stored.kind == Kind::Hash => match Members::decode(&stored.payload, 0) {
            Ok(Members::Small(fields)) => {
                Vec::from_iter(fields.iter().map(|(field, text)| (Some(field), text)))
            }
            _ => Vec::new(),
        },
        _ => Vec::new(),
    };
    texts.retain(|(_, text)| text.len() <= TEXT_BYTES_MAX);
    texts
}

/// The keys that one run of a transaction has read, and the chains that lead to its misses.
#[derive(Default)]
pub(super) struct Trail {
    /// Rows and their values, the latest first.
    reads: VecDeque<(Bytes, Bytes)>,
    misses: usize,
    pub(super) chains: Vec<Chain>,
}

impl Trail {
    pub(super) fn found(&mut self, row: &Bytes, value: &Bytes) {
        if key_of(row).is_some() && self.reads.front().is_none_or(|(last, _)| last != row) {
            self.reads.truncate(TRAIL_MAX - 1);
            self.reads.push_front((row.clone(), value.clone()));
        }
    }

    /// Looks for the longest chain that leads to a missed row. Returns whether there is one.
    pub(super) fn missed(&mut self, row: &Bytes) -> bool {
        self.misses += 1;
        let Some(key) = key_of(row).filter(|_| self.misses <= MISSES_MAX) else {
            return false;
        };
        let recent = self.reads.iter().take(READS_PER_STEP_MAX);
        let chains = recent
            .flat_map(|(_, value)| Link::all_between(value, key))
            .map(|link| Chain {
                row: row.clone(),
                steps: self.steps_to(key, &link) / STEPS_PER_STEP_AHEAD,
                link,
            });
        let longest = chains.max_by_key(|chain| chain.steps);
        let longest = longest.filter(|chain| chain.steps > 0);
        longest.map(|chain| self.chains.push(chain)).is_some()
    }

    /// How many steps by this link have led to a key.
    fn steps_to<'k>(&'k self, mut key: &'k [u8], link: &Link) -> usize {
        let (mut reads, mut steps) = (self.reads.iter(), 0);
        while let Some((row, _)) = (reads.by_ref().take(READS_PER_STEP_MAX))
            .find(|(_, value)| link.key_in(value).is_some_and(|named| named == key))
        {
            (key, steps) = (key_of(row).unwrap_or_default(), steps + 1);
        }
        steps
    }
}
