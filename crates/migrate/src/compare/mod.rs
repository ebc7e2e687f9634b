//! `quorate compare`: compares the keys of the cluster with those of a Redis, a Redis Cluster or another cluster, while
//! both serve.
//!
//! Both sides are scanned, and each key is reduced to a fingerprint with ordinary reads. A key whose fingerprints differ is
//! only a suspect, because a write may be on its way from one side to the other. Suspects are read again for a while.
//!
//! | file | what it does |
//! | --- | --- |
//! | `side` | scans one side, and sends each key's reads to its server |
//! | `fingerprint` | reads values of all types page by page |
//! | `indexes` | compares the definitions of search indexes |
//! | `pair` | compares only chosen keys, for the cutover of an import |

mod fingerprint;
mod indexes;
mod pair;
mod replies;
mod side;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::Endpoint;
use serde::Serialize;

use crate::cluster::{Cluster, Nodes, ordered_key_spaces};
use crate::failure::Failure;
use crate::observer::{Observer, Progress};
use crate::pace::Pace;
use crate::remote::Remote;
pub use fingerprint::{Fingerprint, StreamPart};
pub use indexes::IndexFinding;
pub(crate) use pair::Pair;
use side::{Scan, Side};

/// The keys that are read in one pipeline.
const BATCH_KEYS: usize = 200;
/// The suspects are settled before the scan goes on, once they take this much memory.
const SUSPECTS_BYTES_MAX: usize = 32 << 20;
const SUSPECT_BYTES: usize = 300;
/// The pause before the suspects are first read again. Each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// What is compared.
pub struct Compare<'a> {
    /// The cluster.
    pub nodes: Nodes,
    /// The other side.
    pub other: Endpoint,
    /// Only this database of the cluster, and this one of the other side.
    pub databases: Option<[u64; 2]>,
    /// How long a key that differs is given to become equal.
    pub settle: Duration,
    /// The most keys a second.
    pub rate: Option<NonZeroU32>,
    /// Receives progress and warnings.
    pub observer: &'a dyn Observer,
}

/// A key that was not equal at any look.
#[derive(Debug)]
pub struct Finding {
    /// Its database in the cluster.
    pub database: u64,
    /// Its name.
    pub key: Bytes,
    /// How it differs.
    pub mismatch: Mismatch,
    /// The key in the cluster and on the other side, at the last look.
    pub sides: [Option<Fingerprint>; 2],
}

impl Finding {
    /// Where the values differ, if they are streams. Otherwise empty.
    #[must_use]
    pub fn parts(&self) -> Vec<StreamPart> {
        match &self.sides {
            [Some(ours), Some(theirs)] if self.mismatch == Mismatch::Value => ours.different_parts(theirs),
            _ => Vec::new(),
        }
    }
}

/// How a key differs. `--json` shows these names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Mismatch {
    /// The other side lacks it.
    OnlyInCluster,
    /// The cluster lacks it.
    OnlyInOther,
    /// Its types differ.
    Type,
    /// Its values differ, or the deadlines of its fields.
    Value,
    /// Its deadlines differ.
    Deadline,
    /// It was written between the looks, so nothing is known.
    Changing,
}

/// The counts of a comparison.
#[derive(Clone, Copy, Default, Debug, Serialize)]
pub struct Compared {
    /// The keys that either side has.
    pub keys: u64,
    /// The keys and search indexes that differ.
    pub different: u64,
    /// The keys that were being written, and never seen equal.
    pub changing: u64,
}

struct Comparison<'a> {
    options: &'a Compare<'a>,
    sides: [Side; 2],
    /// The selected database of each side.
    databases: [u64; 2],
    suspects: BTreeMap<Bytes, Finding>,
    suspects_bytes: usize,
    counts: Compared,
    report: &'a mut dyn FnMut(&Finding),
}

impl Compare<'_> {
    /// Passes each key that differs to `report`.
    ///
    /// # Errors
    /// If a side does not answer, refuses a read, or moves slots.
    pub fn run(&self, report: &mut dyn FnMut(&Finding)) -> Result<Compared, Failure> {
        let mut cluster = Cluster::connect(&self.nodes)?;
        for space in cluster.retry(ordered_key_spaces)? {
            self.observer
                .note(&format!("warning: the ordered key space {space} is not compared"));
        }
        let other = Remote::open(&self.other, self.nodes.retry_for)?;
        if matches!(&other, Remote::Quorate(other) if !other.shape.id.is_empty() && other.shape.id == cluster.shape.id)
            && self.databases.is_none_or(|[one, other]| one == other)
        {
            return Err(Failure::usage(format!(
                "{} is a node of the cluster itself, or of one with the same bootstrap token",
                self.other.addr
            )));
        }
        let open = |remote| Side::new(remote, &self.other, self.nodes.retry_for);
        let sides = [open(Remote::Quorate(cluster))?, open(other)?];
        let all = sides
            .iter()
            .flat_map(|side| &side.databases)
            .map(|database| [*database; 2]);
        let pairs = self
            .databases
            .map_or_else(|| BTreeSet::from_iter(all), |only| [only].into());
        let mut comparison = Comparison {
            options: self,
            sides,
            databases: [0; 2],
            suspects: BTreeMap::new(),
            suspects_bytes: 0,
            counts: Compared::default(),
            report,
        };
        for databases in pairs {
            comparison.databases = databases;
            comparison.scan(0)?;
            comparison.scan(1)?;
            comparison.settle()?;
        }
        comparison.sides[1].check_scans(&self.other)?;
        Ok(comparison.counts)
    }
}

impl Comparison<'_> {
    /// Looks at all keys of the cluster (side 0), or at those of the other side that the cluster lacks.
    fn scan(&mut self, side: usize) -> Result<(), Failure> {
        let (mut scan, mut pace) = (Scan::default(), Pace::new(self.options.rate));
        while let Some(page) = self.sides[side].next_keys(self.databases[side], &mut scan)? {
            for keys in page.chunks(BATCH_KEYS) {
                pace.wait(keys.len());
                let keys = if side == 0 {
                    keys.to_vec()
                } else {
                    self.sides[0].absent(self.databases[0], keys)?
                };
                self.counts.keys += keys.len() as u64;
                self.look(&keys)?;
            }
            let done = self.counts.keys;
            self.options
                .observer
                .progress(Progress { done, all: None }, format!("{done} keys"));
            if self.suspects_bytes > SUSPECTS_BYTES_MAX {
                self.settle()?;
            }
        }
        Ok(())
    }

    /// Reads keys on both sides. Those that differ become or stay suspects.
    fn look(&mut self, keys: &[Bytes]) -> Result<(), Failure> {
        let ours = self.sides[0].fingerprints(self.databases[0], keys)?;
        let theirs = self.sides[1].fingerprints(self.databases[1], keys)?;
        for (key, (ours, theirs)) in keys.iter().zip(ours.into_iter().zip(theirs)) {
            let earlier = self.suspects.remove(key);
            let Some(mut found) = mismatch(&ours, &theirs) else {
                continue;
            };
            if let Some(Finding {
                mismatch: before,
                sides,
                ..
            }) = earlier
                && (before == Mismatch::Changing
                    || mismatch(&sides[0], &ours)
                        .or(mismatch(&sides[1], &theirs))
                        .is_some())
            {
                found = Mismatch::Changing;
            }
            self.suspects_bytes += SUSPECT_BYTES + key.len();
            let finding = Finding {
                database: self.databases[0],
                key: key.clone(),
                mismatch: found,
                sides: [ours, theirs],
            };
            self.suspects.insert(key.clone(), finding);
        }
        Ok(())
    }

    /// Reads the suspects again until they are equal or their time is up, and reports those that are left.
    fn settle(&mut self) -> Result<(), Failure> {
        let (begun, mut pause, mut is_last) = (Instant::now(), FIRST_PAUSE, false);
        while !is_last && !self.suspects.is_empty() {
            let left = self.options.settle.saturating_sub(begun.elapsed());
            std::thread::sleep(pause.min(left));
            (is_last, pause) = (left <= pause, 2 * pause);
            let mut pace = Pace::new(self.options.rate);
            for keys in Vec::from_iter(self.suspects.keys().cloned()).chunks(BATCH_KEYS) {
                pace.wait(keys.len());
                self.look(keys)?;
            }
        }
        for finding in std::mem::take(&mut self.suspects).into_values() {
            match finding.mismatch {
                Mismatch::Changing => self.counts.changing += 1,
                _ => self.counts.different += 1,
            }
            (self.report)(&finding);
        }
        self.suspects_bytes = 0;
        Ok(())
    }
}

fn mismatch(ours: &Option<Fingerprint>, theirs: &Option<Fingerprint>) -> Option<Mismatch> {
    match (ours, theirs) {
        (None, None) => None,
        (Some(_), None) => Some(Mismatch::OnlyInCluster),
        (None, Some(_)) => Some(Mismatch::OnlyInOther),
        (Some(ours), Some(theirs)) if ours.is_torn || theirs.is_torn => Some(Mismatch::Changing),
        (Some(ours), Some(theirs)) if ours.kind != theirs.kind => Some(Mismatch::Type),
        (Some(ours), Some(theirs)) if ours.digest != theirs.digest => Some(Mismatch::Value),
        (Some(ours), Some(theirs)) => (!ours.has_deadline_of(theirs)).then_some(Mismatch::Deadline),
    }
}
