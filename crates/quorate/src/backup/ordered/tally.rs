//! Validates and summarizes the ordered part of a backup. Both writing and reading pass every piece through here, to
//! check that the shards leave no gap (B1), and that keys ascend and are within the size limits.
//!
//! Codes such as B1 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use indicatif::HumanCount;
use quorate_proto::ordered::{Column, Limit, OrderedPiece};
use quorate_request::{KeySpace, Span};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64_with_seed as hash;

use crate::backup::contents::Sum;

/// In digests, `txn` counts as a fourth column family.
const TXN: u64 = Column::ALL.len() as u64;

#[derive(Clone, Debug, Default)]
pub(in crate::backup) struct Tally {
    raw: Sum,
    txn: Sum,
    raw_shards: u64,
    /// The span of the last raw shard.
    span: Option<Span>,
    snapshot_ts: Option<u64>,
    /// The column family and the key of the last pair of the shard or snapshot.
    last: Option<(u64, Bytes)>,
    pub(in crate::backup) has_ended: bool,
}

impl Tally {
    pub(in crate::backup) fn add(&mut self, piece: &OrderedPiece) -> Result<(), String> {
        let due = self
            .span
            .as_ref()
            .map_or(Span::whole(KeySpace::Raw).start().clone(), |span| {
                span.end().clone()
            });
        let lacks_shards = self.span.as_ref().is_some_and(|span| !span.end_key().is_empty());
        match (piece, self.snapshot_ts) {
            (OrderedPiece::RawShard(moment), None) => {
                let span = &moment.span;
                if *span.start() != due || span.is_empty() || !span.is_valid() {
                    return Err("a shard of raw keys does not begin where the last one ends".into());
                }
                (self.span, self.last) = (Some(span.clone()), None);
                self.raw_shards += 1;
            }
            (OrderedPiece::RawPairs { column, pairs }, None) => {
                let span = self.span.as_ref();
                if !span.is_some_and(|span| pairs.iter().all(|(key, _)| span.contains_key(key))) {
                    return Err("a raw key is outside its shard".into());
                }
                self.add_pairs(*column as u64, pairs)?;
            }
            _ if lacks_shards => return Err("shards of raw keys are missing".into()),
            (OrderedPiece::Snapshot(ts), None) => self.snapshot_ts = Some(*ts),
            (OrderedPiece::TxnPairs(pairs), Some(_)) => self.add_pairs(TXN, pairs)?,
            (OrderedPiece::End { .. }, _) if *piece == self.end() => self.has_ended = true,
            (OrderedPiece::End { .. }, _) => {
                return Err("the ordered keys are not those that were counted".into());
            }
            _ => return Err("a piece of the ordered keys is out of place".into()),
        }
        Ok(())
    }

    fn add_pairs(&mut self, family: u64, pairs: &[(Bytes, Bytes)]) -> Result<(), String> {
        let bytes: usize = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
        if pairs.len() > OrderedPiece::PAIRS_MAX as usize
            || (pairs.len() > 1 && bytes > OrderedPiece::BYTES_MAX as usize)
        {
            return Err("a piece of the ordered keys is too long".into());
        }
        let sum = if family == TXN {
            &mut self.txn
        } else {
            &mut self.raw
        };
        for (key, value) in pairs {
            let fits = Limit::Key.check(key.len()).and(Limit::Value.check(value.len()));
            fits.map_err(|error| error.to_string())?;
            if self.last.replace((family, key.clone())) >= self.last {
                return Err("the ordered keys do not ascend".into());
            }
            sum.keys += 1;
            sum.digest = sum.digest.wrapping_add(hash(value, hash(key, family)));
        }
        Ok(())
    }

    pub(in crate::backup) fn keys(&self) -> u64 {
        self.raw.keys + self.txn.keys
    }

    /// The end marker for the pieces so far, with their count and digest.
    pub(in crate::backup) fn end(&self) -> OrderedPiece {
        OrderedPiece::End {
            keys: self.keys(),
            digest: self.raw.digest.wrapping_add(self.txn.digest),
        }
    }

    /// The same with the keys of only one key space.
    pub(super) fn only(mut self, space: KeySpace) -> Self {
        match space {
            KeySpace::Raw => (self.txn, self.snapshot_ts) = (Sum::default(), None),
            KeySpace::Txn => (self.raw, self.span) = (Sum::default(), None),
        }
        self
    }

    pub(super) fn spaces(&self) -> Vec<KeySpace> {
        let raw = self.span.iter().map(|_| KeySpace::Raw);
        raw.chain(self.snapshot_ts.map(|_| KeySpace::Txn)).collect()
    }

    /// The lines for the text report.
    pub(in crate::backup) fn lines(&self) -> impl Iterator<Item = String> {
        let line = |name: &str, sum: Sum, from: String| {
            format!(
                "{name:9}{} keys {from}, digest {:016x}",
                HumanCount(sum.keys),
                sum.digest
            )
        };
        let raw = self
            .span
            .as_ref()
            .map(|_| line("raw", self.raw, format!("from {} shards", self.raw_shards)));
        raw.into_iter().chain(
            self.snapshot_ts
                .map(|ts| line("txn", self.txn, format!("at timestamp {ts}"))),
        )
    }

    /// The timestamp is a string, because many readers of JSON round such numbers.
    pub(in crate::backup) fn json(&self) -> Value {
        let digest = |sum: Sum| format!("{:016x}", sum.digest);
        json!({
            "raw": { "keys": self.raw.keys, "digest": digest(self.raw), "shards": self.raw_shards },
            "txn": { "keys": self.txn.keys, "digest": digest(self.txn), "timestamp": self.snapshot_ts.map(|ts| ts.to_string()) },
        })
    }
}
