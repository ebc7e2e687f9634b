//! Finds the documents of a shard whose vectors are nearest to a query's, or within a radius.
//!
//! The *probe* is the query's vector. Each stored vector has a *code*, a compressed copy that gives a lower *bound*
//! of its distance from the probe. A search scans the codes, and reads the full vector only where the bound is low
//! enough. For an *approximate* field (HNSW with many dimensions), the bound is only very likely to hold.

use std::collections::BinaryHeap;

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::Probe;
use crate::cache::{positions_of, positions_within};
use crate::index::Index;
use crate::rows::{Id, VECTOR, item_name};
use crate::value::Value;

/// Scanning so many bytes of codes takes about as long as reading a row.
const BYTES_PER_ROW: usize = 4096;
/// What a code costs besides its bytes.
const BYTES_PER_CODE: usize = 128;
/// The longest shortlist.
const SHORTLIST_MAX: usize = 1 << 18;

/// Neighbors are ordered by distance, and then by key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Neighbor {
    pub(crate) distance: Value,
    key: Bytes,
    pub(crate) id: Id,
}

/// Returns the key of a document if it passes the filter of the query.
type Accept<'a> = dyn FnMut(Id) -> Result<Option<Bytes>, EngineError> + 'a;

/// The nearest documents so far.
struct Nearest<'a, 'f> {
    index: &'a Index<'a>,
    probe: &'a Probe,
    count: usize,
    accept: &'a mut Accept<'f>,
    found: BinaryHeap<Neighbor>,
    has_rejected: bool,
}

impl Nearest<'_, '_> {
    /// No document beyond this distance is among the nearest.
    fn radius(&self) -> f64 {
        let farthest = self.found.peek().filter(|_| self.found.len() == self.count);
        farthest
            .and_then(|farthest| farthest.distance.as_number())
            .unwrap_or(f64::INFINITY)
    }

    fn try_document(&mut self, id: Id) -> Result<(), EngineError> {
        let Some(distance) = self
            .index
            .distance(self.probe, id)?
            .filter(|distance| *distance <= self.radius())
        else {
            return Ok(());
        };
        let Some(key) = (self.accept)(id)? else {
            self.has_rejected = true;
            return Ok(());
        };
        let distance = Value::Number(distance);
        self.found.push(Neighbor { distance, key, id });
        if self.found.len() > self.count {
            self.found.pop();
        }
        Ok(())
    }
}

impl Index<'_> {
    /// The distance of a document, if it has a vector in the probe's field.
    pub(crate) fn distance(&self, probe: &Probe, id: Id) -> Result<Option<f64>, EngineError> {
        let stored = self
            .view
            .get(&self.rows.key_of(&item_name(VECTOR, probe.number, &[]), id))?;
        Ok(stored.map(|stored| probe.distance(&stored)))
    }

    /// The documents that may be within a radius, in order. It stops once there are more than `limit`.
    pub(crate) fn within(&self, probe: &Probe, radius: f64, limit: usize) -> Result<Vec<Id>, EngineError> {
        let mut ids = Vec::new();
        self.scan_codes(probe, None, radius, |id, _| {
            ids.push(id);
            // No bound is at most NaN, so that limit rejects all further documents.
            Ok(if ids.len() > limit { f64::NAN } else { radius })
        })?;
        Ok(ids)
    }

    /// The `count` nearest documents that `accept` takes, in any order. They are among `candidates`, if that is given.
    ///
    /// The documents with the least bounds go on a shortlist, and are tried in that order. If that cannot show that no other is
    /// nearer, a second scan tries all that might be. An approximate search does without it, unless its filter has used up
    /// a part of the shortlist.
    pub(crate) fn nearest(
        &self,
        probe: &Probe,
        (count, effort): (usize, Option<u32>),
        candidates: Option<&[Id]>,
        accept: &mut Accept<'_>,
    ) -> Result<Vec<Neighbor>, EngineError> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let length = match probe.field.graph.filter(|_| probe.field.is_approximate()) {
            Some(graph) => (16 * count)
                .max(4 * effort.unwrap_or(graph.effort) as usize)
                .max(128),
            None => 4 * count + 64,
        };
        let length = length.min(SHORTLIST_MAX);
        let shortlist = self.shortlist(probe, candidates, length)?;
        let mut nearest = Nearest {
            index: self,
            probe,
            count,
            accept,
            found: BinaryHeap::new(),
            has_rejected: false,
        };
        for (bound, id) in &shortlist {
            if *bound > nearest.radius() {
                return Ok(nearest.found.into_vec());
            }
            nearest.try_document(*id)?;
        }
        let is_good_enough =
            probe.field.is_approximate() && !nearest.has_rejected && nearest.found.len() == count;
        if shortlist.len() == length && !is_good_enough {
            let mut tried = Vec::from_iter(shortlist.iter().map(|(_, id)| *id));
            tried.sort_unstable();
            self.scan_codes(probe, candidates, nearest.radius(), |id, _| {
                if tried.binary_search(&id).is_err() {
                    nearest.try_document(id)?;
                }
                Ok(nearest.radius())
            })?;
        }
        Ok(nearest.found.into_vec())
    }

    /// The `length` documents with the least bounds, in that order.
    fn shortlist(
        &self,
        probe: &Probe,
        candidates: Option<&[Id]>,
        length: usize,
    ) -> Result<Vec<(f64, Id)>, EngineError> {
        if let Some(few) = candidates.filter(|candidates| candidates.len() < length) {
            return Ok(few.iter().map(|id| (f64::NEG_INFINITY, *id)).collect());
        }
        let order = |one: &(f64, Id), other: &(f64, Id)| one.0.total_cmp(&other.0).then(one.1.cmp(&other.1));
        let (mut shortlist, mut limit) = (Vec::new(), f64::INFINITY);
        self.scan_codes(probe, candidates, limit, |id, bound| {
            shortlist.push((bound, id));
            if shortlist.len() == 2 * length {
                limit = shortlist.select_nth_unstable_by(length - 1, order).1.0;
                shortlist.truncate(length);
            }
            Ok(limit)
        })?;
        shortlist.sort_unstable_by(order);
        shortlist.truncate(length);
        Ok(shortlist)
    }

    /// Calls `take` once for each document whose bound is at most `limit`, in the order of the ids. `take` returns the next limit.
    fn scan_codes(
        &self,
        probe: &Probe,
        candidates: Option<&[Id]>,
        mut limit: f64,
        mut take: impl FnMut(Id, f64) -> Result<f64, EngineError>,
    ) -> Result<(), EngineError> {
        let code_bytes = probe.field.code_bytes();
        let (mut bounds, mut picked) = (Vec::new(), Vec::new());
        // If the view has a budget, it is better to fail now than halfway.
        let count = candidates.map_or(self.totals.documents as usize, <[Id]>::len);
        self.view
            .charge((count * (code_bytes + BYTES_PER_CODE) / BYTES_PER_ROW) as u64)?;
        let is_needed =
            |ids| candidates.is_none_or(|candidates| !positions_within(candidates, ids).is_empty());
        self.for_each_block(probe, is_needed, |block| {
            bounds.clear();
            picked.clear();
            let ids = match (candidates, block.ids.first().zip(block.ids.last())) {
                (Some(candidates), Some((first, last))) => {
                    let own = Vec::from_iter(positions_of(
                        &block.ids,
                        &candidates[positions_within(candidates, *first..last + 1)],
                    ));
                    let codes = own
                        .iter()
                        .map(|at| &block.values[at * code_bytes..][..code_bytes]);
                    codes.clone().for_each(prefetch);
                    codes.for_each(|code| probe.put_bounds(code, &mut bounds));
                    picked.extend(own.iter().map(|at| block.ids[*at]));
                    &picked
                }
                _ => {
                    probe.put_bounds(&block.values, &mut bounds);
                    &block.ids
                }
            };
            self.view.charge(1)?;
            let mut at = 0;
            while let Some(skipped) = bounds[at..].iter().position(|bound| *bound <= limit) {
                at += skipped;
                let (id, start) = (ids[at], at);
                at += ids[at..].iter().take_while(|own| **own == id).count();
                if self.is_visible(id) {
                    limit = take(
                        id,
                        bounds[start..at].iter().copied().fold(f64::INFINITY, f64::min),
                    )?;
                }
            }
            Ok(())
        })
    }
}

/// Reads a byte of each cache line. Nothing waits for these reads, so the processor fetches many lines at a time.
fn prefetch(bytes: &[u8]) {
    std::hint::black_box(bytes.iter().step_by(64).fold(0, |all, byte| all | byte));
}
