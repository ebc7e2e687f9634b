//! The score index of a sorted set before cluster version 11: one row per member.
//!
//! ```text
//! 255 score:8 member                   ->  score:8
//! 255 score:8 first bytes:512 hash:6   ->  score:8, members too long for a key
//! ```
//!
//! The key's value holds the index's [`Gaps`], so that a queue does not scan its own tombstones.

use bytes::Bytes;
use quorate_proto::{decode_elements, encode_element};
use quorate_storage::engine::{EngineError, Pairs};

use super::Rows;
use super::gaps::{self, Gaps, Names};
use super::scores::{Ordered, Scored, score_of, sortable};
use crate::collections::members::{IN_KEY_BYTES_MAX, POSITION_BYTES, position_of};
use crate::keys::Keys;
use crate::layout::malformed;
use crate::txn::Order;

/// The first byte of an index row's name. The rows of members begin with lower bytes.
const ORDER: u8 = 255;
/// Every this many removals, a gap is recorded at the latest one. That discovers a queue that runs after
/// members that stay.
const NEW_GAP_EVERY: u64 = 64;

/// A score index in which ranks must be counted row by row.
#[derive(Clone, Debug, Default)]
pub(super) struct LegacyIndex {
    gaps: Gaps,
}

impl LegacyIndex {
    pub(super) fn decode(encoded: Bytes) -> Result<Self, EngineError> {
        Gaps::decode(encoded).map(|gaps| Self { gaps })
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        self.gaps.encode(out);
    }

    /// The members in a range of index rows. Long members with a common prefix are sorted only if `is_exact`,
    /// which [corrected](crate::commands::correct) commands ask for.
    pub(super) fn named<'k>(
        &self,
        rows: &'k Rows,
        keys: &'k Keys<'_, '_>,
        names: &Names,
        order: Order,
        is_exact: bool,
    ) -> Ordered<'k> {
        let mut rows = self.rows_in(rows, keys, names, order).peekable();
        let mut next_run = move || -> Result<Option<Vec<Scored>>, EngineError> {
            let Some(row) = rows.next().transpose()? else {
                return Ok(None);
            };
            let mut run = scored_of(&row)?;
            // The rows of long members with a common prefix are sorted by hash.
            if let Some(start) = before_hash(&row.0).filter(|_| is_exact) {
                while let Some(next) = rows.next_if(|next| {
                    next.as_ref()
                        .map_or(true, |(name, _)| before_hash(name) == Some(start))
                }) {
                    run.extend(scored_of(&next?)?);
                }
                run.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            }
            Ok(Some(run))
        };
        let runs = std::iter::from_fn(move || next_run().transpose());
        Box::new(runs.flat_map(move |run| match (run, order) {
            (Ok(members), Order::Ascending) => members.into_iter().map(Ok).collect(),
            (Ok(members), Order::Descending) => members.into_iter().rev().map(Ok).collect(),
            (Err(error), _) => vec![Err(error)],
        }))
    }

    /// Scans index rows, skipping the gaps.
    fn rows_in<'k>(&self, rows: &'k Rows, keys: &'k Keys<'_, '_>, names: &Names, order: Order) -> Pairs<'k> {
        let mut parts = self.gaps.around(names);
        if order == Order::Descending {
            parts.reverse();
        }
        let read = move |part: Names| rows.range(keys, &part.start, &part.end, order);
        Box::new(parts.into_iter().flat_map(read))
    }

    /// Makes gaps around `edges`, which are among `count` rows that were removed.
    pub(super) fn make_gaps(
        &mut self,
        rows: &Rows,
        keys: &Keys<'_, '_>,
        edges: &[Bytes],
        count: u64,
    ) -> Result<(), EngineError> {
        for name in edges {
            if self.gaps.contain(name) {
                continue;
            }
            let all = gaps::all();
            let next = |names, order| self.rows_in(rows, keys, &names, order).next().transpose();
            let below = next(all.start.clone()..name.clone(), Order::Descending)?;
            let above = next(gaps::successor(name)..all.end.clone(), Order::Ascending)?;
            let start = below.map_or(all.start, |(name, _)| gaps::successor(&name));
            self.gaps
                .join(start..above.map_or(all.end, |(name, _)| name), count);
        }
        Ok(())
    }

    /// Removes the first rows, up to about `count` members or `bytes_max` bytes. Returns their members.
    pub(super) fn take_first(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        count: usize,
        bytes_max: usize,
    ) -> Result<Vec<Scored>, EngineError> {
        let (mut names, mut members, mut bytes, mut gap) = (Vec::new(), Vec::new(), 0, gaps::all());
        for row in self.rows_in(rows, keys, &gaps::all(), Order::Ascending) {
            let row = row?;
            if members.len() >= count || bytes >= bytes_max {
                gap.end = row.0;
                break;
            }
            members.append(&mut scored_of(&row)?);
            bytes += row.0.len() + row.1.len();
            names.push(row.0);
        }
        for name in &names {
            rows.delete(keys, name);
        }
        self.gaps.join(gap, names.len() as u64);
        Ok(members)
    }

    pub(super) fn put(
        &mut self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        member: &[u8],
        score: f64,
    ) -> Result<(), EngineError> {
        let name = name_of(sortable(score), member);
        self.gaps.split(&name);
        let mut row = score.to_le_bytes().to_vec();
        if member.len() > IN_KEY_BYTES_MAX {
            if let Some(there) = rows.get(keys, &name)? {
                row = there.to_vec();
            }
            encode_element(&mut row, member);
        }
        rows.put(keys, &name, row.into());
        Ok(())
    }

    /// Removes a member. Returns the name of its row if a gap should be recorded around it.
    pub(super) fn take(
        &self,
        rows: &mut Rows,
        keys: &mut Keys<'_, '_>,
        member: &[u8],
        score: f64,
    ) -> Result<Option<Bytes>, EngineError> {
        let name = name_of(sortable(score), member);
        if member.len() > IN_KEY_BYTES_MAX
            && let Some(row) = rows.get(keys, &name)?
        {
            let mut left = score.to_le_bytes().to_vec();
            for other in long_members(&row)? {
                if other != member {
                    encode_element(&mut left, &other);
                }
            }
            if left.len() > size_of::<f64>() {
                rows.put(keys, &name, left.into());
                return Ok(None);
            }
        }
        rows.delete(keys, &name);
        // A member has two rows, so the count may pass a multiple without stopping at it.
        let is_edge = rows.removed() % NEW_GAP_EVERY < 2 || self.gaps.touch(&name);
        Ok(is_edge.then_some(name))
    }
}

/// The rows with scores from `min` to `max`, inclusive.
pub(super) fn of_scores(min: f64, max: f64) -> Names {
    name_of(sortable(min), &[])..name_of(sortable(max) + 1, &[])
}

/// The rows with one score, from about a member on.
pub(super) fn near(score: f64, member: &[u8], order: Order) -> Names {
    let score = sortable(score);
    let name = name_of(score, &member[..member.len().min(IN_KEY_BYTES_MAX)]);
    match order {
        Order::Ascending => name..name_of(score + 1, &[]),
        Order::Descending if member.len() <= IN_KEY_BYTES_MAX => name_of(score, &[])..gaps::successor(&name),
        // After all long members with this prefix, whatever their hashes.
        Order::Descending => name_of(score, &[])..[&name[..], &[255; POSITION_BYTES]].concat().into(),
    }
}

fn name_of(score: u64, member: &[u8]) -> Bytes {
    let mut name = Vec::with_capacity(9 + member.len().min(IN_KEY_BYTES_MAX + 6));
    name.push(ORDER);
    name.extend_from_slice(&score.to_be_bytes());
    name.extend_from_slice(&member[..member.len().min(IN_KEY_BYTES_MAX)]);
    if member.len() > IN_KEY_BYTES_MAX {
        name.extend_from_slice(&position_of(member));
    }
    name.into()
}

/// The score and the first bytes in the name of a long member's row. `None` for any other row.
fn before_hash(name: &[u8]) -> Option<&[u8]> {
    let (start, hash) = name.split_at_checked(9 + IN_KEY_BYTES_MAX)?;
    (!hash.is_empty()).then_some(start)
}

fn scored_of((name, row): &(Bytes, Bytes)) -> Result<Vec<Scored>, EngineError> {
    let score = score_of(row)?;
    if row.len() == size_of::<f64>() {
        return Ok(vec![(name.slice(9..), score)]);
    }
    let members = long_members(row)?;
    Ok(members.into_iter().map(|member| (member, score)).collect())
}

fn long_members(row: &Bytes) -> Result<Vec<Bytes>, EngineError> {
    let members: Result<_, _> = decode_elements(row.slice(size_of::<f64>()..)).collect();
    members.map_err(|_| malformed("members of a sorted set"))
}
