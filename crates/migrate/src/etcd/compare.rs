//! Compares an external etcd with one of the cluster's etcd *key spaces*, each of which serves etcd's API like an etcd of
//! its own. Each is read at one revision, in the order of its keys, so both may serve meanwhile.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_model_etcd::messages::etcd::{KeyValue, RangeResponse};
use quorate_model_etcd::messages::inner::State;
use serde::Serialize;

use super::source::{Source, Stop, retry};
use super::target::Target;
use super::{Sides, ZERO, key_after};
use crate::compare::Compared;
use crate::failure::Failure;
use crate::observer::Progress;

/// Something that differs. Pairs have the cluster's side first.
#[derive(PartialEq, Eq, Debug)]
pub enum Difference {
    /// A key.
    Key(Bytes, Mismatch),
    /// The lease with this id, by its TTLs on the sides that have it.
    Lease(i64, [Option<i64>; 2]),
    /// The present revisions.
    Revision([i64; 2]),
}

/// How a key differs; the first that applies. `--json` shows these names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Mismatch {
    /// The etcd lacks it.
    OnlyInCluster,
    /// The cluster lacks it.
    OnlyInOther,
    /// Its values differ.
    Value,
    /// It has another lease.
    Lease,
    /// Its revisions or versions differ.
    Revisions,
}

impl Sides<'_> {
    /// Passes each difference to `found`. During an import both sides are read at the revision that it has reached, and
    /// leases are left out, because they come last.
    ///
    /// # Errors
    /// If a side cannot be read.
    pub fn compare(&self, found: &mut dyn FnMut(&Difference)) -> Result<Compared, Failure> {
        let (mut source, mut target) = (Source::connect(self)?, Target::connect(self)?);
        let (imported, mut different) = (target.state.imported_revision(), 0);
        let revisions = match imported {
            Some(revision) => [revision; 2],
            None => [
                target.state.revision,
                retry(&mut source, |source| source.revision())?,
            ],
        };
        let mut tell = |difference| {
            different += 1;
            found(&difference);
        };
        let mut walk = Walk::new(self, revisions);
        while let Some((key, mismatch)) = retry(&mut source, |source| walk.next(source, &mut target))? {
            tell(Difference::Key(key, mismatch));
        }
        if imported.is_none() {
            let ours = target.leases()?;
            walk.leases.extend(ours.iter().map(|lease| lease.id));
            let sides = [ours, retry(&mut source, |source| source.leases(&walk.leases))?];
            let ttls =
                sides.map(|leases| BTreeMap::from_iter(leases.iter().map(|lease| (lease.id, lease.ttl))));
            for id in BTreeSet::from_iter(ttls.iter().flat_map(BTreeMap::keys)) {
                let both @ [ours, theirs] = ttls.each_ref().map(|side| side.get(id).copied());
                if ours != theirs {
                    tell(Difference::Lease(*id, both));
                }
            }
        }
        // A restore, also from a snapshot file, makes the revision jump ahead on purpose, and compacts up to there.
        let State {
            restore, compacted, ..
        } = target.state;
        let has_only_jumped = restore > 0 && compacted == revisions[0] && compacted > revisions[1];
        // With a prefix, the etcd also counts the changes of all other keys.
        if revisions[0] != revisions[1] && self.prefixes.is_all() && !has_only_jumped {
            tell(Difference::Revision(revisions));
        }
        Ok(Compared {
            keys: walk.keys,
            different,
            changing: 0,
        })
    }
}

/// Goes through the keys of both sides. It can go on after an error.
pub(super) struct Walk<'a> {
    sides: &'a Sides<'a>,
    ours: Pages,
    theirs: Pages,
    /// The keys so far that either side has.
    keys: u64,
    /// With a prefix, the leases of the etcd's keys so far.
    pub(super) leases: BTreeSet<i64>,
    /// Whether it only repeats one that has led to nothing since, so that its pages are no progress.
    pub(super) is_repeated: bool,
}

struct Pages {
    revision: i64,
    read: VecDeque<KeyValue>,
    next_key: Option<Bytes>,
}

impl Pages {
    fn fill<E>(&mut self, read: impl FnOnce(Bytes, i64) -> Result<RangeResponse, E>) -> Result<(), E> {
        if let Some(key) = self.next_key.as_ref().filter(|_| self.read.is_empty()) {
            let page = read(key.clone(), self.revision)?;
            self.next_key = page.kvs.last().filter(|_| page.more).map(key_after);
            self.read = page.kvs.into();
        }
        Ok(())
    }

    fn take(&mut self, key: &Bytes) -> Option<KeyValue> {
        self.read.front().filter(|pair| pair.key == key)?;
        self.read.pop_front()
    }
}

impl<'a> Walk<'a> {
    /// `revisions` are that of the key space and that of the etcd.
    pub(super) fn new(sides: &'a Sides<'a>, revisions: [i64; 2]) -> Self {
        let [ours, theirs] = revisions.map(|revision| Pages {
            revision,
            read: VecDeque::new(),
            next_key: Some(ZERO),
        });
        Self {
            sides,
            ours,
            theirs,
            keys: 0,
            leases: BTreeSet::new(),
            is_repeated: false,
        }
    }

    /// The next key that differs.
    pub(super) fn next(
        &mut self,
        source: &mut Source<'_>,
        target: &mut Target,
    ) -> Result<Option<(Bytes, Mismatch)>, Stop> {
        loop {
            self.ours.fill(|key, revision| {
                self.sides
                    .prefixes
                    .page(&key, revision, |range| target.range(range))
            })?;
            self.theirs.fill(|key, revision| {
                source.page(&key, revision).inspect(|page| {
                    if !self.is_repeated {
                        source.note_progress();
                    }
                    self.leases
                        .extend(page.kvs.iter().filter_map(|pair| self.sides.lease_to_note(pair)));
                    let (done, all) = (self.keys, self.keys.checked_add_signed(page.count));
                    self.sides
                        .observer
                        .progress(Progress { done, all }, format!("compared {done} keys"));
                })
            })?;
            let fronts = [&self.ours, &self.theirs].map(|side| side.read.front());
            let Some(key) = fronts.into_iter().flatten().map(|pair| pair.key.clone()).min() else {
                return Ok(None);
            };
            self.keys += 1;
            let mismatch = match (self.ours.take(&key), self.theirs.take(&key)) {
                (ours, theirs) if ours == theirs => continue,
                (_, None) => Mismatch::OnlyInCluster,
                (None, _) => Mismatch::OnlyInOther,
                (Some(ours), Some(theirs)) if ours.value != theirs.value => Mismatch::Value,
                (Some(ours), Some(theirs)) if ours.lease != theirs.lease => Mismatch::Lease,
                _ => Mismatch::Revisions,
            };
            return Ok(Some((key, mismatch)));
        }
    }
}
