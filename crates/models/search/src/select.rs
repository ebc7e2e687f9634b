//! Finds the matches of a query in one shard, and passes them through the first stage of its plan.
//!
//! 1. The inverted index narrows the query down to *candidates*. They are *exact* if all of them are known to match.
//! 2. Each candidate's *entry* (the index row that lists its indexed values) is read, and tested and scored if
//!    necessary.
//! 3. Each match becomes a row of values. The row goes to the first stage's *sink*, which sorts, limits or groups the
//!    rows.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use crate::aggregate::{Collected, Memory, Row, Sink};
use crate::candidates::{CANDIDATES_MAX, Candidates};
use crate::entry::Entry;
use crate::error::{Error, refuse};
use crate::expression::Work;
use crate::index::Index;
use crate::matching::Matcher;
use crate::number::from_sortable;
use crate::plan::{Origin, Plan};
use crate::query::{Knn, Node};
use crate::rows::{ENTRY, Id};
use crate::scoring::{Scorer, Statistics};
use crate::value::{Value, json_array};

/// The most neighbors that KNN finds.
const NEIGHBORS_MAX: usize = 100_000;
/// If one in so many documents is a candidate, it is quicker to scan all entries than to look each up.
const DENSE: usize = 4;
/// A query that stops after its first rows reads at most so many postings for each. If it has more, a scan soon finds enough.
const POSTINGS_PER_ROW: usize = 256;
/// So much [`Work`] takes about as long as reading a row.
const WORK_PER_ROW: usize = 1024;

struct Selection<'a> {
    index: &'a Index<'a>,
    plan: &'a Plan,
    memory: &'a Memory,
    matcher: Matcher<'a>,
    sink: Sink<'a>,
    row: Row,
}

impl Index<'_> {
    pub(crate) fn select(
        &self,
        plan: &Plan,
        statistics: &Statistics,
        memory: &Memory,
    ) -> Result<Collected, Error> {
        let (query, stage) = (&plan.query, &plan.stages[0]);
        let limit = stage
            .first_rows()
            .map_or(CANDIDATES_MAX, |rows| rows.saturating_mul(POSTINGS_PER_ROW));
        let candidates = match &plan.only {
            Some(ids) => Some(self.existing(ids)?),
            None => self.candidates(&query.root, limit)?,
        };
        let is_exact = candidates
            .as_ref()
            .map_or(matches!(query.root, Node::Everything), |found| found.is_exact);
        let ids = candidates.as_ref().map(|found| &found.ids[..]);
        let count = ids.map_or(self.totals.documents, |ids| ids.len() as u64);
        if is_exact && stage.only_counts() {
            return Ok(Collected::of_count(count));
        }
        let top = plan.top(self.schema).filter(|_| is_exact);
        let top = top.map(|top| self.top(top, ids)).transpose()?.flatten();
        let mut selection = Selection {
            index: self,
            plan,
            memory,
            matcher: Matcher::new(
                self,
                query,
                plan.formula.map(|formula| Scorer::new(formula, statistics)),
            ),
            sink: Sink::new(stage, memory),
            row: vec![Value::Missing; plan.columns.len()],
        };
        match &query.nearest {
            Some(nearest) => selection.take_nearest(nearest, ids, is_exact)?,
            None => selection.take_all(top.as_deref().or(ids), is_exact)?,
        }
        let mut collected = selection.sink.into_collected();
        if top.is_some() {
            collected.seen = count;
        }
        Ok(collected)
    }

    /// The candidates of INKEYS: those of `ids` that are in the index and have not expired.
    fn existing(&self, ids: &[Id]) -> Result<Candidates, EngineError> {
        let mut existing = Vec::new();
        for id in ids.iter().filter(|id| self.is_visible(**id)) {
            existing.extend(self.view.get(&self.rows.key_of(&[ENTRY], *id))?.and(Some(id)));
        }
        Ok(Candidates {
            ids: existing,
            is_exact: false,
        })
    }
}

impl Selection<'_> {
    fn take_all(&mut self, candidates: Option<&[Id]>, is_exact: bool) -> Result<(), Error> {
        let (index, from) = (self.index, self.plan.from);
        let is_candidate = |id: &Id| candidates.is_none_or(|ids| ids.binary_search(id).is_ok());
        let entries: Box<dyn Iterator<Item = Result<(Id, Bytes), EngineError>>> = match candidates {
            Some(ids) if ids.len() * DENSE <= index.totals.documents as usize => Box::new(
                ids[ids.partition_point(|id| *id < from)..]
                    .iter()
                    .map(|id| Ok((*id, index.entry(*id)?))),
            ),
            _ => Box::new(
                index
                    .entries(from)
                    .filter(|found| found.as_ref().map_or(true, |(id, _)| is_candidate(id))),
            ),
        };
        for found in entries {
            let (id, row) = found?;
            if !self.take(id, &row, is_exact, None)? {
                break;
            }
        }
        Ok(())
    }

    fn take_nearest(
        &mut self,
        nearest: &Knn,
        candidates: Option<&[Id]>,
        is_exact: bool,
    ) -> Result<(), Error> {
        let (index, matcher) = (self.index, &mut self.matcher);
        let count = nearest.count.min(index.totals.documents as usize);
        if count > NEIGHBORS_MAX {
            refuse!("ERR KNN finds at most {NEIGHBORS_MAX} neighbors");
        }
        let neighbors = index.nearest(&nearest.probe, (count, nearest.effort), candidates, &mut |id| {
            let row = index.entry(id)?;
            let entry = Entry::decode(&row)?;
            let is_match = is_exact || matcher.test(id, &entry)?.is_some();
            Ok(is_match.then(|| Bytes::copy_from_slice(entry.key)))
        })?;
        for neighbor in neighbors {
            let distance = Some((nearest.distance, neighbor.distance.as_number()));
            self.take(neighbor.id, &index.entry(neighbor.id)?, true, distance)?;
        }
        Ok(())
    }

    /// Offers a document to the sink if it matches, which `is_match` may know already. Returns whether the sink wants more.
    fn take(
        &mut self,
        id: Id,
        stored: &Bytes,
        is_match: bool,
        nearest: Option<(usize, Option<f64>)>,
    ) -> Result<bool, Error> {
        let (index, entry) = (self.index, Entry::decode(stored)?);
        let score = match is_match && self.matcher.only_filters() {
            _ if !entry.is_indexed() => None,
            true => Some(0.0),
            false => self.matcher.test(id, &entry)?,
        };
        let Some(score) = score else {
            return Ok(true);
        };
        if let Some((at, distance)) = nearest {
            self.matcher.distances[at] = distance;
        }
        let (source, keyspace, bytes_max) =
            (index.schema.source, index.shard.keyspace, self.memory.bytes_max());
        let document = match &self.plan.identifiers[..] {
            [] => None,
            identifiers => keyspace.document(
                index.view,
                (entry.key, source),
                identifiers,
                index.now_ms,
                bytes_max,
            )?,
        };
        for (value, origin) in self.row.iter_mut().zip(&self.plan.columns) {
            let found = match origin {
                Origin::Key => Some(Value::Text(stored.slice_ref(entry.key))),
                Origin::Score => Some(Value::Number(score)),
                Origin::Distance(at) => self.matcher.distances[*at].map(Value::Number),
                Origin::Number(_, name) => entry
                    .get(name)
                    .and_then(|data| Some(Value::Number(from_sortable(*data.first_chunk()?)))),
                Origin::Text(name) => entry.get(name).map(|data| Value::Text(stored.slice_ref(data))),
                Origin::Document(at) => document
                    .as_ref()
                    .map(|document| Value::first_of(source, &document.values[*at])),
                Origin::Matches(at) => (document.as_ref().map(|document| &document.values[*at]))
                    .filter(|matches| !matches.is_empty())
                    .map(|matches| Value::Text(json_array(matches))),
                Origin::Fields => {
                    let fields = keyspace.fields(index.view, entry.key, index.now_ms, bytes_max)?;
                    Some(Value::List(
                        fields
                            .into_iter()
                            .flat_map(<[Bytes; 2]>::from)
                            .map(Value::Text)
                            .collect(),
                    ))
                }
                Origin::Computed => None,
            };
            *value = found.unwrap_or_default();
        }
        let mut work = Work(size_of_val(&*self.row));
        let wants_more = self.sink.offer(&mut self.row, &mut work)?;
        if work.0 >= WORK_PER_ROW {
            index.view.charge((work.0 / WORK_PER_ROW) as u64)?;
        }
        Ok(wants_more)
    }
}
