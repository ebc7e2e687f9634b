//! Validates and summarizes the *ordered* part of a backup: the key spaces `raw`, `txn` and `etcd`, which are stored
//! as a sequence of *pieces*. Both writing and reading pass every piece through here, to check that the shards leave
//! no gap (B1), and that keys ascend and are within the size limits.
//!
//! Codes such as B1 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use indicatif::HumanCount;
use prost::Message;
use quorate_model_etcd::{Name, check_page};
use quorate_proto::ordered::{Column, Limit, OrderedPiece};
use quorate_request::{KeySpace, Span};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64_with_seed as hash;

use crate::contents::Sum;

/// In digests, `txn` counts as a fourth column family, and `etcd` as a fifth.
const TXN: u64 = Column::ALL.len() as u64;
const ETCD: u64 = TXN + 1;

#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    raw: Sum,
    txn: Sum,
    raw_shards: u64,
    etcd: BTreeMap<Name, EtcdSum>,
    /// The ids of the leases in the last of those key spaces.
    leases: BTreeSet<i64>,
    /// The span of the last raw shard.
    span: Option<Span>,
    snapshot_ts: Option<u64>,
    /// The column family and the key of the last pair of the shard or snapshot.
    last: Option<(u64, Bytes)>,
    pub(crate) has_ended: bool,
    /// etcd's key spaces that were not read, because their restore or import had not ended.
    pub(crate) left_out: Vec<Name>,
}

/// One of etcd's key spaces.
#[derive(Clone, Debug, Default)]
struct EtcdSum {
    sum: Sum,
    revision: i64,
    leases: usize,
}

impl Tally {
    pub(crate) fn add(&mut self, piece: &OrderedPiece) -> Result<(), String> {
        let due = self
            .span
            .as_ref()
            .map_or(Span::whole(KeySpace::Raw).start().clone(), |span| {
                span.end().clone()
            });
        let lacks_shards = self.span.as_ref().is_some_and(|span| !span.end_key().is_empty());
        match (piece, self.snapshot_ts) {
            (OrderedPiece::EtcdPage(page), _) if !lacks_shards => self.add_etcd(page)?,
            _ if !self.etcd.is_empty() && !matches!(piece, OrderedPiece::End { .. }) => {
                return Err("a piece of the ordered keys is out of place".into());
            }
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

    /// The digest leaves out the revision, which a restore raises, and the name, which it may change.
    fn add_etcd(&mut self, page: &Bytes) -> Result<(), String> {
        let (name, page) = super::etcd::decode_page(page)?;
        let is_in_place = match self.etcd.last_key_value() {
            Some((last, of)) if !page.is_first => *last == name && of.revision == page.revision,
            last => page.is_first && last.is_none_or(|(last, _)| *last < name),
        };
        if check_page(&page).is_err() || !is_in_place {
            return Err("a page of etcd's keys is malformed, or out of place".into());
        } else if page.is_first {
            (self.leases, self.last) = Default::default();
        }
        let EtcdSum {
            sum,
            revision,
            leases,
        } = self.etcd.entry(name).or_default();
        (*revision, *leases) = (page.revision, *leases + page.leases.len());
        for lease in &page.leases {
            if !self.leases.insert(lease.id) {
                return Err("a lease is there twice".into());
            }
            sum.digest = sum.digest.wrapping_add(hash(&lease.encode_to_vec(), ETCD + 1));
        }
        for pair in &page.kvs {
            if self.last.replace((ETCD, pair.key.clone())) >= self.last {
                return Err("the ordered keys do not ascend".into());
            } else if pair.lease != 0 && !self.leases.contains(&pair.lease) {
                return Err("a key's lease is missing".into());
            }
            sum.keys += 1;
            sum.digest = sum.digest.wrapping_add(hash(&pair.encode_to_vec(), ETCD));
        }
        Ok(())
    }

    fn sums(&self) -> impl Iterator<Item = Sum> {
        self.etcd.values().map(|of| of.sum).chain([self.raw, self.txn])
    }

    pub(crate) fn keys(&self) -> u64 {
        self.sums().map(|sum| sum.keys).sum()
    }

    pub(super) fn has_etcd(&self, name: &Name) -> bool {
        self.etcd.contains_key(name)
    }

    pub(crate) fn etcd_names(&self) -> BTreeSet<Name> {
        self.etcd.keys().cloned().collect()
    }

    /// Keeps only one of etcd's key spaces, under the name `to`.
    pub(super) fn choose_etcd(&mut self, from: &Name, to: &Name) {
        self.etcd = BTreeMap::from_iter(self.etcd.remove(from).map(|of| (to.clone(), of)));
    }

    /// The end marker for the pieces so far, with their count and digest.
    pub(crate) fn end(&self) -> OrderedPiece {
        OrderedPiece::End {
            keys: self.keys(),
            digest: self.sums().map(|sum| sum.digest).fold(0, u64::wrapping_add),
        }
    }

    /// The same with the keys of only one key space.
    pub(super) fn only(mut self, space: KeySpace) -> Self {
        if space != KeySpace::Raw {
            (self.raw, self.span) = Default::default();
        }
        if space != KeySpace::Txn {
            (self.txn, self.snapshot_ts) = Default::default();
        }
        if space != KeySpace::Etcd {
            self.etcd.clear();
        }
        self
    }

    pub(crate) fn spaces(&self) -> Vec<KeySpace> {
        let raw = self.span.iter().map(|_| KeySpace::Raw);
        raw.chain(self.snapshot_ts.map(|_| KeySpace::Txn))
            .chain(self.etcd.first_key_value().map(|_| KeySpace::Etcd))
            .collect()
    }

    /// The lines for the text report.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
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
        raw.into_iter()
            .chain(
                self.snapshot_ts
                    .map(|ts| line("txn", self.txn, format!("at timestamp {ts}"))),
            )
            .chain(self.etcd.iter().map(move |(name, of)| {
                line("etcd", of.sum, format!("in {name} at revision {}", of.revision))
            }))
    }

    /// The timestamp is a string, because many readers of JSON round such numbers.
    pub(crate) fn json(&self) -> Value {
        let digest = |sum: Sum| format!("{:016x}", sum.digest);
        let etcd = self.etcd.iter().map(|(name, of)| {
            json!({ "name": name.to_string(), "keys": of.sum.keys, "digest": digest(of.sum), "leases": of.leases, "revision": of.revision.to_string() })
        });
        json!({
            "raw": { "keys": self.raw.keys, "digest": digest(self.raw), "shards": self.raw_shards },
            "txn": { "keys": self.txn.keys, "digest": digest(self.txn), "timestamp": self.snapshot_ts.map(|ts| ts.to_string()) },
            "etcd": Vec::from_iter(etcd),
        })
    }
}
