//! The scores of matches, by the formulas of Redis Stack 7.4. They depend on sums over all shards, so a split changes none.

use std::collections::BTreeMap;

use quorate_storage::engine::EngineError;
use serde::{Deserialize, Serialize};

use crate::args::keyword;
use crate::candidates::CANDIDATES_MAX;
use crate::entry::{Head, Item, occurrences};
use crate::error::{Refusal, refuse, shown};
use crate::index::Index;
use crate::query::{Node, Pattern};
use crate::rows::{MISSING, STEM, TAG};
use crate::schema::{Kind, Schema};
use crate::totals::Totals;

/// How much the weight of a field counts for a stem.
const STEM_FACTOR: f64 = 0.2;
/// The parameters of BM25, with the precision that they have in Redis.
const K1: f64 = 1.2f32 as f64;
const B: f64 = 0.5;
/// So many of the words that fit a pattern add to a score: the first in the order of their bytes. The others only match.
const EXPANSIONS_MAX: usize = 200;
/// The same for all patterns of a query.
const COUNTED_MAX: usize = 1 << 17;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Formula {
    #[default]
    TfIdf,
    /// Divides by the length of the document, not by its greatest frequency.
    TfIdfByLength,
    /// Redis's first version of BM25, which ignores the length of the document.
    Bm25,
    StandardBm25,
    /// The sum of the frequencies, and in a union their maximum.
    DisMax,
    DocumentScore,
}

/// What the scores need to know of all shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Statistics {
    pub(crate) totals: Totals,
    /// How many documents have each item that the query names.
    items: BTreeMap<Vec<u8>, u64>,
    /// The same for each pattern of the query, in order.
    expansions: Vec<BTreeMap<Vec<u8>, u64>>,
}

pub(crate) struct Scorer<'a> {
    formula: Formula,
    average_length: f64,
    /// The inverse document frequency of each item.
    rarities: BTreeMap<&'a [u8], f64>,
}

/// How often a document has a word or a stem, in all its fields and with their weights.
pub(crate) fn frequency(schema: &Schema, item: Item<'_>) -> u32 {
    let factor = if item.name[0] == STEM { STEM_FACTOR } else { 1.0 };
    let weight = |(field, _)| match schema.fields.get(usize::from(field)).map(|field| &field.kind) {
        Some(Kind::Text { weight, .. }) => ((weight * factor) as u32).max(1),
        _ => 1,
    };
    occurrences(item.data).map(weight).fold(0, u32::saturating_add)
}

impl Formula {
    pub(crate) fn named(name: &[u8]) -> Result<Self, Refusal> {
        Ok(match &*keyword(name) {
            "TFIDF" => Self::TfIdf,
            "TFIDF.DOCNORM" => Self::TfIdfByLength,
            "BM25" => Self::Bm25,
            "BM25STD" => Self::StandardBm25,
            "DISMAX" => Self::DisMax,
            "DOCSCORE" => Self::DocumentScore,
            _ => refuse!("No such scorer {}", shown(name)),
        })
    }
}

impl Statistics {
    pub(crate) fn of_totals(totals: Totals) -> Self {
        Self {
            totals,
            ..Self::default()
        }
    }

    /// Adds those of another shard. An expansion that is among the first of all shards is among the first of each that has it.
    pub(crate) fn merge(&mut self, other: Self) {
        let add = |own: &mut BTreeMap<_, u64>, other: BTreeMap<_, u64>| {
            other
                .into_iter()
                .for_each(|(name, count)| *own.entry(name).or_default() += count);
        };
        self.totals = self.totals.plus(other.totals);
        add(&mut self.items, other.items);
        for (own, other) in self.expansions.iter_mut().zip(other.expansions) {
            add(own, other);
            while own.len() > EXPANSIONS_MAX {
                own.pop_last();
            }
        }
    }
}

impl Index<'_> {
    /// Counts the documents of each word and tag in a query.
    pub(crate) fn statistics(&self, root: &Node) -> Result<Statistics, EngineError> {
        let (mut statistics, mut open, mut room) =
            (Statistics::of_totals(self.totals), vec![root], CANDIDATES_MAX);
        while let Some(node) = open.pop() {
            match node {
                Node::Not(_) => {}
                Node::Item(name, _) if !statistics.items.contains_key(name) => {
                    let (mut ids, mut count) = (Vec::new(), 0);
                    self.postings(name, |id| {
                        count += 1;
                        if count <= room {
                            ids.push(id);
                        }
                        true
                    })?;
                    statistics.items.insert(name.clone(), count as u64);
                    if count <= room {
                        room -= count;
                        self.counted.borrow_mut().insert(name.clone(), ids);
                    }
                }
                Node::Pattern(pattern, _) if statistics.expansions.len() < COUNTED_MAX / EXPANSIONS_MAX => {
                    statistics.expansions.push(self.count_expansions(pattern)?);
                }
                _ => open.extend(node.parts()),
            }
        }
        Ok(statistics)
    }

    fn count_expansions(&self, pattern: &Pattern) -> Result<BTreeMap<Vec<u8>, u64>, EngineError> {
        let mut counts: Vec<(Vec<u8>, u64)> = Vec::new();
        self.expansions(pattern, |name, _| {
            match (name, counts.last_mut()) {
                (None, _) => {}
                (Some(name), Some((last, count))) if last == name => *count += 1,
                (Some(name), _) => counts.push((name.to_vec(), 1)),
            }
            counts.len() <= EXPANSIONS_MAX
        })?;
        Ok(counts.into_iter().take(EXPANSIONS_MAX).collect())
    }
}

impl<'a> Scorer<'a> {
    pub(crate) fn new(formula: Formula, statistics: &'a Statistics) -> Self {
        let documents = statistics.totals.documents as f64;
        let rarity = |count: f64| match formula {
            Formula::StandardBm25 => libm::log(1.0 + (documents - count + 0.5) / (count + 0.5)),
            _ => libm::ilogb(1.0 + (documents + 1.0) / count.max(1.0)).into(),
        };
        let counts = statistics
            .items
            .iter()
            .chain(statistics.expansions.iter().flatten());
        Self {
            formula,
            average_length: statistics.totals.length as f64 / documents.max(1.0),
            rarities: counts
                .map(|(name, count)| (&name[..], rarity(*count as f64)))
                .collect(),
        }
    }

    /// What an item adds to the score of its document.
    pub(crate) fn of_item(&self, schema: &Schema, head: &Head, item: Item<'_>) -> f64 {
        let rarity = self.rarities.get(item.name).copied().unwrap_or(0.0);
        match item.name[0] {
            MISSING => 0.0,
            TAG => self.of_term(head, 1.0, rarity),
            _ => self.of_term(head, frequency(schema, item).into(), rarity),
        }
    }

    /// What `*` adds.
    pub(crate) fn of_everything(&self, head: &Head) -> f64 {
        self.of_term(head, 1.0, 1.0)
    }

    /// What a condition on a number or a place adds.
    pub(crate) fn of_filter(&self, head: &Head) -> f64 {
        if self.formula == Formula::StandardBm25 {
            0.0
        } else {
            self.of_everything(head)
        }
    }

    fn of_term(&self, head: &Head, frequency: f64, rarity: f64) -> f64 {
        let saturated = |length: f64| rarity * frequency / (frequency + K1 * (1.0 - B + B * length));
        match self.formula {
            Formula::TfIdf | Formula::TfIdfByLength => frequency * rarity,
            Formula::Bm25 => saturated(self.average_length),
            Formula::StandardBm25 if self.average_length == 0.0 => (K1 + 1.0) * saturated(1.0),
            Formula::StandardBm25 => (K1 + 1.0) * saturated(f64::from(head.length) / self.average_length),
            Formula::DisMax | Formula::DocumentScore => frequency,
        }
    }

    /// Combines the scores of two parts of a union.
    pub(crate) fn of_union(&self, one: f64, other: f64) -> f64 {
        if self.formula == Formula::DisMax {
            one.max(other)
        } else {
            one + other
        }
    }

    /// Whether words that are far apart score less.
    pub(crate) fn minds_distance(&self) -> bool {
        matches!(
            self.formula,
            Formula::TfIdf | Formula::TfIdfByLength | Formula::Bm25
        )
    }

    /// The score of a document, from the sum over the query and the distance between its words.
    pub(crate) fn finish(&self, head: &Head, sum: f64, distance: f64) -> f64 {
        let own = f64::from(head.score);
        match self.formula {
            Formula::TfIdf => own * sum / f64::from(head.frequency_max.max(1)) / distance,
            Formula::TfIdfByLength => own * sum / f64::from(head.length.max(1)) / distance,
            Formula::Bm25 => own * sum / distance,
            Formula::StandardBm25 => own * sum,
            Formula::DisMax => sum,
            Formula::DocumentScore => own,
        }
    }
}
